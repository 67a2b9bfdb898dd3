//! What a real import did not get written. A dry run takes that over from an import into a throwaway node.

use std::collections::BTreeMap;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Refused {
    /// By its path and its item, since one route may take many.
    Request(String, String),
    /// By its path and ID.
    BatchItem(String, String),
    /// Some of those of the item at this path.
    Members(String),
    /// The write of this item had no effect, as when it has expired.
    Ignored(String),
    /// A new mount has these settings already.
    Needless(String),
}

/// Each with its cause. A dry run meets each once, since a stand-in for what was refused may follow.
pub type Refusals = BTreeMap<Refused, String>;
