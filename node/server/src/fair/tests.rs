use std::net::Ipv4Addr;
use std::time::Duration;

use futures::future::join_all;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::*;

/// Of the paused clock, as all times here.
const WORK: Duration = Duration::from_millis(30);

fn queue(waiting: usize) -> Arc<Queue> {
    Queue::new(Resource::PasswordHashes, Limits { share: 1, capacity: 1, waiting }, Arc::default())
}

fn token(key: u64) -> Arc<Caller> {
    Caller::new(key, key.to_string(), Default::default())
}

fn login(logins: &Logins, port: u16, name: &str) -> Arc<Caller> {
    logins.caller((Ipv4Addr::LOCALHOST.into(), port), name)
}

async fn status(turn: Turn) -> u16 {
    match turn.wait().await {
        Ok(_turn) => {
            sleep(WORK).await;
            200
        }
        Err(failure) => failure.status(),
    }
}

/// `flooder` makes the port and the name of a login from the number of its client and its own.
async fn longest_login_beside(flooder: fn(u16, u16) -> (u16, String), is_accepted: bool) -> Duration {
    let (queue, logins) = (queue(1_024), Arc::new(Logins::default()));
    logins.remember(&login(&logins, 0, "ann"), true);
    let mut flood = JoinSet::new();
    for client in 1..=400 {
        let (queue, logins) = (Arc::clone(&queue), Arc::clone(&logins));
        flood.spawn(async move {
            for round in 0..u16::MAX {
                let (port, name) = flooder(client, round);
                let caller = login(&logins, port, &name);
                let status = status(queue.enter(&caller, 1)).await;
                logins.remember(&caller, is_accepted && status == 200);
                sleep(WORK / 2).await;
            }
        });
    }
    let mut longest = Duration::ZERO;
    for round in 0..60 {
        sleep(Duration::from_millis(500 + round)).await;
        let began = Instant::now();
        assert_eq!(status(queue.enter(&login(&logins, 0, "ann"), 1)).await, 200);
        longest = longest.max(began.elapsed());
    }
    longest
}

#[tokio::test(start_paused = true)]
async fn no_flood_from_the_same_address_delays_a_login_by_more_than_a_few_turns() {
    for longest in [
        longest_login_beside(|client, _| (client, "eve".to_owned()), true).await,
        longest_login_beside(|client, _| (client, client.to_string()), true).await,
        longest_login_beside(|client, round| (client, format!("{client}-{round}")), false).await,
        longest_login_beside(
            |client, round| (round % 100 * 401 + client, format!("{client}-{round}")),
            false,
        )
        .await,
    ] {
        assert!(longest <= 4 * WORK, "{longest:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_is_refused_only_if_it_is_one_callers_and_others_wait_too() {
    let (queue, logins) = (queue(1_024), Logins::default());
    let alone = join_all((0..256).map(|_| status(queue.enter(&token(1), 1)))).await;
    let office = (0..500).map(|user| status(queue.enter(&login(&logins, user, &user.to_string()), 1)));
    assert!(join_all(office).await.iter().chain(&alone).all(|status| *status == 200));
    let shared = join_all((0..=400).map(|number| status(queue.enter(&token(number / 400), 1)))).await;
    assert!(shared.contains(&429) && shared[400] == 200);
}

#[tokio::test(start_paused = true)]
async fn a_full_queue_refuses_the_heaviest_and_a_stuck_one_blames_no_modest_caller() {
    let queue = queue(3);
    let statuses = join_all([1, 1, 1, 1, 2].map(|key| status(queue.enter(&token(key), 1)))).await;
    assert_eq!(statuses, [200, 200, 200, 429, 200]);
    let _stuck = queue.enter(&token(1), 1);
    assert_eq!(status(queue.enter(&token(2), 1)).await, 503);
}

#[tokio::test(start_paused = true)]
async fn a_turn_that_is_dropped_at_any_stage_leaves_nothing_behind() {
    let queue = queue(2);
    let [running, granted_later, waiting, evicted] = [1; 4].map(|key| queue.enter(&token(key), 1));
    drop((evicted, waiting, running, granted_later));
    assert_eq!(queue.waiting(), 0);
    assert!(queue.enter(&token(1), 1).is_granted());
}

#[tokio::test(start_paused = true)]
async fn one_caller_never_takes_all_of_a_resource() {
    let queues = Queues::default();
    for resource in Resource::ALL {
        let flood: Vec<_> =
            (0..400).map(|step| queues.enter(resource, &token(1), 900_000 << (step % 2 * 5))).collect();
        assert!(
            !flood[399].is_granted() && queues.enter(resource, &token(2), 1).is_granted(),
            "{resource:?}"
        );
    }
    let passing: Vec<_> = (0..400).filter_map(|_| queues.bypass(SMALL_BYTES_MAX)).collect();
    assert_eq!(passing.len(), UNQUEUED_BYTES_MAX / SMALL_BYTES_MAX);
    drop(passing);
    assert!(queues.bypass(1).is_some() && queues.bypass(SMALL_BYTES_MAX + 1).is_none());
}
