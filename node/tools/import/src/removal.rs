//! What to do at the target when an imported item is gone at the source.

use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Removal {
    /// The item stays, and is not reported.
    #[default]
    None,
    /// A `DELETE` request is sent to this path.
    Delete(String),
    /// A `POST` request is sent to this path, with this body.
    Post(String, Value),
    /// The item stays, and is reported with this advice.
    Keep(String),
    /// The item stays, and is reported if it can still be read.
    Setting,
    /// The secret goes to the trash, unless it was changed at the target.
    Secret,
    /// The mount with this accessor is disabled.
    Mount(String),
}
