//! A follower's proposal, or the answer to it, is lost while the leader stays.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::*;

const UNLUCKY: &str = "unlucky";
/// How often the write of [`UNLUCKY`] was sent to a leader.
static ATTEMPTS: AtomicUsize = AtomicUsize::new(0);

fn write(key: &str, value: &str) -> Txn {
    let mut txn = Txn::default();
    txn.put(key.to_owned(), value.to_owned());
    txn
}

/// The first attempt to write [`UNLUCKY`] is lost, and the second is refused.
pub fn interfere(request: &ProposeRequest) -> Result<(), Status> {
    if !request.txns.iter().any(|txn| txn.writes == write(UNLUCKY, "v").writes) {
        return Ok(());
    }
    match ATTEMPTS.fetch_add(1, Ordering::Relaxed) {
        0 => Err(Status::unknown("the connection broke")),
        1 => Err(Status::failed_precondition("overloaded")),
        _ => Ok(()),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_proposal_is_sent_again_and_a_refusal_then_decides_nothing() {
    let cluster = Cluster::start(2).await;
    let follower = cluster.follower().await;
    let outcome = follower.proposer.propose(write(UNLUCKY, "v"), Instant::now() + PATIENCE).await;
    assert!(matches!(outcome, Ok(Outcome::Applied { .. })), "{outcome:?}");
    let attempts = ATTEMPTS.load(Ordering::Relaxed);
    assert!(attempts >= 3, "one attempt must be lost, one refused and one taken, but there were {attempts}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proposal_that_arrives_twice_is_appended_once() {
    let cluster = Cluster::start(1).await;
    let leader = cluster.leader().await;
    for (number, key, value) in [(1, "k", "old"), (2, "k", "new"), (1, "k", "old"), (3, "last", "v")] {
        let txns = vec![Txn { proposer: 7, number, ..write(key, value) }];
        leader
            .proposer
            .accept(ProposeRequest { term: leader.metrics().current_term, txns, time_ms: 0 })
            .unwrap();
    }
    eventually("all are applied", || leader.read_stale("last")).await;
    assert_eq!(leader.read_stale("k").as_deref(), Some("new"));
}
