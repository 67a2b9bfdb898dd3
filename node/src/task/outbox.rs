//! The leader sends the messages of the outbox: to each receiver in order, and to all receivers at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::alert::Settings;
use conclave_core::alert::outbox::{Message, Queue, REQUESTS_WEBHOOK, Topic};
use conclave_drivers::external_client::ExternalClient;
use conclave_kernel::Error;
use tokio::task::{AbortHandle, JoinSet};

use super::activity::refresh;
use super::background_job::{Failed, commit};
use super::leadership::unsealed_leader;
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::jobs::Job;
use crate::metrics;
use crate::seal::Unsealed;
use crate::service::sys::receivers::post;

/// The pause between rounds. After consecutive failures, a sender's pause doubles up to `PAUSE_MAX`.
const PAUSE: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const IDLE_PERIOD: Duration = Duration::from_secs(4);
/// The pauses after the failures of a message that is not queued.
const UNQUEUED_PAUSES_S: [u64; 4] = [2, 4, 6, 0];
/// The name of this work in logs and metrics.
pub(super) const WHAT: &str = "sending alerts";

/// Starts a sender for each receiver while this node leads. `console` is this node's address, if it serves
/// the console.
pub async fn run(job: Job, cluster: Arc<Cluster>, console: Option<String>) {
    let (client, mut settings) = (Arc::new(ExternalClient::default()), Settings::default());
    let (mut senders, mut by_name) = (JoinSet::new(), BTreeMap::<String, AbortHandle>::new());
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        pace.wait().await;
        while senders.try_join_next().is_some() {}
        by_name.retain(|_, sender| !sender.is_finished());

        let Some(unsealed) = unsealed_leader(&cluster) else { continue };
        refresh(&cluster, &unsealed, &mut settings);
        for (name, _) in settings.receivers() {
            let start = || {
                senders.spawn(drain(
                    job.sibling(work_of(name)),
                    Arc::clone(&cluster),
                    Arc::clone(&client),
                    name.to_owned(),
                    console.clone(),
                ))
            };
            by_name.entry(name.to_owned()).or_insert_with(start);
        }
    }
}

/// Sends a receiver's messages until its queue is empty, the receiver is gone, or this node no longer leads.
async fn drain(
    job: Job,
    cluster: Arc<Cluster>,
    client: Arc<ExternalClient>,
    name: String,
    console: Option<String>,
) {
    let mut pause = Duration::ZERO;
    loop {
        pause = match send_next(&job, &cluster, &client, &name, console.as_deref()).await {
            Ok(true) => Duration::ZERO,
            Ok(false) => return,
            Err(Failed) => (pause * 2).clamp(PAUSE * 2, PAUSE_MAX),
        };
        tokio::time::sleep(pause).await;
    }
}

/// Returns the name of the work for a receiver, in logs and metrics.
fn work_of(receiver: &str) -> &'static str {
    if receiver == REQUESTS_WEBHOOK { "announcing requests" } else { WHAT }
}

/// Sends the next message in a receiver's queue. Returns whether there was one. A rejection is no failure of
/// `job`, because it has the finding `receiver`.
async fn send_next(
    job: &Job,
    cluster: &Cluster,
    client: &ExternalClient,
    name: &str,
    console: Option<&str>,
) -> Result<bool, Failed> {
    let next = unsealed_leader(cluster).map_or(Ok(None), |unsealed| {
        cluster.plan(&unsealed, |ctx| {
            let Some(waiting) = Queue(name).next(ctx)? else { return Ok(None) };
            let Some(receiver) = Settings::load(ctx.view, ctx.barrier)?.receiver(name) else {
                return Ok(None);
            };
            Ok::<_, Error>(Some((
                waiting.key,
                waiting.message.with_link(&receiver, console).request(ctx, &receiver)?,
            )))
        })
    });
    let Ok(Some((key, request))) = next else { return commit(cluster, next.map(|_| None), job).await };

    let rejection = post(client, &request).await;
    if let Some(rejection) = &rejection {
        metrics::background_failure(work_of(name), "error");
        tracing::warn!(receiver = name, reason = rejection.reason, "a receiver did not accept a message");
    }

    let is_retried = rejection.as_ref().is_some_and(|rejection| !rejection.is_final);
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(false) };
    commit(cluster, cluster.plan(&unsealed, |ctx| Queue(name).plan_outcome(ctx, Some(key), rejection)), job)
        .await?;
    if is_retried { Err(Failed) } else { Ok(true) }
}

/// Sends a message directly, for when nothing can be queued: without a majority, or before an upgrade is
/// finished. The future yields whether any receiver accepted it.
pub(super) fn send_unqueued(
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
            tokio::time::sleep(Duration::from_secs(pause_s)).await;
        }
        false
    }));
    async { futures::future::join_all(sending).await.contains(&true) }
}
