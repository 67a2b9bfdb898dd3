//! Detects that this node's data is an older copy: at each start, before it takes part, it asks the other
//! nodes what they remember of it (I12).
//!
//! A data directory that was replaced by an older copy of itself is intact, so the node cannot notice that
//! alone. Each node counts its starts and tells them to the others, which keep the count on disk, beside what
//! they heard of its progress; the leader knows what the node acknowledged. If another node remembers more
//! than the starting node has, that node has lost votes and entries, and must not use its ID again. Members
//! that it does not reach now check it at their first contact ([`crate::roster::incarnation`]). The limits of this
//! check stand in `node/docs/internals/rejoining.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_proto::peer::{RecallRequest, RecallResponse};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::roster::incarnation::{CONTESTED, Incarnation, Rejection};
use crate::roster::peer_book::PeerBook;
use crate::roster::raft_metrics::{MetricsWatch, with_acknowledged};
use crate::transport::peers::{PeerError, Peers};

/// How long the other members may take to answer. All nodes of a cluster may start at once, and some may be
/// gone.
pub const ROLLBACK_CHECK_WAIT: Duration = Duration::from_secs(1);
/// Pause before a member that does not answer is asked again.
const ROLLBACK_CHECK_PAUSE: Duration = Duration::from_millis(25);

/// Asks all `others` at once, and returns why this node must not take part, if any of them knows a reason.
/// `patience` is how long the first answer may take. The remaining members have [`ROLLBACK_CHECK_WAIT`] from
/// then on.
pub async fn ask(peers: &Peers, own: Incarnation, others: Vec<u64>, patience: Duration) -> Option<Rejection> {
    // All members share one deadline, which their answers move.
    let deadline = Mutex::new(Instant::now() + patience);
    let deadline = &deadline;
    let request = RecallRequest { starts: own.progress.starts, start_id: own.start_id };

    let asked = others.into_iter().map(|node_id| async move {
        loop {
            let asked_until = (Instant::now() + ROLLBACK_CHECK_WAIT).min(*deadline.lock());
            match peers.recall(node_id, request, asked_until).await {
                Ok(theirs) => {
                    let mut deadline = deadline.lock();
                    *deadline = (Instant::now() + ROLLBACK_CHECK_WAIT).min(*deadline);
                    return own.progress.contradicted_by(&theirs);
                }
                // An earlier process of this node still seems connected. Keep asking, because the member will
                // soon know whether that process has ended.
                Err(PeerError::Refused(reason)) if reason.contains(CONTESTED) => {
                    *deadline.lock() = Instant::now() + ROLLBACK_CHECK_WAIT;
                    tokio::time::sleep(ROLLBACK_CHECK_PAUSE).await;
                }
                Err(error) if Instant::now() + ROLLBACK_CHECK_PAUSE >= *deadline.lock() => {
                    tracing::debug!(node_id, %error, "a member could not be asked what it knows of this node");
                    return None;
                }
                Err(_) => tokio::time::sleep(ROLLBACK_CHECK_PAUSE).await,
            }
        }
    });

    join_all(asked).await.into_iter().flatten().next().map(Rejection::OlderCopy)
}

/// Returns this node's record of `peer`, which has just started.
pub(crate) fn answer(
    book: &PeerBook,
    metrics: &MetricsWatch,
    peer: u64,
    request: RecallRequest,
) -> RecallResponse {
    let mut heard = book.heard(peer);
    // The peer asks again because the first answer was lost. Its present start must not count against it.
    if heard.start_id == request.start_id {
        heard.starts = heard.starts.saturating_sub(1);
    }
    with_acknowledged(heard, metrics, peer)
}

/// Opens when this node takes part. The node votes, acknowledges and answers only once it has asked the other
/// members about its data.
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

    pub async fn wait_until_open(&self) {
        let mut changed = self.changed.subscribe();
        // An error is impossible: `self` holds the sender.
        let _opened = changed.wait_for(|open| *open).await;
    }
}
