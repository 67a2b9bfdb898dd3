//! Detects that this node's data is an older copy: at each start, before it takes part, it asks the other
//! nodes what they remember of it (I12).
//!
//! A data directory that was replaced by an older copy of itself is intact, so the node cannot notice that
//! alone. Each node counts its starts and tells them to the others, which keep the count on disk, beside what
//! they heard of its progress; the leader knows what the node acknowledged. If another node remembers more
//! than the starting node has, that node has lost votes and entries, and must not use its ID again. The
//! limits of this check stand in `node/docs/internals/rejoining.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_proto::peer::{RecallRequest, RecallResponse};
use conclave_storage::{Opened, Raft};
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::peer_book::{Heard, PeerBook};
use super::peers::Peers;

/// How long the others may take. All of a cluster may start at once, and some of it be gone.
pub const ROLLBACK_CHECK_WAIT: Duration = Duration::from_secs(1);
/// Pause before a member that does not answer is asked again.
const ROLLBACK_CHECK_PAUSE: Duration = Duration::from_millis(25);

/// This node's knowledge of itself, from its own disk.
#[derive(Debug, Clone, Copy)]
pub struct LocalProgress {
    pub starts: u64,
    pub vote_term: u64,
    pub last_index: u64,
}

impl LocalProgress {
    /// `starts` is counted later, when all else that could fail has not.
    pub fn of(storage: &Opened) -> Self {
        let last_index = storage.log.last().map_or(0, |last| last.index());
        Self {
            starts: 0,
            vote_term: storage.log.vote().map_or(0, |vote| vote.leader_id.term),
            // A snapshot may have been installed that the log has not been cut to yet.
            last_index: last_index.max(storage.reader.applied_index()),
        }
    }

    /// Why a member's record of this node contradicts its local progress, if it does.
    fn contradicted_by(&self, theirs: &RecallResponse) -> Option<String> {
        let Self { starts, vote_term, last_index } = *self;
        if theirs.starts >= starts {
            return Some(format!(
                "this is its start number {starts}, but start number {} was reported",
                theirs.starts
            ));
        }
        if theirs.applied_index > last_index {
            return Some(format!(
                "its log ends with entry {last_index}, but entry {} was applied",
                theirs.applied_index
            ));
        }
        if theirs.term > vote_term {
            return Some(format!("its last vote is of term {vote_term}, but it was in term {}", theirs.term));
        }
        // A later leader may have had it replace entries that it acknowledged to this one.
        if theirs.leader_term >= vote_term && theirs.acknowledged_index > last_index {
            return Some(format!(
                "its log ends with entry {last_index}, but entry {} was acknowledged to the leader",
                theirs.acknowledged_index
            ));
        }
        None
    }
}

/// Asks all others at once. Returns why this node must not take part, if anybody knows. `patience`: how long the first answer
/// may take; the others have [`ROLLBACK_CHECK_WAIT`] from then on.
pub async fn ask(peers: &Peers, own: LocalProgress, others: Vec<u64>, patience: Duration) -> Option<String> {
    let deadline = Mutex::new(Instant::now() + patience);
    let deadline = &deadline;
    let request = RecallRequest { starts: own.starts, start_id: rand::random() };
    let asked = others.into_iter().map(|node_id| async move {
        loop {
            let asked_until = (Instant::now() + ROLLBACK_CHECK_WAIT).min(*deadline.lock());
            match peers.recall(node_id, request, asked_until).await {
                Ok(theirs) => {
                    let mut deadline = deadline.lock();
                    *deadline = (Instant::now() + ROLLBACK_CHECK_WAIT).min(*deadline);
                    return own.contradicted_by(&theirs);
                }
                Err(error) if Instant::now() + ROLLBACK_CHECK_PAUSE >= *deadline.lock() => {
                    tracing::debug!(node_id, %error, "a member could not be asked what it knows of this node");
                    return None;
                }
                Err(_) => tokio::time::sleep(ROLLBACK_CHECK_PAUSE).await,
            }
        }
    });
    let reason = join_all(asked).await.into_iter().flatten().next()?;
    Some(format!("this node's data is an older copy: {reason}"))
}

/// This node's record of `peer`, which has just started. The start is saved before the answer is sent.
pub fn answer(
    book: &PeerBook,
    raft: &Raft,
    peer: u64,
    request: RecallRequest,
) -> std::io::Result<RecallResponse> {
    let Heard { starts, applied_index, term } = book.hear_start(peer, request.starts, request.start_id)?;
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let acknowledged = metrics.replication.as_ref().and_then(|all| all.get(&peer)).copied().flatten();
    let leads = metrics.current_leader == Some(metrics.id);
    Ok(RecallResponse {
        starts,
        applied_index,
        term,
        leader_term: if leads { metrics.current_term } else { 0 },
        acknowledged_index: acknowledged.filter(|_| leads).map_or(0, |id| id.index()),
    })
}

/// Whether this node takes part: it votes, acknowledges and answers only once the others were asked.
#[derive(Clone)]
pub struct StartupGate {
    open: Arc<AtomicBool>,
    changed: watch::Sender<bool>,
}

impl Default for StartupGate {
    fn default() -> Self {
        Self { open: Arc::default(), changed: watch::Sender::new(false) }
    }
}

impl StartupGate {
    pub fn open(&self) {
        self.open.store(true, Ordering::Release);
        self.changed.send_replace(true);
    }

    pub fn is_open(&self) -> bool {
        self.open.load(Ordering::Acquire)
    }

    pub async fn opened(&self) {
        let mut changed = self.changed.subscribe();
        // An error is impossible: `self` holds the sender.
        let _opened = changed.wait_for(|open| *open).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: LocalProgress = LocalProgress { starts: 5, vote_term: 7, last_index: 100 };
    const SAME: RecallResponse =
        RecallResponse { starts: 4, applied_index: 100, term: 7, leader_term: 7, acknowledged_index: 100 };

    #[test]
    fn a_node_that_lost_nothing_is_not_contradicted() {
        assert_eq!(OWN.contradicted_by(&SAME), None);
        assert_eq!(OWN.contradicted_by(&RecallResponse::default()), None);
        // Entries that it acknowledged in a term before its last vote may have been replaced.
        let deposed = RecallResponse { leader_term: 6, acknowledged_index: 120, ..SAME };
        assert_eq!(OWN.contradicted_by(&deposed), None);
    }

    #[test]
    fn each_sign_of_an_older_copy_is_noticed() {
        for theirs in [
            RecallResponse { starts: 5, ..SAME },
            RecallResponse { applied_index: 101, ..SAME },
            RecallResponse { term: 8, ..SAME },
            RecallResponse { acknowledged_index: 101, ..SAME },
            RecallResponse { leader_term: 8, acknowledged_index: 101, ..SAME },
        ] {
            assert!(OWN.contradicted_by(&theirs).is_some(), "{theirs:?}");
        }
    }
}
