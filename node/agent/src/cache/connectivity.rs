//! Whether the cluster can answer at present: said once when it cannot, and once when it can again.
//!
//! All who would wait for the cluster ask here, so that an outage costs its waiting time once, and not once for each secret.

use std::sync::Arc;
use std::time::Duration;

use conclave_client::Client;
use conclave_proto::duration::format_s;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::backoff::{Backoff, jittered};

/// Between two health queries while all is well.
const INTERVAL: Duration = Duration::from_secs(3);
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// For how long no node must have served: a change of leaders takes less.
const OUTAGE_MIN: Duration = Duration::from_secs(1);
/// For so long, a node that has lost its majority may still report that it serves.
const HEALTH_LAG: Duration = Duration::from_secs(5);
/// For so long, an answer despite failing health queries counts more: a node with a full disk still answers reads.
const ANSWER_COUNTS: Duration = Duration::from_secs(12);

#[derive(Clone)]
struct Outage {
    since: Instant,
    /// Until then, only an answer ends it.
    lasts_until: Instant,
    why: String,
}

pub struct Contact {
    outage: watch::Sender<Option<Outage>>,
    answered_at: Mutex<Option<Instant>>,
    doubt: Notify,
}

impl Contact {
    /// Asks nodes for their health from now on, for as long as the program runs.
    pub fn open(client: Client) -> Arc<Self> {
        let contact = Arc::new(Self::new());
        tokio::spawn(Arc::clone(&contact).check(client));
        contact
    }

    pub(super) fn new() -> Self {
        Self { outage: watch::Sender::new(None), answered_at: Mutex::new(None), doubt: Notify::new() }
    }

    pub fn responds(&self) -> bool {
        self.outage.borrow().is_none()
    }

    /// What is wrong with the cluster.
    pub fn trouble(&self) -> Option<String> {
        self.outage.borrow().as_ref().map(|outage| outage.why.clone())
    }

    /// The cluster has answered a request.
    pub fn answered(&self) {
        *self.answered_at.lock() = Some(Instant::now());
        self.end();
    }

    /// A request has had no answer. That may be the fault of a database, and not of the cluster.
    pub fn doubt(&self) {
        *self.answered_at.lock() = None;
        self.doubt.notify_one();
    }

    /// A request has waited for too long, so no other does.
    pub fn timed_out(&self) {
        self.begin("no node has answered in time".to_owned(), HEALTH_LAG);
        self.doubt();
    }

    /// Resolves when the last answer is to serve in place of the cluster's: after `patience`, or at once in an outage.
    pub async fn give_up_after(&self, patience: Duration) {
        if tokio::time::timeout(patience, self.lost()).await.is_err() {
            self.timed_out();
        }
    }

    /// Resolves during an outage.
    pub async fn lost(&self) {
        // The sender is this itself.
        let _open = self.outage.subscribe().wait_for(Option::is_some).await.is_ok();
    }

    /// Resolves when the present outage ends, or else the next.
    pub async fn restored(&self) {
        self.lost().await;
        let _open = self.outage.subscribe().wait_for(Option::is_none).await.is_ok();
    }

    fn begin(&self, why: String, lasts: Duration) {
        if self.responds() {
            warn!("The cluster does not respond: {why}");
            let since = Instant::now();
            self.outage.send_replace(Some(Outage { since, lasts_until: since + lasts, why }));
        }
    }

    fn end(&self) {
        if !self.responds()
            && let Some(outage) = self.outage.send_replace(None)
        {
            let lasted = format_s(i64::try_from(outage.since.elapsed().as_secs()).unwrap_or(i64::MAX));
            info!("The cluster responds again, after {lasted}");
        }
    }

    async fn check(self: Arc<Self>, client: Client) {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        let mut failing_since = None;
        loop {
            let began = Instant::now();
            match client.find_serving_node().await {
                Ok(()) => {
                    failing_since = None;
                    if self.outage.borrow().as_ref().is_some_and(|outage| began >= outage.lasts_until) {
                        self.end();
                    }
                }
                Err(error) => {
                    let since = *failing_since.get_or_insert(began);
                    let has_answered =
                        self.answered_at.lock().is_some_and(|at| at > since && at.elapsed() < ANSWER_COUNTS);
                    if since.elapsed() >= OUTAGE_MIN && !has_answered {
                        self.begin(error.to_string(), Duration::ZERO);
                    }
                }
            }
            if failing_since.is_some() || !self.responds() {
                backoff.wait().await;
                continue;
            }
            backoff.reset();
            tokio::time::sleep(PAUSE_MIN).await;
            let _is_due = tokio::time::timeout(jittered(INTERVAL), self.doubt.notified()).await;
        }
    }
}
