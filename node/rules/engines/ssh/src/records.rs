//! Helpers that all handlers share.

use conclave_kernel::event::Announcement;
use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;

pub const ENGINE: &str = "ssh";

/// Splits a comma-separated list into its trimmed, non-empty items.
pub fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Adds an event that tells the watchers of the path `trust` that its content has changed.
pub fn announce(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    event_type: &str,
    path: &str,
) -> Result<(), Error> {
    let event_type = event_type.to_owned();
    let path = path.to_owned();
    let data_path = "trust".to_owned();
    Announcement { event_type, path, data_path, ..Announcement::default() }.put(ctx, txn, mount_uuid)
}
