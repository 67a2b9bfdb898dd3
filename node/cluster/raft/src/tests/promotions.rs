//! Promotions of a zone that are disturbed. Node 1 is the old site, and nodes 2 to 4 are the zone.

use std::path::PathBuf;
use std::time::Duration;

use conclave_proto::log::Txn;
use conclave_proto::peer::{Departure, FoundEpochRequest};
use conclave_storage::EPOCH_FILE;
use conclave_storage::types::{Node, Suffrage};
use tokio::time::Instant;

use super::{Cluster, eventually};
use crate::promotion::PromotionError;
use crate::{ProposeError, RaftNode};

const ZONE: &str = "b";

fn ballot(zone: &str, number: u64) -> FoundEpochRequest {
    FoundEpochRequest { zone: zone.to_owned(), number, ..FoundEpochRequest::default() }
}

async fn two_sites() -> Cluster {
    let mut cluster = Cluster::start(1).await;
    for node_id in 2..=4 {
        add(&mut cluster, node_id, ZONE).await;
    }
    put_everywhere(&cluster, "common").await;
    cluster
}

async fn add(cluster: &mut Cluster, node_id: u64, zone: &str) {
    cluster.boot(node_id).await;
    let node = &Node { zone: zone.to_owned(), suffrage: Suffrage::NonVoter, ..cluster.info(node_id) };
    cluster.change(|membership| async move { membership.add_learner(node_id, node.clone()).await }).await;
}

async fn put_everywhere(cluster: &Cluster, key: &str) -> u64 {
    let revision = cluster.put(key, "1").await;
    for node in cluster.running().filter(|node| !node.fence.is_fenced()) {
        assert!(node.read(key).await.is_some());
    }
    revision
}

/// Returns when the node's threads have ended.
async fn end(cluster: &mut Cluster, node_id: u64) {
    cluster.kill(node_id).await;
    drop(cluster.open(node_id).await);
}

async fn departure(node: &RaftNode) -> Departure {
    eventually("the node is fenced", || node.roster().epochs.departure().filter(|_| node.fence.is_fenced()))
        .await
}

/// Leaves all nodes down, and each of `founders` in an epoch that no other has heard of.
async fn interrupted(founders: &[u64]) -> Cluster {
    let mut cluster = two_sites().await;
    for node_id in 1..=4 {
        end(&mut cluster, node_id).await;
    }
    for &founder in founders {
        cluster.restart(founder).await;
        let request = ballot(ZONE, 1);
        cluster.node(founder).promotions.found_epoch(request).await.unwrap();
        end(&mut cluster, founder).await;
    }
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn two_requests_make_one_promotion_from_the_longest_log_and_all_who_have_more_are_fenced() {
    let mut cluster = two_sites().await;
    let refused = cluster.node(2).promotions.promote(ZONE, false).await;
    assert_eq!(refused, Err(PromotionError::StillAnswers("n1".to_owned())));
    end(&mut cluster, 4).await;
    let cut = put_everywhere(&cluster, "kept").await;
    end(&mut cluster, 3).await;
    put_everywhere(&cluster, "lost").await;
    for node_id in [1, 2] {
        end(&mut cluster, node_id).await;
    }
    for node_id in [3, 4] {
        cluster.restart(node_id).await;
    }
    let promote = |node_id| cluster.node(node_id).promotions.promote(ZONE, false);
    let (one, other) = tokio::join!(promote(3), promote(4));
    assert_eq!(one, other);
    assert_eq!(one.map(|promotion| (promotion.epoch().founder, promotion.cut_index())), Ok((3, cut)));
    put_everywhere(&cluster, "new").await;

    for node_id in [1, 2] {
        cluster.restart(node_id).await;
        let node = cluster.node(node_id);
        assert_eq!(departure(node).await.shared_index, cut);
        assert!(node.read_stale("lost").is_some() && node.read_stale("new").is_none());
        end(&mut cluster, node_id).await;
    }
    add(&mut cluster, 5, "a").await;
    for node in cluster.running() {
        assert!(node.read("kept").await.is_some() && node.read("lost").await.is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_interrupted_promotions_one_completes_by_itself() {
    let mut cluster = interrupted(&[2, 3]).await;
    for node_id in [3, 4] {
        cluster.restart(node_id).await;
    }
    put_everywhere(&cluster, "new").await;
    cluster.restart(2).await;
    assert_eq!(departure(cluster.node(2)).await.epoch, Some(cluster.node(3).roster().epochs.current()));
    assert!(cluster.node(2).read_stale("new").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_higher_ballot_takes_in_rival_founders_and_a_node_that_was_away() {
    let mut cluster = interrupted(&[2, 3]).await;
    for node_id in [2, 3] {
        cluster.restart(node_id).await;
    }
    assert!(cluster.node(2).promotions.promote(ZONE, false).await.unwrap().epoch().number > 1);
    cluster.restart(4).await;
    put_everywhere(&cluster, "new").await;
    assert!(cluster.running().all(|node| !node.fence.is_fenced() && node.read_stale("common").is_some()));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_promotion_is_given_up_when_the_old_site_works_again() {
    let mut cluster = interrupted(&[2]).await;
    for node_id in [1, 3, 4] {
        cluster.restart(node_id).await;
    }
    put_everywhere(&cluster, "back").await;
    let term = cluster.node(1).metrics().current_term;
    cluster.restart(2).await;
    let repeated = cluster.node(2).promotions.promote(ZONE, false).await;
    assert!(matches!(repeated, Err(PromotionError::Unfinished(_))), "{repeated:?}");
    assert_eq!(departure(cluster.node(2)).await.promotion, None);
    put_everywhere(&cluster, "later").await;
    assert_eq!(cluster.node(1).metrics().current_term, term);
    assert_eq!(cluster.running().filter(|node| node.fence.is_fenced()).count(), 1);
}

/// Until the returned folder is removed, the node cannot replace its record.
fn block_record(cluster: &Cluster, node_id: u64) -> PathBuf {
    let draft = cluster.member(node_id).dir.path().join(EPOCH_FILE).with_extension("next");
    std::fs::create_dir(&draft).unwrap();
    draft
}

#[tokio::test(flavor = "multi_thread")]
async fn without_its_record_a_promoted_node_takes_no_write_and_an_old_one_is_fenced_all_the_same() {
    let mut cluster = Cluster::start(1).await;
    add(&mut cluster, 2, ZONE).await;
    put_everywhere(&cluster, "common").await;
    for node_id in [1, 2] {
        end(&mut cluster, node_id).await;
    }
    // The founder's survey waits for this silent port, and so leaves time to block its record.
    let silent = std::net::TcpListener::bind(cluster.info(1).cluster_addr).unwrap();
    cluster.restart(2).await;
    let node = cluster.node(2);
    node.promotions.found_epoch(ballot(ZONE, 1)).await.unwrap();
    let drafts = [1, 2].map(|node_id| block_record(&cluster, node_id));
    drop(silent);
    eventually("it leads", || node.read_index.age()).await;
    let deadline = Instant::now() + Duration::from_secs(10);
    assert_eq!(node.proposer.propose(Txn::default(), deadline).await, Err(ProposeError::NotTaken));
    std::fs::remove_dir(&drafts[1]).unwrap();
    put_everywhere(&cluster, "new").await;

    cluster.restart(1).await;
    let old = cluster.node(1);
    eventually("it is fenced", || old.fence.is_fenced().then_some(())).await;
    assert!(!old.promotions.has_departed());
    std::fs::remove_dir(&drafts[0]).unwrap();
    eventually("it has departed", || old.promotions.has_departed().then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_founder_that_cannot_write_is_passed_over_and_follows_later() {
    let mut cluster = two_sites().await;
    end(&mut cluster, 1).await;
    let draft = block_record(&cluster, 4);
    let epoch = cluster.node(2).promotions.promote(ZONE, false).await.unwrap().epoch();
    assert_eq!((epoch.number, epoch.founder), (1, 3));
    std::fs::remove_dir(draft).unwrap();
    put_everywhere(&cluster, "new").await;
    assert!(cluster.node(4).read_stale("new").is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn of_two_zones_that_were_promoted_apart_the_later_prevails_whatever_their_ballots() {
    let mut cluster = Cluster::start(1).await;
    add(&mut cluster, 2, "later").await;
    add(&mut cluster, 3, "earlier").await;
    put_everywhere(&cluster, "common").await;
    for node_id in 1..=3 {
        end(&mut cluster, node_id).await;
    }
    for (node_id, zone, number) in [(3, "earlier", 5), (2, "later", 1)] {
        cluster.restart(node_id).await;
        cluster.node(node_id).promotions.found_epoch(ballot(zone, number)).await.unwrap();
        put_everywhere(&cluster, zone).await;
        end(&mut cluster, node_id).await;
    }
    for node_id in [2, 3] {
        cluster.restart(node_id).await;
    }
    assert_eq!(departure(cluster.node(3)).await.promotion.unwrap().zone, "later");
    assert!(cluster.node(2).read("later").await.is_some() && cluster.node(2).read("earlier").await.is_none());
}
