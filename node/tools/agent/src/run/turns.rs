//! Lets the replicas of a service restart one after another.
//!
//! The leader hands out the turns, and keeps them only in memory. So a replica repeats its report for as long as that
//! matters to the others, and reports nothing while its values do not change.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use conclave_api::restart::{
    HALTED_INTERVAL, RESTARTS_PATH, RestartReport, RestartStep, RestartTurn, RestartVerdict, TURN_INTERVAL,
};
use conclave_client::Request;
use conclave_toolkit::json::lenient;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::cache::{Task, Upstream};

/// Without turns, each replica restarts at a random moment within this time.
const SPREAD: Duration = Duration::from_secs(30);
const REPORT_TIMEOUT: Duration = Duration::from_secs(4);
/// How long this process delays its exit for its last report.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the end of a turn is reported if that fails. The leader also ends a turn by itself.
const END_REPORTS_MAX: usize = 4;

/// A change of the variables, by digests that are equal at all replicas.
#[derive(Clone, Default)]
pub struct Change {
    /// A digest of which secrets the command reads. Only replicas that read the same secrets wait for each other.
    group: String,
    id: String,
}

impl Change {
    /// `differences` has the name of each variable that differs, with its new value unless it is gone.
    pub fn new(paths: &[String], differences: &[(&str, Option<&str>)]) -> Self {
        let short_digest =
            |text: Value| hex::encode(&digest(&SHA256, text.to_string().as_bytes()).as_ref()[..8]);
        Self { group: short_digest(json!(paths)), id: short_digest(json!([paths, differences])) }
    }
}

/// Why a report has no answer.
enum Unanswered {
    Outage,
    /// The server knows no turns, as Vault does not, or gives none to this login.
    Refused,
}

/// This replica, as the leader knows it.
struct Replica {
    name: String,
    upstream: Mutex<Upstream>,
    /// How many reports were sent. By this number, the leader recognises a report that arrives late.
    reports: AtomicU64,
    /// Whether the last request for a turn was refused. Further refusals could raise an alert.
    is_refused: AtomicBool,
}

impl Replica {
    async fn report(&self, change: &Change, step: RestartStep) -> Result<RestartTurn, Unanswered> {
        if self.is_refused.load(Ordering::Relaxed) {
            return Err(Unanswered::Refused);
        }

        let upstream = self.upstream.lock().clone();
        let token = upstream.token.token().ok_or(Unanswered::Outage)?;
        let client = upstream.client.with_token(&token).map_err(|_| Unanswered::Refused)?;
        let report = RestartReport {
            replica: self.name.clone(),
            number: self.reports.fetch_add(1, Ordering::Relaxed) + 1,
            group: change.group.clone(),
            change: change.id.clone(),
            step: step.into(),
        };
        let request = Request::post(RESTARTS_PATH, report.to_body()).unwrapped();
        match timeout(REPORT_TIMEOUT, client.send(request)).await {
            Ok(Ok(answer)) => Ok(lenient(answer.data())),
            Ok(Err(error)) if error.is_denied() || error.is_missing() => Err(Unanswered::Refused),
            Ok(Err(_)) | Err(_) => Err(Unanswered::Outage),
        }
    }

    /// Repeats a report for as long as it matters.
    async fn keep_reporting(&self, change: &Change, step: RestartStep) {
        if matches!(step, RestartStep::Running | RestartStep::Withdrawn) {
            for _ in 0..END_REPORTS_MAX {
                if !matches!(self.report(change, step).await, Err(Unanswered::Outage)) {
                    return;
                }
                sleep(TURN_INTERVAL).await;
            }
            return;
        }

        loop {
            let is_refused = matches!(self.report(change, step).await, Err(Unanswered::Refused));
            sleep(if is_refused || step == RestartStep::Failed { HALTED_INTERVAL } else { TURN_INTERVAL })
                .await;
        }
    }
}

pub struct Turns {
    replica: Arc<Replica>,
    reporting: Option<Task>,
}

impl Turns {
    pub fn new(upstream: Upstream) -> Self {
        let replica = Replica {
            name: hex::encode(rand::random::<[u8; 8]>()),
            upstream: Mutex::new(upstream),
            reports: AtomicU64::new(0),
            is_refused: AtomicBool::new(false),
        };
        Self { replica: Arc::new(replica), reporting: None }
    }

    /// Sends the next reports with another login.
    pub fn switch_to(&self, upstream: Upstream) {
        *self.replica.upstream.lock() = upstream;
    }

    /// Resolves when this replica may restart for `change`. That is never, if another replica has failed with it.
    pub async fn wait(&mut self, change: &Change) {
        self.reporting = None;
        let mut step = RestartStep::Changed;
        let mut last_verdict = None;
        let mut restart_at = None;
        loop {
            self.replica.is_refused.store(false, Ordering::Relaxed);
            let unanswered = match self.replica.report(change, step).await {
                Ok(RestartTurn { verdict, pause_ms }) => {
                    let verdict = verdict.known();
                    match verdict {
                        Some(RestartVerdict::Restart) => return,
                        _ if verdict == last_verdict => {}
                        Some(RestartVerdict::Halted) => eprintln!(
                            "Another replica did not stay up with the new values. The command keeps running with its current values"
                        ),
                        _ => eprintln!("The values have changed: waiting while another replica restarts"),
                    }
                    step = RestartStep::Waiting;
                    last_verdict = verdict;
                    restart_at = None;
                    sleep(Duration::from_millis(pause_ms).min(HALTED_INTERVAL)).await;
                    continue;
                }
                Err(unanswered) => unanswered,
            };

            // The leader may have died while another replica has the turn. A new leader holds back a replica that says
            // `Waiting` until all others have reported.
            step = RestartStep::Waiting;

            // An outage of the cluster must not let values through that are known to be bad.
            if last_verdict == Some(RestartVerdict::Halted) {
                sleep(HALTED_INTERVAL).await;
                continue;
            }

            let restart_at = *restart_at.get_or_insert_with(|| {
                let delay = SPREAD.mul_f64(rand::random());
                eprintln!(
                    "The values have changed, and the server gives no turns to replicas: restarting in {} s",
                    delay.as_secs()
                );
                Instant::now() + delay
            });
            let is_refused = matches!(unanswered, Unanswered::Refused);
            self.replica.is_refused.store(is_refused, Ordering::Relaxed);
            if is_refused || restart_at <= Instant::now() + TURN_INTERVAL {
                return sleep_until(restart_at).await;
            }
            sleep(TURN_INTERVAL).await;
        }
    }

    /// Reports `step` in the background, until the next step.
    pub fn announce(&mut self, change: &Change, step: RestartStep) {
        let replica = Arc::clone(&self.replica);
        let change = change.clone();
        self.reporting = Some(Task::spawn(async move { replica.keep_reporting(&change, step).await }));
    }

    /// Reports `step` before this process exits.
    pub async fn leave(&mut self, change: &Change, step: RestartStep) {
        self.reporting = None;
        let _expires_by_itself = timeout(LAST_REPORT_TIMEOUT, self.replica.report(change, step)).await;
    }
}
