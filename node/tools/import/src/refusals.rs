//! The writes that did not succeed in an import into a throwaway node. A dry run reports them as its own
//! results.

use std::collections::BTreeMap;

use crate::error::Cause;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Refused {
    /// A refused request, by its path and its item, since one route may take many items.
    Request(String, String),
    /// A refused item of a batch, by its path and ID.
    BatchItem(String, String),
    /// The item at this path was written, but some of its members were not kept.
    Members(String),
    /// The write of this item had no effect, as when it has expired.
    Ignored(String),
    /// The write at this path was unnecessary, because a new mount has these settings already.
    Needless(String),
}

/// The refusals, each with its cause. A dry run uses each only once, because its next write to the same path
/// may be a stand-in for the refused item.
pub type Refusals = BTreeMap<Refused, Cause>;
