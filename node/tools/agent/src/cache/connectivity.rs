//! Tracks whether the cluster is reachable, and logs the start and the end of each outage once.
//!
//! Everything that waits for the cluster shares this state, so that an outage costs one timeout in all, and not one for
//! each secret.

use std::sync::Arc;
use std::time::Duration;

use conclave_client::Client;
use conclave_proto::duration::format_s;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;

use super::backoff::{Backoff, jittered};

/// How long deliveries wait for the cluster before they fall back to cached answers.
pub const FALLBACK_DELAY: Duration = Duration::from_secs(2);
/// The time between two health checks while the cluster is up.
const INTERVAL: Duration = Duration::from_secs(3);
/// The bounds of the pause between two health checks while the checks fail.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Health checks must fail for this long to count as an outage: a leader election takes less.
const OUTAGE_MIN: Duration = Duration::from_secs(1);
/// For this long, a node that has lost its quorum may still report that it is healthy.
const HEALTH_LAG: Duration = Duration::from_secs(5);
/// For this long after a real response, failing health checks start no outage. A node with a full disk fails
/// them, and still serves reads.
const RESPONSE_GRACE: Duration = Duration::from_secs(12);
/// The number of background requests that may run at once. A request stops counting after `TURN_MAX`, so that a
/// hung database does not hold up other requests.
const TURNS: usize = 64;
const TURN_MAX: Duration = Duration::from_secs(2);

#[derive(Clone)]
struct Outage {
    since: Instant,
    /// Before this time, only a real response ends the outage; a health check does not.
    ends_not_before: Instant,
    reason: String,
}

pub struct Connectivity {
    outage: watch::Sender<Option<Outage>>,
    /// When the cluster last responded to a request, or `None` if a request has failed since.
    responded_at: Mutex<Option<Instant>>,
    probe_now: Notify,
    turns: Semaphore,
}

impl Connectivity {
    /// Starts health checks, which continue until the last reference to the returned value is dropped.
    pub fn open(client: Client) -> Arc<Self> {
        let connectivity = Arc::new(Self::new());
        tokio::spawn(Arc::clone(&connectivity).monitor(client));
        connectivity
    }

    pub(super) fn new() -> Self {
        Self {
            outage: watch::Sender::new(None),
            responded_at: Mutex::new(None),
            probe_now: Notify::new(),
            turns: Semaphore::new(TURNS),
        }
    }

    /// Makes a background request once its turn has come. Concurrency is limited because the requests of all
    /// volumes are due at once after a restart or an outage.
    pub async fn in_turn<F: Future>(&self, request: impl FnOnce() -> F) -> F::Output {
        let turn = self.turns.acquire().await;
        let mut request = Box::pin(request());
        if let Ok(output) = tokio::time::timeout(TURN_MAX, &mut request).await {
            return output;
        }

        drop(turn);
        request.await
    }

    pub fn is_up(&self) -> bool {
        self.outage.borrow().is_none()
    }

    pub fn outage_reason(&self) -> Option<String> {
        self.outage.borrow().as_ref().map(|outage| outage.reason.clone())
    }

    /// Records that the cluster has responded, which ends any outage.
    pub fn record_response(&self) {
        *self.responded_at.lock() = Some(Instant::now());
        self.end_outage();
    }

    /// Triggers a health check, but starts no outage: the request may have failed because of a database behind the cluster.
    pub fn record_failure(&self) {
        *self.responded_at.lock() = None;
        self.probe_now.notify_one();
    }

    /// Starts an outage, so that other requests do not wait for the same timeout.
    pub fn timed_out(&self) {
        self.begin_outage("no node has answered in time".to_owned(), HEALTH_LAG);
        self.record_failure();
    }

    /// Resolves when the caller should fall back to a cached answer: after `fallback_delay`, or at once during an outage.
    pub async fn fallback_due(&self, fallback_delay: Duration) {
        if tokio::time::timeout(fallback_delay, self.lost()).await.is_err() {
            self.timed_out();
        }
    }

    /// Resolves when an outage begins, or at once during an outage.
    pub async fn lost(&self) {
        // The channel cannot close: `self` owns the sender.
        let _open = self.outage.subscribe().wait_for(Option::is_some).await.is_ok();
    }

    /// Resolves when the current outage ends. If there is none, waits for the end of the next outage.
    pub async fn restored(&self) {
        self.lost().await;
        let _open = self.outage.subscribe().wait_for(Option::is_none).await.is_ok();
    }

    fn begin_outage(&self, reason: String, duration_min: Duration) {
        if self.is_up() {
            warn!("The cluster does not respond: {reason}");
            let since = Instant::now();
            self.outage.send_replace(Some(Outage { since, ends_not_before: since + duration_min, reason }));
        }
    }

    fn end_outage(&self) {
        if !self.is_up()
            && let Some(outage) = self.outage.send_replace(None)
        {
            let lasted = format_s(i64::try_from(outage.since.elapsed().as_secs()).unwrap_or(i64::MAX));
            info!("The cluster responds again, after {lasted}");
        }
    }

    /// Runs health checks until this task holds the last reference.
    async fn monitor(self: Arc<Self>, client: Client) {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut failing_since = None;
        while Arc::strong_count(&self) > 1 {
            let began = Instant::now();
            match client.find_serving_node().await {
                Ok(()) => {
                    failing_since = None;
                    if self.outage.borrow().as_ref().is_some_and(|outage| began >= outage.ends_not_before) {
                        self.end_outage();
                    }
                }
                Err(error) => {
                    let since = *failing_since.get_or_insert(began);
                    let has_responded = self
                        .responded_at
                        .lock()
                        .is_some_and(|at| at > since && at.elapsed() < RESPONSE_GRACE);
                    if since.elapsed() >= OUTAGE_MIN && !has_responded {
                        self.begin_outage(error.to_string(), Duration::ZERO);
                    }
                }
            }

            // Check often until the cluster is back.
            if failing_since.is_some() || !self.is_up() {
                backoff.wait().await;
                continue;
            }

            // A failed request ends the wait early. The fixed pause keeps many failures from causing a flood of checks.
            backoff.reset();
            tokio::time::sleep(PAUSE_MIN).await;
            let _is_due = tokio::time::timeout(jittered(INTERVAL), self.probe_now.notified()).await;
        }
    }
}
