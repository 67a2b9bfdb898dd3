//! Posts a message to a receiver, for the outbox and for the tests of receivers and deploy hooks.

use std::time::Duration;

use conclave_drivers::external_client::{ExternalClient, hook};
use conclave_kernel::Reply;
use conclave_kernel::external_call::ExternalRequest;
use conclave_proto::log::Txn;
use conclave_system::alert::outbox::{Queue, Rejection, api};
use conclave_teams::activity::hooks::HookPath;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::Answer;
use crate::pipeline::envelope::Shape;

const TIMEOUT: Duration = Duration::from_secs(11);
/// How long the test of a deploy hook waits. Load balancers often end a request after a minute.
const HOOK_TEST_LIMIT: Duration = Duration::from_secs(50);

/// Makes one attempt to post a message. Returns `None` if the receiver has accepted it.
pub async fn post(client: &ExternalClient, request: &ExternalRequest) -> Option<Rejection> {
    let result = client.run(request, Instant::now() + TIMEOUT).await;
    Rejection::of(&result.unwrap_or_else(|overloaded| Err(overloaded.to_string().into()).into()))
}

/// Sends a test message directly, without the queue, and answers with the receiver's verdict.
pub async fn test(cluster: &Cluster, name: &str) -> Result<Answer, Failure> {
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let test = cluster.plan(&unsealed, |ctx| api::test(ctx, name))?;
    let rejection = if test.is_deploy_hook {
        Rejection::of(&hook::post(&test.request, test.outbound.as_ref(), HOOK_TEST_LIMIT).await)
    } else {
        post(&ExternalClient::default(), &test.request).await
    };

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

/// Tests the hook at `sys/projects/PROJECT/hooks/ENV/NAME/test`.
pub async fn test_hook(cluster: &Cluster, path: &str) -> Result<Answer, Failure> {
    let [_, _, project, _, environment, name, ..] = Vec::from_iter(path.split('/'))[..] else {
        return Err(Failure::invalid("the path names no hook"));
    };
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let hook = HookPath { project, environment, name };
    let id = cluster.plan(&unsealed, |ctx| hook.require_id(ctx, &mut Txn::default()))?;
    test(cluster, &id).await
}
