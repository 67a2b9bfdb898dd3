//! What a real import was refused. A dry run takes that over from an import into a throwaway node.

use std::collections::BTreeMap;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Refused {
    /// By its path.
    Request(String),
    /// By its path and ID.
    BatchItem(String, String),
    /// Some of those of the item at this path.
    Members(String),
}

/// Each with its cause. A dry run meets each once, since a stand-in for what was refused may follow.
pub type Refusals = BTreeMap<Refused, String>;
