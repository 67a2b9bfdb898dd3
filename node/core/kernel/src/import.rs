//! What a backend gets and answers for each item of an import's batch. `conclave_core::import` keeps the journal.

use serde_json::{Map, Value};

/// One thing that another server had, such as a token or a secret.
pub struct Item<'a> {
    pub fields: &'a Map<String, Value>,
    /// An earlier run has brought it. So if it is missing here, it has ended here.
    pub is_known: bool,
    /// From the [`Outcome`] of that run.
    pub mark: &'a str,
    /// It may replace what was changed here.
    pub overwrites: bool,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is here now. The text is a mark, by which a later run tells whether it was changed here; it may be empty.
    Brought(String),
    /// It has expired, or was revoked or deleted here, and stays so.
    Ended,
    /// Another one is in its place, or it was changed on both servers.
    Differs,
}
