//! Notices that the leader's log contradicts what this node has applied.
//!
//! Raft rules that out, unless a voter has started from an older copy of its data, and no member could tell. openraft takes every entry
//! up to its commit index as matching, so the node would follow, and serve other secrets than its cluster for good.

use std::cmp::Ordering;

use conclave_storage::types::{AppendEntriesRequest, LogId};

/// Returns why the sender's log cannot contain `applied`, if the message shows that. This alone is no
/// divergence, because a deposed leader's log need not contain `applied`.
pub fn find(request: &AppendEntriesRequest, applied: LogId) -> Option<String> {
    let entries = request.entries.iter().map(|entry| &entry.log_id);
    let mut named = request.prev_log_id.iter().chain(entries).chain(&request.leader_commit);
    // Within one log, leaders never decrease as the index grows, and each index has one leader.
    let theirs = named.find(|theirs| match theirs.index().cmp(&applied.index()) {
        Ordering::Less => theirs.leader_id > applied.leader_id,
        Ordering::Equal => theirs.leader_id != applied.leader_id,
        Ordering::Greater => theirs.leader_id < applied.leader_id,
    })?;

    Some(format!(
        "it has applied entry {} of term {}, but the leader's entry {} is of term {}",
        applied.index(),
        applied.leader_id.term,
        theirs.index(),
        theirs.leader_id.term
    ))
}
