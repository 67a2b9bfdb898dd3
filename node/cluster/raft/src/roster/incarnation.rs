//! Tells the processes apart that speak under one node id: each start of a node is an *incarnation* (I12).
//!
//! A recent copy of a data directory has the node's current key, so its certificate proves nothing. Apart from
//! comparisons of data, calls and answers therefore name the sender's incarnation, and the progress that the
//! sender had on its disk when it started. A member admits a new incarnation only if
//!
//! - the one before it is no longer connected: else the new one is a duplicate;
//! - it has all the progress that the earlier ones have reported ([`crate::roster::progress`]): else it is an older copy.
//!
//! Until an incarnation is admitted, none of its votes, acknowledgements or addresses count, and nothing that
//! it says is saved.
//!
//! The system closes a connection when its process ends, and keepalives close it within three seconds when
//! its machine does. If the earlier incarnation goes on calling for a second, the new one is a duplicate. A
//! duplicate stops asking until it is restarted, so that it does not take the original's place later. A copy
//! with the current key that starts while its original is down cannot be told from a node that has moved. The
//! copy replaces that key, so the original is refused later, and raises an alert.
//!
//! Releases before 0.6.0 take part without naming an incarnation, or without their Raft ID in it. They are refused,
//! because they would misread today's records.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use conclave_consensus::LEASE_MAX;
use conclave_node_certificates::pin::start_id_of;
use conclave_proto::peer::RecallResponse;
use http::{HeaderMap, HeaderValue};
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::roster::peer_book::{Heard, PeerBook};
use crate::roster::progress::LocalProgress;
use crate::roster::raft_metrics::{MetricsWatch, quorum_age, with_acknowledged};

const INCARNATION_KEY: &str = "conclave-incarnation";
/// The header with the secret from which the incarnation's start ID is derived. Only calls carry it, never
/// answers, so a copy of the node cannot get the secret by calling the original.
const PROOF_KEY: &str = "conclave-incarnation-proof";
const REJECTION_KEY: &str = "conclave-rejection";
/// The header that marks a rejection as coming from a *serving* node, which is one whose state a leader has
/// just confirmed.
const SERVING_KEY: &str = "conclave-rejected-by-serving";
/// A node counts as serving for this long after a leader has confirmed its state. Even an idle node asks for
/// that confirmation every one to two seconds.
const SERVING_FOR: Duration = Duration::from_secs(3);
const OLDER_COPY: &str = "older-copy";
const REPLACED_KEY: &str = "replaced-key";
const DUPLICATE: &str = "duplicate";
/// The error message for a new incarnation while the earlier incarnation's connection is still open.
pub(crate) const CONTESTED: &str = "another process with this node's identity is still connected";
/// Two incarnations certainly run at once if, after the new one has first called, the earlier one goes on
/// calling in this many separate intervals. A single call proves nothing, because the last calls of a dead
/// process may still be arriving.
const OVERLAPS: u32 = 3;
const OVERLAP_INTERVAL: Duration = Duration::from_millis(300);
/// The most rivals that are remembered.
const RIVALS_MAX: usize = 32;
/// How long a duplicate is reported.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3_600);
/// How long a member that was refused for its release counts as running. Its answer to each ping is refused again.
const OUTDATED_FOR: Duration = Duration::from_secs(10);

/// Why this node must not take part with its data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    #[error("this node's data is an older copy: {0}")]
    OlderCopy(String),
    #[error("this node is a copy of a member that is running")]
    Duplicate,
    #[error("this node's data has diverged from its cluster's: {0}")]
    Diverged(String),
    /// The node has the cluster's log, but its state differs from the state that applying this log should give.
    #[error("this node's state differs from that of a majority")]
    Corrupt,
    #[error("this node's key was replaced: its data is an older copy, or a copy has taken its place")]
    ReplacedKey,
}

impl Rejection {
    /// Reads the rejection from the headers of a member's answer, if there is one.
    pub(crate) fn in_answer(headers: &HeaderMap) -> Option<Self> {
        match headers.get(REJECTION_KEY)?.to_str().ok()? {
            DUPLICATE => Some(Self::Duplicate),
            REPLACED_KEY => Some(Self::ReplacedKey),
            OLDER_COPY => Some(Self::OlderCopy(Status::from_header_map(headers)?.message().to_owned())),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub struct Incarnation {
    pub start_id: u64,
    /// What the node had on its disk when it started. `starts` is 0 for a node without data.
    pub progress: LocalProgress,
    /// Whether the node takes part in its cluster. This is `false` while it still asks the members whether it
    /// may.
    pub takes_part: bool,
    /// The Raft ID under which the node takes part.
    pub node_id: Option<u64>,
}

impl Incarnation {
    fn label(self) -> HeaderValue {
        let LocalProgress { starts, vote_term, last_index } = self.progress;
        let takes_part = u8::from(self.takes_part);
        let node_id = self.node_id.map(|node_id| format!("-{node_id}")).unwrap_or_default();
        let text = format!("{}-{starts}-{vote_term}-{last_index}-{takes_part}{node_id}", self.start_id);
        HeaderValue::try_from(text).expect("digits and dashes are a header's value")
    }

    fn parse(label: &HeaderValue) -> Option<Self> {
        let mut parts = label.to_str().ok()?.split('-');
        let mut next = || parts.next()?.parse::<u64>().ok();
        Some(Self {
            start_id: next()?,
            progress: LocalProgress { starts: next()?, vote_term: next()?, last_index: next()? },
            takes_part: next()? == 1,
            node_id: next(),
        })
    }

    /// Returns why this incarnation cannot be the successor of the incarnations that were heard before, if it
    /// cannot.
    fn contradicted_by(self, heard: Heard, record: &RecallResponse) -> Option<String> {
        // Nothing contradicts the very incarnation that was heard last.
        let is_known = heard.start_id == self.start_id;
        // A node without data passes, unless it takes part under an ID whose starts were heard before.
        let is_empty = self.progress.starts == 0 && (heard.starts == 0 || !self.takes_part);
        // A record without a start ID was kept by an earlier release, and may describe this very incarnation.
        let may_be_known = heard.start_id == 0 && self.takes_part && heard.starts <= self.progress.starts;
        if is_known || is_empty || may_be_known {
            return None;
        }
        self.progress.contradicted_by(record)
    }
}

/// The connection that a call came on.
#[derive(Clone)]
pub struct Origin {
    pub address: IpAddr,
    /// A weak reference that can be upgraded for as long as the connection is open.
    pub connection: Weak<()>,
}

/// A process that has called with the identity of a running member, or with a key that was replaced.
pub struct Duplicate {
    pub node_id: u64,
    pub start_id: u64,
    pub address: IpAddr,
}

/// The incarnation that is currently accepted for a member.
struct Admitted {
    label: HeaderValue,
    start_id: u64,
    /// The number of calls since the incarnation was admitted. If it grows, the process is still running.
    calls: u64,
    /// The connection of this incarnation's last call.
    connection: Weak<()>,
}

impl Admitted {
    fn is_connected(&self) -> bool {
        self.connection.strong_count() > 0
    }
}

/// A process that has called under a member's id while another incarnation was connected, or with a replaced
/// key.
struct Rival {
    node_id: u64,
    start_id: u64,
    address: IpAddr,
    /// The number of intervals in which the admitted incarnation has called too; see [`OVERLAPS`].
    overlaps: u32,
    /// When the last overlap was counted.
    counted_at: Instant,
    /// The number of calls that the admitted incarnation had made by `counted_at`.
    admitted_calls: u64,
}

/// Remembers a new rival, and forgets the oldest if there are too many.
fn remember_rival(rivals: &mut Vec<Rival>, rival: Rival) {
    rivals.insert(0, rival);
    rivals.truncate(RIVALS_MAX);
}

/// This node's incarnation, and those of its peers.
#[derive(Default)]
pub struct Incarnations {
    /// The header that names this node's incarnation.
    own: RwLock<Option<HeaderValue>>,
    /// The header with the secret behind this node's start ID; see [`PROOF_KEY`].
    proof: RwLock<Option<HeaderValue>>,
    book: OnceLock<Arc<PeerBook>>,
    pub(crate) metrics: OnceLock<MetricsWatch>,
    admitted: Mutex<BTreeMap<u64, Admitted>>,
    rivals: Mutex<Vec<Rival>>,
    /// The members whose last incarnation was refused as an older copy.
    older_copies: Mutex<BTreeSet<u64>>,
    /// When each member was last refused for its release.
    outdated: Mutex<BTreeMap<u64, Instant>>,
    /// The start of the newest proof by which a leader has confirmed this node's state.
    confirmed: Mutex<Option<Instant>>,
    /// Notified when the [`PeerBook`] has changes that are not on disk yet.
    unsaved: Notify,
    rejection: watch::Sender<Option<Rejection>>,
}

impl Incarnations {
    /// Gives this node a new incarnation, which does not take part yet.
    pub fn begin(&self, progress: LocalProgress) -> Incarnation {
        let secret = format!("{:032x}", rand::random::<u128>());
        let own = Incarnation {
            start_id: start_id_of(secret.as_bytes()),
            progress,
            takes_part: false,
            node_id: None,
        };
        *self.proof.write() = HeaderValue::try_from(secret).ok();
        self.speak_as(own);
        own
    }

    /// Sets the incarnation that this node's calls and answers name from now on.
    pub(crate) fn speak_as(&self, own: Incarnation) {
        *self.own.write() = Some(own.label());
    }

    /// Names and proves the incarnation of `other` from now on, so that a test can call as a running node.
    #[cfg(test)]
    pub(crate) fn imitate(&self, other: &Self) {
        self.own.write().clone_from(&other.own.read());
        self.proof.write().clone_from(&other.proof.read());
    }

    /// From now on, checks the peers' incarnations against what `book` remembers of them. The returned future
    /// saves admitted incarnations in the background, so that no call waits for the disk.
    pub(crate) fn judge_by(self: Arc<Self>, book: Arc<PeerBook>) -> impl Future<Output = ()> {
        self.book.get_or_init(|| book.clone());
        async move {
            loop {
                self.unsaved.notified().await;
                book.flush();
            }
        }
    }

    /// Names this node's incarnation in the headers of a call or an answer.
    pub(crate) fn label(&self, headers: &mut HeaderMap) {
        if let Some(own) = &*self.own.read() {
            headers.insert(INCARNATION_KEY, own.clone());
        }
    }

    /// Adds the secret that proves this node's incarnation to the headers of a call.
    pub(crate) fn prove(&self, call: &mut HeaderMap) {
        if let Some(proof) = &*self.proof.read() {
            call.insert(PROOF_KEY, proof.clone());
        }
    }

    /// Records a caller that uses an earlier key of `node_id`, and returns its refusal.
    pub(crate) fn refuse_replaced_key(&self, node_id: u64, start_id: u64, address: IpAddr) -> Status {
        // While the original is connected, a copy must not be told to rejoin, because it would take the
        // original's place at the next restart.
        if let Some(known) = self.admitted.lock().get(&node_id)
            && known.start_id != start_id
            && known.is_connected()
        {
            let both_run = self.count_overlap(node_id, start_id, address, known.calls);
            return contested_refusal(both_run);
        }

        // A caller with a replaced key is certainly a copy, so it is reported without counting overlaps.
        let mut rivals = self.rivals.lock();
        if !rivals.iter().any(|rival| rival.start_id == start_id && rival.overlaps >= OVERLAPS) {
            tracing::warn!(node_id, %address, "refused a member's key that was replaced");
            let counted_at = Instant::now();
            let rival =
                Rival { node_id, start_id, address, overlaps: OVERLAPS, counted_at, admitted_calls: 0 };
            remember_rival(&mut rivals, rival);
        }
        self.mark_if_serving(replaced_key())
    }

    /// Marks a refusal if a leader has just confirmed this node's state. A refused node always obeys a marked
    /// refusal.
    fn mark_if_serving(&self, mut refusal: Status) -> Status {
        if self.confirmed_ago().is_some_and(|age| age < SERVING_FOR) {
            refusal.metadata_mut().insert(SERVING_KEY, MetadataValue::from_static("1"));
        }
        refusal
    }

    /// Obeys the rejection in a member's answer, if there is one.
    ///
    /// The rejection is ignored if a leader has confirmed this node's state since its start, but has not lately
    /// confirmed that member's. In that case a majority was restored and has gone on, so the member must give
    /// way. A rejection as a duplicate is always obeyed.
    pub(crate) fn hear_rejection(&self, answer: &HeaderMap) {
        let Some(rejection) = Rejection::in_answer(answer) else { return };
        let is_outvoted = self.confirmed_ago().is_some() && !answer.contains_key(SERVING_KEY);
        if rejection == Rejection::Duplicate || !is_outvoted {
            self.reject(rejection);
        }
    }

    /// Records that a leader has confirmed this node's state. `begun` is when the confirmation of that read
    /// index began.
    pub(crate) fn confirm(&self, begun: Instant) {
        let mut confirmed = self.confirmed.lock();
        *confirmed = (*confirmed).max(Some(begun));
    }

    pub(crate) fn confirmed_ago(&self) -> Option<Duration> {
        self.confirmed.lock().map(|begun| begun.elapsed())
    }

    /// Returns the members that this node refuses as older copies.
    pub fn older_copies(&self) -> Vec<u64> {
        self.older_copies.lock().iter().copied().collect()
    }

    /// Returns the members that are running, and that this node refuses for their release.
    pub fn outdated(&self) -> Vec<u64> {
        let outdated = self.outdated.lock();
        let running = outdated.iter().filter(|(_, refused_at)| refused_at.elapsed() < OUTDATED_FOR);
        running.map(|(node_id, _)| *node_id).collect()
    }

    /// Remembers that `node_id` leads in `term`, so that an older copy of that node is recognised. A copy from
    /// before this term could lead in the same term again, and its new entries would be mistaken for those that
    /// this node has.
    pub(crate) fn hear_leader(&self, node_id: u64, term: u64) {
        if let Some(book) = self.book.get()
            && book.heard(node_id).term < term
        {
            book.hear_progress(node_id, 0, term);
            self.unsaved.notify_one();
        }
    }

    /// Checks the incarnation that a call or an answer of `node_id` names, and refuses duplicates and older
    /// copies.
    ///
    /// `origin` is `None` for an answer. `is_stranger` tells whether the sender is no member. Such a sender
    /// passes here, because it is refused elsewhere.
    pub(crate) fn admit(
        &self,
        node_id: u64,
        headers: &HeaderMap,
        origin: Option<Origin>,
        is_stranger: impl FnOnce() -> bool,
    ) -> Result<(), Status> {
        // Without a `PeerBook` this node takes no part, and has nothing to compare with.
        let Some(book) = self.book.get() else { return Ok(()) };
        let Some(label) = headers.get(INCARNATION_KEY) else {
            // A node names no incarnation in the refusals that it sends before it has examined a call.
            let is_refusal = headers.contains_key(Status::GRPC_STATUS);
            return if is_refusal || is_stranger() { Ok(()) } else { Err(self.refuse_outdated(node_id)) };
        };

        // In the common case, this incarnation is admitted already.
        if let Some(known) = self.admitted.lock().get_mut(&node_id)
            && known.label == label
        {
            if let Some(origin) = origin {
                known.calls += 1;
                known.connection = origin.connection;
            }
            return Ok(());
        }
        if is_stranger() {
            return Ok(());
        }

        let new =
            Incarnation::parse(label).ok_or_else(|| Status::invalid_argument("malformed incarnation"))?;
        if new.takes_part && new.node_id.is_none() {
            return Err(self.refuse_outdated(node_id));
        }

        // A readmitted node may still make a call that it began under its former ID, but with its new
        // certificate. If that start counted for the new ID, the empty node would look like an older copy.
        if new.node_id.is_some_and(|named| named != node_id) {
            return Err(Status::unavailable("this incarnation belongs to a former ID of the node"));
        }

        // A new incarnation is refused while the admitted incarnation is still connected.
        let mut admitted = self.admitted.lock();
        match admitted.get(&node_id) {
            Some(known) if known.start_id == new.start_id => return Ok(()),
            Some(known) if known.is_connected() => {
                let both_run = origin.is_some_and(|origin| {
                    self.count_overlap(node_id, new.start_id, origin.address, known.calls)
                });
                return Err(contested_refusal(both_run));
            }
            _ => {}
        }

        // Refuse an older copy.
        let heard = book.heard(node_id);
        let record = self.known_progress(node_id, heard);
        if let Some(reason) = new.contradicted_by(heard, &record) {
            // Forget the admitted incarnation. If that one is still running, its next call is then checked
            // anew, which takes the member off `older_copies` again.
            admitted.remove(&node_id);
            self.older_copies.lock().insert(node_id);
            return Err(self.mark_if_serving(refusal(OLDER_COPY, &reason)));
        }

        // An incarnation that only asks whether it may take part is answered, but not remembered.
        if new.takes_part {
            self.older_copies.lock().remove(&node_id);
            self.outdated.lock().remove(&node_id);
            book.hear_start(node_id, new.progress.starts, new.start_id);
            self.unsaved.notify_one();
            let connection = origin.map(|origin| origin.connection).unwrap_or_default();
            admitted.insert(
                node_id,
                Admitted { label: label.clone(), start_id: new.start_id, calls: 0, connection },
            );
        }
        Ok(())
    }

    fn refuse_outdated(&self, node_id: u64) -> Status {
        if self.outdated.lock().insert(node_id, Instant::now()).is_none() {
            tracing::warn!(node_id, "refused a member that runs a release before 0.6.0: upgrade it");
        }
        Status::unavailable("a node of a release before 0.6.0 cannot take part in this cluster: upgrade it")
    }

    /// Returns the progress that `node_id` is known to have made, given what was `heard` from it.
    ///
    /// The entries that the member has acknowledged to this node count only while a quorum follows this node.
    /// Otherwise a later leader may have made the member truncate them.
    fn known_progress(&self, node_id: u64, heard: Heard) -> RecallResponse {
        let Some(metrics) = self.metrics.get() else { return heard.into() };
        let is_followed = quorum_age(&metrics.borrow_watched()).is_some_and(|age| age < LEASE_MAX);
        if is_followed { with_acknowledged(heard, metrics, node_id) } else { heard.into() }
    }

    /// Records a call of a new incarnation, at a moment when the admitted incarnation has made `calls` calls.
    /// Returns whether it is certain that both are running.
    fn count_overlap(&self, node_id: u64, start_id: u64, address: IpAddr, calls: u64) -> bool {
        let mut rivals = self.rivals.lock();
        let now = Instant::now();
        let Some(rival) = rivals.iter_mut().find(|rival| rival.start_id == start_id) else {
            let rival =
                Rival { node_id, start_id, address, overlaps: 0, counted_at: now, admitted_calls: calls };
            remember_rival(&mut rivals, rival);
            return false;
        };

        if rival.counted_at.elapsed() >= OVERLAP_INTERVAL && rival.admitted_calls != calls {
            rival.counted_at = now;
            rival.admitted_calls = calls;
            rival.overlaps += 1;
            if rival.overlaps == OVERLAPS {
                tracing::warn!(node_id, %address, "refused a copy of a member that is running");
            }
        }
        rival.overlaps >= OVERLAPS
    }

    /// The duplicates that this node has refused lately.
    pub fn duplicates(&self) -> Vec<Duplicate> {
        let rivals = self.rivals.lock();
        let recent = rivals
            .iter()
            .filter(|rival| rival.overlaps >= OVERLAPS && rival.counted_at.elapsed() < REPORTED_FOR);
        recent
            .map(|rival| Duplicate {
                node_id: rival.node_id,
                start_id: rival.start_id,
                address: rival.address,
            })
            .collect()
    }

    pub(crate) fn retain(&self, stays: impl Fn(u64) -> bool) {
        self.admitted.lock().retain(|node_id, _| stays(*node_id));
        self.older_copies.lock().retain(|node_id| stays(*node_id));
    }

    /// Ends this node's part in its cluster. Only the first rejection is kept.
    pub fn reject(&self, rejection: Rejection) {
        self.rejection.send_modify(|first| {
            first.get_or_insert(rejection);
        });
    }

    pub fn rejection(&self) -> Option<Rejection> {
        self.rejection.borrow().clone()
    }

    /// Waits until this node is rejected, and returns the reason.
    pub async fn rejected(&self) -> Rejection {
        let mut changes = self.rejection.subscribe();
        loop {
            if let Some(rejection) = self.rejection() {
                return rejection;
            }
            // An error is impossible: `self` holds the sender.
            let _changed = changes.changed().await;
        }
    }
}

/// The ID of the start that a call names.
pub(crate) fn claimed_start(call: &HeaderMap) -> Option<u64> {
    call.get(INCARNATION_KEY)?.to_str().ok()?.split('-').next()?.parse().ok()
}

/// Derives the ID of the caller's start from the secret in its call.
pub(crate) fn proven_start(call: &HeaderMap) -> Option<u64> {
    call.get(PROOF_KEY).map(|secret| start_id_of(secret.as_bytes()))
}

/// Returns the refusal that makes the caller stop using its key, and join again.
pub fn replaced_key() -> Status {
    refusal(REPLACED_KEY, "the key of this node was replaced")
}

/// Returns the refusal for a new incarnation while the earlier one is connected. It is final only if both are
/// known to run.
fn contested_refusal(both_run: bool) -> Status {
    if both_run { refusal(DUPLICATE, CONTESTED) } else { Status::unavailable(CONTESTED) }
}

fn refusal(kind: &'static str, reason: &str) -> Status {
    let mut status = Status::failed_precondition(reason);
    status.metadata_mut().insert(REJECTION_KEY, MetadataValue::from_static(kind));
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: u64 = 2;

    fn running(starts: u64, last_index: u64) -> Incarnation {
        Incarnation {
            takes_part: true,
            node_id: Some(PEER),
            ..Incarnations::default().begin(LocalProgress { starts, vote_term: 1, last_index })
        }
    }

    fn judge(book: &Arc<PeerBook>) -> Arc<Incarnations> {
        let judge = Arc::<Incarnations>::default();
        drop(judge.clone().judge_by(book.clone()));
        judge
    }

    /// `Err` has what the caller makes of its refusal.
    fn call(judge: &Incarnations, from: Incarnation, connection: &Arc<()>) -> Result<(), Option<Rejection>> {
        let caller = Incarnations::default();
        let mut headers = HeaderMap::new();
        caller.speak_as(from);
        caller.label(&mut headers);
        let origin = Origin { address: [10, 0, 0, 7].into(), connection: Arc::downgrade(connection) };
        judge
            .admit(PEER, &headers, Some(origin), || false)
            .map_err(|status| Rejection::in_answer(status.into_http::<()>().headers()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_successor_waits_for_a_silent_connection_and_a_duplicate_is_rejected() {
        for original_runs in [false, true] {
            let dir = tempfile::tempdir().unwrap();
            let book = Arc::new(PeerBook::open(dir.path(), 1).unwrap());
            let judge = judge(&book);
            let [original, second] = [running(5, 100), running(6, 100)];
            let connection = Arc::default();
            call(&judge, original, &connection).unwrap();
            for _ in 0..OVERLAPS {
                assert_eq!(call(&judge, second, &Arc::default()), Err(None));
                tokio::time::sleep(OVERLAP_INTERVAL).await;
                if original_runs {
                    call(&judge, original, &connection).unwrap();
                }
            }
            assert_eq!(
                call(&judge, second, &Arc::default()),
                Err(original_runs.then_some(Rejection::Duplicate))
            );
            assert_eq!(judge.duplicates().len(), usize::from(original_runs));
            assert_eq!(book.heard(PEER).starts, 5);
            drop(connection);
            call(&judge, running(6, 100), &Arc::default()).unwrap();
        }
    }

    #[test]
    fn a_start_under_a_former_id_does_not_count_for_the_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let judge = judge(&Arc::new(PeerBook::open(dir.path(), 1).unwrap()));

        let former = Incarnation { node_id: Some(PEER + 1), ..running(2, 100) };
        assert_eq!(call(&judge, former, &Arc::default()), Err(None));
        call(&judge, running(0, 0), &Arc::default()).unwrap();
    }

    #[test]
    fn a_member_of_a_release_before_0_6_is_refused_and_leaves_no_trace() {
        let dir = tempfile::tempdir().unwrap();
        let book = Arc::new(PeerBook::open(dir.path(), 1).unwrap());
        let judge = judge(&book);

        let of_0_5 = Incarnation { node_id: None, ..running(5, 100) };
        assert_eq!(call(&judge, of_0_5, &Arc::default()), Err(None));
        let of_0_4 = judge.admit(PEER, &HeaderMap::new(), None, || false);
        assert!(of_0_4.unwrap_err().message().contains("upgrade it"));
        assert_eq!(book.heard(PEER), Heard::default());

        call(&judge, running(6, 100), &Arc::default()).unwrap();
    }

    #[test]
    fn progress_counts_against_later_incarnations_only() {
        let dir = tempfile::tempdir().unwrap();
        let book = Arc::new(PeerBook::open(dir.path(), 1).unwrap());
        let first = running(5, 100);
        // As an earlier release leaves it.
        book.hear_start(PEER, 5, 0);
        book.hear_progress(PEER, 200, 1);
        for _restart_of_the_judge in 0..2 {
            call(&judge(&book), first, &Arc::default()).unwrap();
        }
        for older in [running(5, 200), running(6, 199), running(0, 0)] {
            assert!(matches!(
                call(&judge(&book), older, &Arc::default()),
                Err(Some(Rejection::OlderCopy(_)))
            ));
        }
        call(&judge(&book), Incarnation { takes_part: false, ..running(9, 200) }, &Arc::default()).unwrap();
        call(&judge(&book), running(6, 200), &Arc::default()).unwrap();
    }
}
