//! Puts a [`Question`] to all members, and answers it for this node.
//!
//! The node that asks has checked the client's rights. A member that does not answer is listed with the reason.
//! The caller decides whether that fails the request.

use std::sync::Arc;
use std::time::Duration;

use conclave_system::audit::Salt;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout_at};

use crate::audit::search::{Folder, SaltSource};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::membership::routes::{node_key, seal_admission};
use crate::pipeline::question::{Question, ask_peer};
use crate::pipeline::{Service, remote_view};
use crate::recovery::routes::lost;
use crate::recovery::routes::origin::Origin;
use crate::seal::auto;
use crate::seal::routes::{root_key, seals};

/// How often a member is checked while it works on an answer, and how long it may take to respond to that check.
const CHECK_PERIOD: Duration = Duration::from_secs(1);
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// Asks all members, and returns each member's name with its answer, or with the reason why none came
/// within `wait`. The result is sorted by name.
pub async fn ask_members(
    service: &Arc<Service>,
    cluster: &Cluster,
    question: &Question,
    wait: Duration,
) -> Vec<(String, Result<Value, String>)> {
    let deadline = Instant::now() + wait;
    let asked = cluster.members().into_iter().map(|member| async move {
        let answer = if member.node_id == cluster.node_id {
            let own = timeout_at(deadline, answer(service, question.clone())).await;
            own.unwrap_or_else(|_| Err("the node did not answer in time".to_owned()))
        } else {
            tokio::select! {
                answer = ask_peer(cluster, member.node_id, question, deadline) => answer,
                () = until_unresponsive(cluster, member.node_id) => Err("the node does not respond".to_owned()),
            }
        };
        (member.node.name, answer)
    });

    let mut answers = futures::future::join_all(asked).await;
    answers.sort_by(|one, other| one.0.cmp(&other.0));
    answers
}

/// Returns this node's own answer to a question, or the reason why it has none.
pub async fn answer(service: &Arc<Service>, question: Question) -> Result<Value, String> {
    let reason = |failure: Failure| failure.messages().concat();
    let is_for_sealed_too = matches!(question, Question::ColdStart);
    let cluster =
        if is_for_sealed_too { service.cluster() } else { service.unsealed_cluster() }.map_err(reason)?;

    match question {
        Question::ColdStart => Ok(json!(Origin::of(service.node(), &cluster).await)),
        // Give no index while the audit log is blocked, so that no node relays requests that this one
        // would refuse.
        Question::AppliedIndex if service.node().audit().is_blocked() => Err(reason(Failure::Unrecorded)),
        Question::AppliedIndex => Ok(cluster.reader.applied_index().into()),
        Question::Outcome(proposal) => Ok(json!(cluster.reader.outcome(&proposal))),
        Question::Records(keys) => {
            service.read_index(&cluster).await.map_err(reason)?;
            remote_view::records(&cluster, &keys).map_err(reason)
        }

        Question::Restart(_) if cluster.leader() != Some(cluster.node_id) => {
            Err("the node does not lead".to_owned())
        }
        Question::Restart(report) => Ok(json!(cluster.restarts.report(report, Instant::now()))),
        Question::HaltedRestarts => Ok(json!(cluster.restarts.halted(Instant::now()))),

        Question::PinKey { certificate_pem } => {
            node_key::pin(service.node(), &cluster, &certificate_pem).await.map(Value::from).map_err(reason)
        }
        Question::RefreshKey => {
            node_key::catch_up(&cluster).await.map_err(reason)?;
            node_key::refresh(service.node(), &cluster).await.map(Value::from).map_err(reason)
        }
        Question::UnsealsItself => {
            let config = cluster.seal_config().ok_or("the seal cannot be read")?;
            Ok(auto::open_any(&cluster.seal.configured, &config).await.is_ok().into())
        }

        Question::AuditIdentities { name, time } => {
            service.searcher.identities(audit_folder(service).await, name, time).await
        }
        Question::AuditQuery { query, time } => {
            service.searcher.requests(audit_folder(service).await, audit_salts(service)?, *query, time).await
        }
        Question::AuditProvenance { leads, time } => {
            service
                .searcher
                .provenance(audit_folder(service).await, audit_salts(service)?, *leads, time)
                .await
        }

        Question::Admit(request) => seal_admission::decide(service.node(), request).await,
        Question::SupersededFolders => {
            let cluster = service.cluster().map_err(reason)?;
            lost::folders_here(service.node(), &cluster).map_err(reason)
        }
        Question::DeleteSuperseded { folder } => {
            lost::delete_here(&service.node().config.data_dir, &folder).map(|()| Value::Null).map_err(reason)
        }

        Question::Backups(question) => crate::backup::routes::local::answer(service, cluster, question).await,
        Question::ScheduledBackups => crate::backup::routes::files::answer(cluster).await,
        Question::Doctor => crate::doctor::routes::examine_here(service).await,
        Question::Jobs => Ok(json!(service.node().jobs.statuses(cluster.leader() == Some(cluster.node_id)))),

        Question::NextRootKey { config, wrapped } => {
            root_key::prepare_here(service, &config, &wrapped).await.map_err(reason)
        }
        Question::RootKeyTerm => root_key::term_here(service).await.map_err(reason),
        Question::ProveSeals { config, only } => seals::prove_here(&cluster, &config, only.as_deref()).await,
    }
}

async fn audit_folder(service: &Service) -> Folder {
    // A node that has had no request since a device was enabled has not opened it yet.
    service.adopt_audit_devices().await;
    service.node().audit().folder()
}

fn audit_salts(service: &Service) -> Result<SaltSource, String> {
    let unsealed =
        service.node().cluster().and_then(|cluster| cluster.seal.unsealed()).ok_or("the node is sealed")?;
    Ok(Arc::new(move |device: &str| Salt::of_device(&unsealed.barrier, device)))
}

/// Returns when a member stops responding. An answer may take long, but a frozen node must not use up the
/// whole wait.
async fn until_unresponsive(cluster: &Cluster, node_id: u64) {
    loop {
        sleep(CHECK_PERIOD).await;
        if cluster.peers.status(node_id, Instant::now() + CHECK_TIMEOUT).await.is_err() {
            return;
        }
    }
}
