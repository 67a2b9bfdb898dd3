//! The leader tells the webhook of access and change requests, in the order in which they were made and decided.

use std::sync::Arc;
use std::time::Duration;

use conclave_drivers::external_client::ExternalClient;
use conclave_teams::request::notice::{self, Waiting};

use super::alerts::post;
use super::background_job::{Failed, commit};
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::metrics;

/// It doubles with each failure in a row, up to the longest.
const PAUSE: Duration = Duration::from_millis(500);
const IDLE_PERIOD: Duration = Duration::from_secs(4);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// The name of this work in logs and metrics.
const WHAT: &str = "announcing requests";

pub async fn run(cluster: Arc<Cluster>) {
    let (client, mut pause) = (ExternalClient::default(), PAUSE);
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        if pause == PAUSE {
            pace.wait().await;
        } else {
            tokio::time::sleep(pause).await;
        }
        pause = match send_next(&cluster, &client).await {
            Ok(true) => Duration::ZERO,
            Ok(false) => PAUSE,
            Err(Failed) => (pause * 2).clamp(PAUSE, PAUSE_MAX),
        };
    }
}

/// Returns whether there was a message.
async fn send_next(cluster: &Cluster, client: &ExternalClient) -> Result<bool, Failed> {
    let leads = cluster.leader() == Some(cluster.node_id) && !cluster.fence.is_fenced();
    let unsealed = cluster.seal.unsealed().filter(|_| leads);
    let waiting = unsealed.map_or(Ok(None), |unsealed| cluster.plan(&unsealed, |ctx| notice::next(ctx)));
    if let Ok(Some(Waiting { message: Some(message), .. })) = &waiting
        && let Err(status) = post(client, message).await
    {
        metrics::background_failure(WHAT, "error");
        tracing::warn!(status, "the webhook of sys/requests/webhook did not accept a message");
        // These refuse this one message, which must not hold up the others.
        if !matches!(status, Some(400 | 413 | 422)) {
            return Err(Failed);
        }
    }
    commit(cluster, waiting.map(|waiting| waiting.map(|waiting| waiting.sent)), WHAT).await
}
