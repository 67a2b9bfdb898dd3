//! Every member reports a changed address or zone to the leader, and compares its state with the others'.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::{StateHash, StatusResponse, UpdateAddressRequest};
use conclave_storage::StateHashAt;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::membership::registry::Registry;
use crate::node::Node;
use crate::raft::Rejection;
use crate::raft::roster::is_quorum;
use crate::telemetry::jobs::{Job, JobError};

/// Pause between rounds.
const PAUSE: Duration = Duration::from_millis(500);
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// How long a round may wait for the leader.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The time between two comparisons of state hashes.
const COMPARE_EVERY: Duration = Duration::from_secs(10);

pub async fn run(address_job: Job, node: Arc<Node>, cluster: Arc<Cluster>) {
    let keyring_job = address_job.sibling("reading the keyring");
    let comparison_job = address_job.sibling("comparing states");
    let mut next_comparison = Instant::now();
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        pace.wait().await;
        if cluster.fence.is_fenced() || cluster.leader().is_none() {
            continue;
        }
        keyring_job.note(cluster.refresh_keys());
        address_job.note(report_address(&node, &cluster).await.and(save_homes(&node, &cluster).await));

        if next_comparison <= Instant::now() {
            next_comparison = Instant::now() + COMPARE_EVERY;
            comparison_job.note(compare_states(&cluster).await);
        }
    }
}

/// Has the leader store this node's addresses and zone if they have changed. So a node that has moved comes
/// back by itself.
async fn report_address(node: &Node, cluster: &Cluster) -> Result<(), JobError> {
    let Some(known) = cluster.node(cluster.node_id) else { return Ok(()) };
    let own = conclave_storage::types::Node {
        name: known.name.clone(),
        suffrage: known.suffrage,
        key_pin: known.key_pin.clone(),
        ..node.address()
    };

    if own == known {
        return Ok(());
    }

    let Some(leader) = cluster.leader() else { return Ok(()) };
    if leader == cluster.node_id {
        cluster.membership.update_address(cluster.node_id, own).await?;
    } else {
        let request = UpdateAddressRequest {
            api_addr: own.api_addr,
            cluster_addr: own.cluster_addr,
            zone: Some(own.zone),
        };
        let deadline = Instant::now() + TIMEOUT;
        cluster.peers.update_address(leader, request, deadline).await?;
    }
    tracing::info!("saved this node's new address in the cluster");
    Ok(())
}

/// Makes the address of this node its home, once it is unsealed there. The leader also gives the members of an
/// earlier release theirs.
async fn save_homes(node: &Node, cluster: &Cluster) -> Result<(), JobError> {
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(()) };
    if !cluster.has_newest_format() || !cluster.marker()?.is_whole() {
        return Ok(());
    }

    let txn = cluster.plan(&unsealed, |ctx| {
        let (mut registry, mut txn) = Registry::load(ctx)?;
        let before = registry.homes.clone();
        if cluster.leader() == Some(cluster.node_id) {
            for member in cluster.members() {
                registry.homes.entry(member.node.name).or_insert(member.node.cluster_addr);
            }
        }
        if let Some(own) = cluster.node(cluster.node_id) {
            registry.homes.insert(own.name, node.address().cluster_addr);
        }
        if registry.homes != before {
            registry.put(ctx, &mut txn)?;
        }
        Ok::<_, conclave_kernel::Error>(txn)
    })?;
    if !txn.is_empty() {
        cluster.propose(txn).await?;
        tracing::info!("saved the address at which peers unseal this node");
    }
    Ok(())
}

/// Compares this node's state hashes with those of the other members. Replicas that applied the same entries
/// must have equal states (I2), so a difference means a bug or a damaged disk.
async fn compare_states(cluster: &Cluster) -> Result<(), JobError> {
    let mut ours = cluster.reader.state_hashes().map_err(JobError::lasting)?;
    ours.push(cluster.reader.state_hash().map_err(JobError::lasting)?);

    // For each hash that differs, the members that have it.
    let mut dissent: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for member in cluster.members() {
        if member.node_id == cluster.node_id {
            continue;
        }
        let Some(theirs) = cluster.ask_status(member.node_id, Instant::now() + TIMEOUT).await else {
            continue;
        };
        cluster.book.hear_progress(member.node_id, theirs.applied_index, theirs.term);

        let Some((StateHash { index, hash }, differs)) = compare(&ours, &theirs) else { continue };
        if !differs {
            cluster.differing.lock().remove(&member.node_id);
            continue;
        }
        metrics::counter!("conclave_state_hash_mismatches_total").increment(1);
        tracing::error!(peer = %member.node.name, index, "this node's state differs from a peer's at the same index: run 'conclave doctor'");
        cluster.differing.lock().insert(member.node_id);
        dissent.entry((index, hash)).or_default().push(member.node_id);
    }
    cluster.book.flush();

    // Only a majority that agrees on another hash can prove this node wrong. If all differ, all keep running.
    let roster = cluster.raft().roster();
    if dissent.values().any(|agreeing| is_quorum(&roster.effective(), |voter| agreeing.contains(&voter))) {
        roster.incarnations.reject(Rejection::Corrupt);
    }
    Ok(())
}

/// Returns the peer's newest hash at an index for which this node has one too, and whether the two differ. A
/// node that has just joined has no hash yet.
fn compare(ours: &[StateHashAt], theirs: &StatusResponse) -> Option<(StateHash, bool)> {
    let stored = StateHash { index: theirs.hash_index, hash: theirs.state_hash.clone() };
    for theirs in theirs.latest_hash.clone().into_iter().chain([stored]) {
        if !theirs.hash.is_empty()
            && let Some(ours) = ours.iter().find(|ours| ours.index == theirs.index)
        {
            let differs = ours.hash[..] != theirs.hash[..];
            return Some((theirs, differs));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn differ(ours: &[StateHashAt], theirs: &StatusResponse) -> bool {
        compare(ours, theirs).is_some_and(|(_, differs)| differs)
    }

    #[test]
    fn states_differ_only_where_both_have_a_hash_at_one_index() {
        let ours = [StateHashAt { index: 0, hash: [1; 32] }, StateHashAt { index: 1024, hash: [2; 32] }];
        let theirs = |hash_index, hash: &[u8]| StatusResponse {
            hash_index,
            state_hash: hash.to_vec().into(),
            ..StatusResponse::default()
        };
        assert!(!differ(&ours, &theirs(1024, &[2; 32])));
        assert!(differ(&ours, &theirs(1024, &[3; 32])));
        assert!(differ(&ours, &theirs(0, &[3; 32])));
        assert!(!differ(&ours, &theirs(2048, &[3; 32])));
        // It says index 0 because it has none, and entry 0 may have been applied here.
        assert!(!differ(&ours, &theirs(0, &[])));
    }
}
