//! Whether this node hands the root key to a member, and the records that this leaves.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use conclave_core::alert::{self, Rule};
use conclave_kernel::format;
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use tokio::time::Instant;

use super::node_key::KeySettings;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::service::Service;
use crate::service::answer::Answer;
use crate::service::audited::RejectedRequest;

/// For the member's status, and for the audit record. Both together are shorter than the member waits.
const STEP_TIMEOUT: Duration = Duration::from_millis(500);

pub async fn admit(
    service: &Service,
    cluster: &Cluster,
    peer: u64,
    client: Option<SocketAddr>,
) -> Result<(), Failure> {
    let settings = KeySettings::load(cluster)?;
    let is_allowed =
        service.node().config.peer_unseal && cluster.seal_config().is_some_and(|config| config.peer_unseal);
    // A CA is replaced because its key may have leaked.
    if !is_allowed || settings.is_strict || settings.authorities.trusts_both() {
        return Err(Failure::invalid("this node does not unseal its peers"));
    }
    // Asked at the member's own address, not on the caller's connection.
    let verdict = match cluster.status_of(peer, Instant::now() + STEP_TIMEOUT).await {
        Some(status) if !status.sealed => Err(Failure::invalid("that member is running and unsealed")),
        _ => Ok(()),
    };
    let id = uuid::Uuid::new_v4().to_string();
    let path = format!("sys/cluster/unseal/{}", cluster.membership.name(peer));
    let answer = verdict.as_ref().map_or_else(Answer::failure, |()| Answer::no_content());
    let record = async {
        service.adopt_audit_devices().await;
        service
            .record_undecided(&RejectedRequest { id: &id, client, operation: "update", path: &path }, &answer)
            .await
    };
    let is_recorded = tokio::time::timeout(STEP_TIMEOUT, record).await == Ok(true);
    verdict?;
    if !is_recorded {
        // Restarting the nodes in turn is how a broken audit device is repaired, so an alert is the record then.
        raise_alert(cluster, peer, client.map(|client| client.ip()), &format!("{path}/{id}")).await?;
    }
    tracing::info!(peer, "unsealing a peer");
    Ok(())
}

/// `path` names the event: several nodes may report it.
pub async fn raise_alert(
    cluster: &Cluster,
    node_id: u64,
    address: Option<IpAddr>,
    path: &str,
) -> Result<(), Failure> {
    if cluster.storage_format() < format::TEAMS {
        return Ok(());
    }
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let client = alert::Client {
        display_name: cluster.membership.name(node_id),
        network: address.map(|address| address.to_string()).unwrap_or_default(),
        ..alert::Client::default()
    };
    let mut txn = Txn::default();
    cluster.plan(&unsealed, |ctx| alert::queue::plan(ctx, &mut txn, Rule::NodeKey, client, path))?;
    match cluster.propose_with_retries(txn).await? {
        Outcome::Applied { .. } => Ok(()),
        Outcome::Conflict { .. } => Err(Failure::Unrecorded),
    }
}
