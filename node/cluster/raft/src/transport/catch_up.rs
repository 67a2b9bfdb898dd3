//! While a member catches up from a snapshot, the leader keeps that snapshot and the log after it.
//!
//! Sending a large state can take longer than a busy cluster needs to purge its log. The member would then get
//! one snapshot after the other. What the leader keeps takes up its disk, and so is bounded in time and in
//! bytes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::{SnapshotPart, snapshot_part::Part};
use conclave_storage::{Raft, SnapshotData, SnapshotHold, SnapshotInbox, StateReader};
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::transport::log_bound::{index, kept_for_members};

const INTERVAL: Duration = Duration::from_millis(500);
/// How long a catch-up may make no progress, as over a broken link, before its snapshot is released.
const STALLED_MAX: Duration = Duration::from_secs(15 * 60);
/// A member has caught up when it lacks at most this many entries.
const LAG_ENTRIES_MAX: u64 = 1024;

/// The progress and the held snapshot of each member that is catching up, by node id. Cheap to clone.
#[derive(Clone, Default)]
pub struct CatchUps(Arc<Mutex<BTreeMap<u64, (Progress, SnapshotHold)>>>);

struct Progress {
    /// The snapshot's last entry.
    snapshot: Option<u64>,
    /// The furthest file and offset that were sent. Attempts that fail at the same place are no progress.
    sent: (u32, u64),
    /// The member's last entry.
    matched: Option<u64>,
    /// When `sent` or `matched` last advanced.
    advanced: Instant,
}

impl Progress {
    fn new(snapshot: Option<u64>) -> Self {
        Self { snapshot, sent: (0, 0), matched: None, advanced: Instant::now() }
    }

    fn is_stalled(&self) -> bool {
        self.advanced.elapsed() > STALLED_MAX
    }

    /// Records the member's last entry `matched`, and returns whether the member has caught up with the
    /// leader's entry `last`, or has stalled.
    fn is_over(&mut self, matched: Option<u64>, last: u64) -> bool {
        if matched > self.matched {
            self.matched = matched;
            self.advanced = Instant::now();
        }

        let goal = self.snapshot.max(last.checked_sub(LAG_ENTRIES_MAX));
        matched >= goal || self.is_stalled()
    }
}

impl CatchUps {
    /// Holds `snapshot`, and the log after it, for `member`. Call this only for a member that has just
    /// answered, because Raft also tries to send to a member that is gone for good.
    pub fn begin(&self, member: u64, snapshot: &SnapshotData) {
        let last = index(snapshot.meta().last_log_id);
        let mut all = self.0.lock();
        if all.get(&member).is_none_or(|(progress, _)| progress.snapshot != last) {
            all.insert(member, (Progress::new(last), snapshot.hold()));
        }
    }

    /// Records that a part of the snapshot is being sent to `member`.
    pub fn note_sent(&self, member: u64, part: &SnapshotPart) {
        if let Some(Part::Chunk(chunk)) = &part.part
            && let Some((progress, _)) = self.0.lock().get_mut(&member)
            && progress.sent < (chunk.file, chunk.offset)
        {
            progress.sent = (chunk.file, chunk.offset);
            progress.advanced = Instant::now();
        }
    }

    /// Periodically releases the snapshots that are no longer needed, both those held for sending and those
    /// partly received.
    pub async fn run(self, raft: Raft, reader: StateReader, inbox: SnapshotInbox) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            inbox.forget_before(reader.applied_index()).await;
            if self.0.lock().is_empty() {
                continue;
            }

            // The limit is twice what a leader normally keeps for members that are behind, because the log may
            // already have had that normal amount when the snapshot was made.
            let is_too_long = reader.log_size().bytes() > 2 * kept_for_members(reader.state_files_bytes());
            let ended = self.take_ended(&raft, is_too_long);
            let is_stalled = ended.iter().any(|(progress, _)| progress.is_stalled());
            if !ended.is_empty() {
                // The holds are dropped on a thread that may block, because a snapshot's last user removes its
                // files.
                let _stopping = conclave_storage::blocking(move || drop(ended)).await;
            }

            if is_too_long {
                tracing::warn!(
                    "the cluster writes faster than a member catches up, so that member will need another \
                     snapshot: give it a faster link or disk, or add it at a time with fewer writes"
                );
            }
            if is_too_long || is_stalled {
                // Make a new snapshot at once. Otherwise the next attempt to send would hold the old snapshot
                // again.
                let _stopping = raft.trigger().snapshot().await;
            }
        }
    }

    /// Removes and returns the catch-ups that are over, which is all of them if the log `is_too_long`.
    fn take_ended(&self, raft: &Raft, is_too_long: bool) -> Vec<(Progress, SnapshotHold)> {
        let metrics = raft.metrics().borrow_watched().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let mut all = self.0.lock();
        let ended = all.extract_if(.., |member, (progress, _)| {
            // Raft has no progress for the member if it was removed, or if another node leads.
            let matched = metrics.replication.as_ref().and_then(|members| members.get(member));
            is_too_long || matched.is_none_or(|matched| progress.is_over(index(*matched), last))
        });
        ended.map(|(_, ended)| ended).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn progress() -> Progress {
        Progress::new(Some(100))
    }

    #[test]
    fn a_member_has_caught_up_with_the_snapshot_and_most_of_the_log_after_it() {
        assert!(!progress().is_over(None, 100));
        assert!(!progress().is_over(Some(99), 100));
        assert!(progress().is_over(Some(100), 100));
        assert!(!progress().is_over(Some(100), 50_000));
        assert!(progress().is_over(Some(49_000), 50_000));
    }

    #[tokio::test(start_paused = true)]
    async fn a_member_is_waited_for_while_it_advances() {
        let mut progress = progress();
        for (matched, is_over) in [(100, false), (101, false), (101, false), (101, true)] {
            tokio::time::advance(STALLED_MAX).await;
            assert_eq!(progress.is_over(Some(matched), 50_000), is_over);
        }
    }
}
