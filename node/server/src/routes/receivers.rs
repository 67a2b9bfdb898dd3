//! Posts a message to a receiver, for the outbox and for `sys/alerts/receivers/NAME/test`.

use std::time::Duration;

use conclave_drivers::external_client::ExternalClient;
use conclave_kernel::Reply;
use conclave_kernel::external_call::ExternalRequest;
use conclave_system::alert::outbox::{Queue, Rejection, api};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::Answer;
use crate::pipeline::envelope::Shape;

const TIMEOUT: Duration = Duration::from_secs(11);

/// Makes one attempt to post a message. Returns `None` if the receiver has accepted it.
pub async fn post(client: &ExternalClient, request: &ExternalRequest) -> Option<Rejection> {
    let result = client.run(request, Instant::now() + TIMEOUT).await;
    Rejection::of(&result.unwrap_or_else(|overloaded| Err(overloaded.to_string().into()).into()))
}

/// Sends a test message directly, without the queue, and answers with the receiver's verdict.
pub async fn test(cluster: &Cluster, name: &str) -> Result<Answer, Failure> {
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let request = cluster.plan(&unsealed, |ctx| api::test_request(ctx, name))?;
    let rejection = post(&ExternalClient::default(), &request).await;

    if let Some(txn) =
        cluster.plan(&unsealed, |ctx| Queue(name).plan_outcome(ctx, None, rejection.as_ref()))?
        && let Err(error) = cluster.propose(txn).await
    {
        tracing::warn!(%error, "the result of a receiver's test was not recorded");
    }

    match rejection {
        None => Ok(Answer::from_reply(Reply::no_content(), Shape::Envelope, None)),
        Some(Rejection { reason, .. }) => {
            Err(Failure::invalid(format!("the receiver did not accept the message: {reason}")))
        }
    }
}
