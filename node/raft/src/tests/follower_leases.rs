//! Followers that read by a lease.

use conclave_proto::peer::raft_client::RaftClient;

use super::authorisation::{dial, vote};
use super::*;
use crate::ReadProof;
use crate::dial::Purpose;

/// Reads without pause. Returns whether the node had a lease within `patience`.
async fn read_until_leased(node: &RaftNode, patience: Duration) -> bool {
    let deadline = Instant::now() + patience;
    while Instant::now() < deadline {
        node.read("key").await;
        if node.read_index.has_follower_lease() {
            return true;
        }
    }
    false
}

/// A follower that has a lease at this moment.
async fn leased(cluster: &Cluster) -> &RaftNode {
    let follower = cluster.follower().await;
    assert!(read_until_leased(follower, PATIENCE).await, "a busy follower of a quiet cluster got no lease");
    follower
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_is_seen_by_a_follower_that_had_a_lease() {
    let cluster = Cluster::start(3).await;
    for round in 0..30 {
        let follower = leased(&cluster).await;
        let revision = cluster.put("key", &format!("v{round}")).await;
        let point = follower.read_index.catch_up(Instant::now() + PATIENCE).await.unwrap();
        assert!(point.index >= revision, "round {round}: read at {} after {revision}", point.index);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_follower_has_a_lease_when_the_leader_has_handed_over() {
    let cluster = Cluster::start(3).await;
    for _ in 0..5 {
        let (leader, follower) = (cluster.leader().await, leased(&cluster).await);
        leader.membership.trigger_transfer(follower.node_id()).await.unwrap();
        assert!(!follower.read_index.has_follower_lease());
        cluster.put("key", "v").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_answers_a_candidate_only_when_its_leases_have_ended() {
    const LEASE: Duration = Duration::from_secs(1);
    let cluster = Cluster::start(3).await;
    let (leader, candidate) = (cluster.leader().await, cluster.follower().await.node_id());
    let leader_id = leader.node_id();
    let (_dialer, channel) =
        dial(cluster.identity(candidate), cluster.member(leader_id), leader_id, Purpose::Replication);
    let request = conclave_proto::peer::VoteRequest { leadership_transfer: true, ..vote(candidate) };
    let granted = eventually("a lease is granted", || {
        Some(Instant::now()).filter(|_| leader.election.dependencies.grants.reserve(LEASE))
    })
    .await;
    RaftClient::new(channel).vote(request).await.unwrap();
    assert!(granted.elapsed() >= LEASE);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_without_a_leader_stops_reading() {
    let mut cluster = Cluster::start(3).await;
    let follower = leased(&cluster).await.node_id();
    cluster.leave_alone(follower).await;
    tokio::time::sleep(Duration::from_millis(options().election_timeout_min_ms)).await;
    let read = cluster.node(follower).read_index.catch_up(Instant::now() + 10 * PAUSE).await;
    assert!(read.is_err(), "{read:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn where_reads_ask_a_quorum_no_follower_gets_a_lease() {
    let cluster = Cluster::start_with(3, RaftOptions { read_proof: ReadProof::Quorum, ..options() }).await;
    assert!(!read_until_leased(cluster.follower().await, Duration::from_millis(300)).await);
    let asked = cluster.leader().await.read_index.answer_read_index(ReadIndexRequest { wants_lease: true });
    assert_eq!(asked.await.unwrap().lease_ms, 0);
}
