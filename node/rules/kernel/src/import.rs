//! A backend's input and result for each item in a batch of an import. `conclave_system::import` keeps the
//! journal.

use serde_json::{Map, Value};

/// One thing that another server had, such as a token or a secret.
pub struct Item<'a> {
    pub fields: &'a Map<String, Value>,
    /// Whether an earlier run imported the item. If so, and the item is missing in this cluster, then
    /// it has expired or was removed here.
    pub is_known: bool,
    /// The mark from the [`Outcome`] of the earlier run.
    pub mark: &'a str,
    /// Whether the import may overwrite changes that were made in this cluster.
    pub overwrites: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The item is now in this cluster. The text is a *mark*, which the journal stores and passes to the next
    /// run. By it, that run can tell what has changed since, here or at the other server. The mark may be
    /// empty.
    Brought(String),
    /// The item has expired, or was revoked or deleted in this cluster, and is not revived.
    Ended,
    /// A different item is in its place, or the item was changed on both servers.
    Differs,
}
