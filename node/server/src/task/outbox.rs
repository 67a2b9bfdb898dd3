//! The leader sends the messages of the outbox: to each receiver the oldest first, and to all receivers at
//! once. Deploy hooks have a sender of their own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_drivers::external_client::{ExternalClient, hook};
use conclave_kernel::Error;
use conclave_kernel::external_call::ExternalRequest;
use conclave_proto::backoff::Backoff;
use conclave_system::alert::Settings;
use conclave_system::alert::outbox::{Blame, Message, Queue, REQUESTS_WEBHOOK, Receiver, Rejection, Topic};
use tokio::task::{AbortHandle, JoinSet};

use super::activity::refresh;
use super::background_job::{Failed, commit};
use super::deploy_hooks::ANSWER_LIMIT;
use super::leadership::unsealed_leader;
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::routes::receivers::post;
use crate::seal::Unsealed;
use crate::telemetry::jobs::Job;
use crate::telemetry::metrics;

/// The pause between rounds. After consecutive failures, a sender's pause doubles up to `PAUSE_MAX`.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const IDLE_PERIOD: Duration = Duration::from_secs(4);
/// The pause after each failed attempt of [`send_unqueued`], in seconds. The last is 0, because no attempt follows.
const UNQUEUED_PAUSES_S: [u64; 4] = [2, 4, 6, 0];
/// The name of this work in logs and metrics.
const WHAT: &str = "sending alerts";

/// Starts a sender for each receiver while this node leads. `console` is this node's address, if it serves
/// the console.
pub async fn run(job: Job, cluster: Arc<Cluster>, console: Option<String>) {
    let client = Arc::new(ExternalClient::default());
    let mut settings = Settings::default();
    let mut senders = JoinSet::new();
    let mut by_name = BTreeMap::<String, (Receiver, AbortHandle)>::new();
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        pace.wait().await;
        while senders.try_join_next().is_some() {}
        by_name.retain(|_, (_, sender)| !sender.is_finished());

        let Some(unsealed) = unsealed_leader(&cluster) else { continue };
        refresh(&cluster, &unsealed, &mut settings);
        for (name, receiver) in settings.receivers() {
            if let Some((known, running)) = by_name.get(name) {
                if *known == receiver {
                    continue;
                }
                // A receiver that was corrected must not wait out the pause that its old address asked for.
                running.abort();
            }
            if receiver.is_deploy_hook() {
                continue;
            }

            let sender = Sender {
                job: job.sibling(work_name(name)),
                cluster: Arc::clone(&cluster),
                client: Arc::clone(&client),
                name: name.to_owned(),
                console: console.clone(),
                may_answer_late: receiver.is_program_for_changes(),
                last_tried: None,
            };
            by_name.insert(name.to_owned(), (receiver, senders.spawn(sender.drain())));
        }
    }
}

/// Returns the name of the work for a receiver, in logs and metrics.
fn work_name(receiver: &str) -> &'static str {
    if receiver == REQUESTS_WEBHOOK { "announcing requests" } else { WHAT }
}

/// Sends the messages of one receiver.
struct Sender {
    /// Records the failures to plan or commit. A receiver's rejections are reported by the finding `receiver`
    /// instead.
    job: Job,
    cluster: Arc<Cluster>,
    client: Arc<ExternalClient>,
    name: String,
    console: Option<String>,
    /// Whether the receiver may deploy before it answers. Each repeated post would then deploy again.
    may_answer_late: bool,
    /// The key of the newest message that was accepted, or rejected without a clear fault of the receiver. It is
    /// reset once no newer message is left to try.
    last_tried: Option<Vec<u8>>,
}

/// Which message a sender posts.
#[derive(Clone, Copy)]
enum Attempt {
    Oldest,
    /// The oldest message that is newer than the one that was tried last.
    Untried,
    /// The oldest message, just after the receiver has accepted a newer one.
    OldestAgain,
}

/// The outcome of one attempt to post a message.
enum Delivery {
    /// No such message waits, the receiver is gone, or this node no longer leads.
    Nothing,
    Accepted,
    Rejected(Rejection),
}

impl Sender {
    /// Sends messages until nothing is left to send.
    async fn drain(mut self) {
        let mut backoff = Backoff::new(PAUSE * 2, PAUSE_MAX);
        loop {
            let (has_failed, retry_after) = match self.send_oldest().await {
                Ok(Delivery::Nothing) => return,
                Ok(Delivery::Accepted) => (false, None),
                // The rejected message has been dropped if the fault was its own. The next message then needs
                // no backoff.
                Ok(Delivery::Rejected(rejection)) => {
                    (rejection.blame != Blame::Message, rejection.retry_after)
                }
                Err(Failed) => (true, None),
            };

            let pause = if has_failed {
                backoff.pause()
            } else {
                backoff.reset();
                Duration::ZERO
            };
            tokio::time::sleep(pause.max(retry_after.unwrap_or_default())).await;
        }
    }

    /// Sends the oldest message. If it is unclear why the receiver refuses it, a newer message is tried. So a
    /// faulty message does not hold up the others, and a chat that is switched off loses none.
    async fn send_oldest(&mut self) -> Result<Delivery, Failed> {
        let rejection = match self.send(Attempt::Oldest).await? {
            Delivery::Rejected(rejection) if rejection.blame == Blame::Unclear => rejection,
            other => return Ok(other),
        };
        if rejection.retry_after.is_some() {
            return Ok(Delivery::Rejected(rejection));
        }

        match self.send(Attempt::Untried).await? {
            Delivery::Nothing => {
                // The receiver may have refused the newer messages while it was off, so they get another turn.
                self.last_tried = None;
                Ok(Delivery::Rejected(rejection))
            }
            Delivery::Accepted => self.send(Attempt::OldestAgain).await,
            rejected @ Delivery::Rejected(_) => Ok(rejected),
        }
    }

    /// Posts one message, and records the outcome.
    async fn send(&mut self, attempt: Attempt) -> Result<Delivery, Failed> {
        let (key, request) = match self.request_for(attempt) {
            Ok(Some(found)) => found,
            Ok(None) => return Ok(Delivery::Nothing),
            Err(error) => {
                return commit(&self.cluster, Err(error), &self.job).await.map(|_| Delivery::Nothing);
            }
        };

        let mut rejection = if self.may_answer_late {
            Rejection::of(&hook::post(&request, None, ANSWER_LIMIT).await)
        } else {
            post(&self.client, &request).await
        };
        let is_receiver_down = rejection.as_ref().is_some_and(|rejection| rejection.blame == Blame::Receiver);
        if !is_receiver_down {
            self.last_tried = self.last_tried.take().max(Some(key.clone()));
        }

        if let Some(rejection) = &mut rejection {
            metrics::background_failure(work_name(&self.name), "error");
            tracing::warn!(
                receiver = self.name,
                reason = rejection.reason,
                "a receiver did not accept a message"
            );

            // The receiver has just accepted another message, so the fault is in this one.
            if matches!(attempt, Attempt::OldestAgain) && rejection.blame == Blame::Unclear {
                rejection.blame = Blame::Message;
            }
        }

        let Some(unsealed) = self.cluster.seal.unsealed() else { return Ok(Delivery::Nothing) };
        let queue = Queue(&self.name);
        let plan = self.cluster.plan(&unsealed, |ctx| queue.plan_outcome(ctx, Some(key), rejection.as_ref()));
        commit(&self.cluster, plan, &self.job).await?;
        Ok(rejection.map_or(Delivery::Accepted, Delivery::Rejected))
    }

    /// Returns the key of the message for this attempt, and the request that posts it.
    fn request_for(&self, attempt: Attempt) -> Result<Option<(Vec<u8>, ExternalRequest)>, Error> {
        let Some(unsealed) = unsealed_leader(&self.cluster) else { return Ok(None) };
        let after = match attempt {
            Attempt::Oldest | Attempt::OldestAgain => None,
            Attempt::Untried => self.last_tried.as_deref(),
        };

        self.cluster.plan(&unsealed, |ctx| {
            let Some(waiting) = Queue(&self.name).next(ctx, after)? else { return Ok(None) };
            let receiver = Settings::load(ctx.view, ctx.barrier)?.receiver(&self.name);
            let Some(receiver) = receiver.filter(|receiver| !receiver.is_deploy_hook()) else {
                return Ok(None);
            };
            let message = waiting.message.with_link(&receiver, self.console.as_deref());
            Ok(Some((waiting.key, message.request(ctx, &receiver)?)))
        })
    }
}

/// Sends a message directly, for when nothing can be queued: without a majority, or before an upgrade is
/// finished. The future yields whether any receiver accepted it.
pub(crate) fn send_unqueued(
    cluster: &Cluster,
    unsealed: &Unsealed,
    settings: &Settings,
    topic: Topic,
    message: &Message,
) -> impl Future<Output = bool> + use<> {
    let requests = cluster.plan(unsealed, |ctx| {
        Vec::from_iter(settings.receivers_of(topic).flat_map(|(_, receiver)| message.request(ctx, &receiver)))
    });

    let sending = Vec::from_iter(requests.into_iter().map(|request| async move {
        let client = ExternalClient::default();
        for pause_s in UNQUEUED_PAUSES_S {
            let Some(rejection) = post(&client, &request).await else { return true };
            metrics::background_failure(WHAT, "error");
            tracing::warn!(reason = rejection.reason, "a receiver did not accept a message");

            let asked_pause = rejection.retry_after.unwrap_or_default();
            if asked_pause > PAUSE_MAX {
                return false;
            }
            tokio::time::sleep(Duration::from_secs(pause_s).max(asked_pause)).await;
        }
        false
    }));
    async { futures::future::join_all(sending).await.contains(&true) }
}
