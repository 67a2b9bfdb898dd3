//! What is done here when an item is gone there.

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Removal {
    #[default]
    None,
    Delete(String),
    Post(String, Value),
    /// It stays, and is reported with this advice.
    Keep(String),
    /// It stays, and is reported if it can still be read.
    Setting,
    /// It goes to the trash, unless it was changed here.
    Secret,
    /// The mount with this accessor is disabled.
    Mount(String),
}
