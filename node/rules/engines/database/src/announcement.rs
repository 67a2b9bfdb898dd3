//! Builds the engine's events.

use conclave_kernel::event::Announcement;

use crate::NAME;

/// Builds the event for an operation on `name` in `area`. A watcher receives the event only if it may read
/// `name` below `read_at`.
pub fn announcement(operation: &str, area: &str, read_at: &str, name: &str) -> Announcement {
    Announcement {
        event_type: format!("{NAME}/{operation}"),
        path: format!("{area}/{name}"),
        data_path: format!("{read_at}/{name}"),
        versions: None,
        name: Some(name.to_owned()),
    }
}
