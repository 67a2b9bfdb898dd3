//! Decides whether this node hands the root key to a sealed member, and records that it did.
//!
//! The caller must run at the member's *home*: the address at which it has joined, or was last unsealed. A sealed node
//! may announce another address, and gets the log there, which is all ciphertext. So a thief with a copy of its disk
//! must take over its address too.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_system::alert::{self, Rule};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::membership::routes::node_key::KeySettings;
use crate::node::Node;
use crate::pipeline::{Answer, RejectedRequest, Service};
use crate::seal::ticket::Ticket;

/// The time limits for asking at the member's address, on a new connection, and for writing the audit record. Both
/// together are shorter than the member waits.
const HOME_TIMEOUT: Duration = Duration::from_millis(1_500);
const STEP_TIMEOUT: Duration = Duration::from_millis(500);
/// A node that is refused asks again at once. Only one refusal in this time is recorded.
const REFUSAL_PAUSE: Duration = Duration::from_secs(600);

/// Checks that the member `peer` may get the root key, and records the request in the audit log.
pub async fn admit(
    service: &Service,
    cluster: &Cluster,
    peer: u64,
    client: Option<SocketAddr>,
    ticket: &[u8],
) -> Result<(), Failure> {
    let settings = KeySettings::load(cluster)?;
    let is_allowed =
        service.node().config.peer_unseal && cluster.seal_config().is_some_and(|config| config.peer_unseal);
    // No peer is unsealed while the CA is being replaced, because the old CA's key may have leaked.
    if !is_allowed || settings.is_strict || settings.authorities.trusts_both() {
        return Err(Failure::invalid("this node does not unseal its peers"));
    }

    // Ask at the member's own address, and not on the caller's connection.
    let member = cluster.member(peer).ok_or(Failure::Denied)?;
    let (status, is_at_home) = tokio::join!(
        cluster.ask_status(peer, Instant::now() + STEP_TIMEOUT),
        is_at_home(service.node(), cluster, settings.home_of(&member), ticket)
    );
    let is_running = status.is_some_and(|status| !status.sealed);
    let verdict = match is_at_home {
        _ if is_running => Err(Failure::invalid("that member is running and unsealed")),
        Some(true) => Ok(()),
        None if !settings.has_moved(&member) => {
            return Err(Failure::invalid("the caller's address does not answer"));
        }
        _ => Err(Failure::invalid("the caller does not run at that member's address")),
    };
    if verdict.is_err() && !is_first_refusal(cluster, peer) {
        return verdict;
    }

    // A refusal is audited too, so the verdict is returned only afterwards.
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

    // A broken audit device is repaired by restarting the nodes in turn, which needs this unsealing. So an alert
    // replaces the audit record. A copy asks all members, so only the leader reports it, unless it runs beside its
    // original, which has an alert of its own.
    let leads = cluster.leader() == Some(cluster.node_id);
    let needs_alert = if verdict.is_ok() { !is_recorded } else { leads && !is_running };
    if needs_alert {
        raise_alert(cluster, peer, client.map(|client| client.ip()), &format!("{path}/{id}")).await?;
    }
    verdict?;
    tracing::info!(peer, "unsealing a peer");
    Ok(())
}

/// Returns whether the process that has sent `ticket` answers at `home`, or `None` if nothing answers there.
async fn is_at_home(node: &Node, cluster: &Cluster, home: &str, ticket: &[u8]) -> Option<bool> {
    // A member of the earlier release sends no ticket.
    if !cluster.has_newest_format() {
        return Some(true);
    }
    Some(Ticket::matches(ticket, &node.compare(home, HOME_TIMEOUT).await?.report))
}

fn is_first_refusal(cluster: &Cluster, peer: u64) -> bool {
    let mut refused = cluster.refused_unseals.lock();
    refused.retain(|_, at| at.elapsed() < REFUSAL_PAUSE);
    let is_first = !refused.contains_key(&peer);
    refused.entry(peer).or_insert_with(Instant::now);
    is_first
}

/// Raises an alert about a member's key. `path` identifies the event, since several nodes may report it.
pub async fn raise_alert(
    cluster: &Cluster,
    node_id: u64,
    address: Option<IpAddr>,
    path: &str,
) -> Result<(), Failure> {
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
