//! Works off what falls due, at the leader: above all leases of secrets, which are revoked in the systems that they are for.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use conclave_core::Error;
use conclave_core::crypto::{Kind, plain_key};
use conclave_core::due::{self, ANSWER_MS_MAX, Ask, Entry, Item, Step};
use conclave_core::external_change::{CHANGE_MS_MAX, ExternalChange};
use conclave_core::plan::Context;
use conclave_drivers::ExternalExecutor;
use conclave_drivers::external_client::ExternalClient;
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::bulk_revocation::{BulkRevocation, Revoked};
use super::due_queue::DueQueue;
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::metrics;

/// Pause between looks at the index.
const PAUSE: Duration = Duration::from_millis(200);
/// Pause before an item is decided about again that cannot be read.
const FAILURE_PAUSE: Duration = Duration::from_secs(10);
/// Items that are worked off at a time. Each system bounds its connections by itself.
const AT_ONCE_MAX: usize = 64;
/// The name of this work in logs and metrics.
const WHAT: &str = "what falls due";

pub async fn run(cluster: Arc<Cluster>, executor: Arc<dyn ExternalExecutor>) {
    let mut working = JoinSet::new();
    // Requests have their own tasks and their own client, so that a server that hangs delays no lease and no
    // login.
    let (mut asking, client) = (JoinSet::new(), Arc::new(ExternalClient::default()));
    let mut items = BTreeSet::new();
    let mut bulk = BulkRevocation::default();
    let mut queue = DueQueue::default();
    let mut has_led = false;
    loop {
        tokio::select! {
            Some(done) = working.join_next() => {
                if let Ok((item, next)) = done {
                    items.remove(&item);
                    if let Some(next) = next {
                        asking.spawn(ask(Arc::clone(&cluster), Arc::clone(&client), next));
                    }
                }
                // Refill in batches, instead of reading the index after each item.
                if working.len() > AT_ONCE_MAX / 2 {
                    continue;
                }
            }
            Some(_) = asking.join_next() => {}
            () = tokio::time::sleep(PAUSE) => {}
        }
        let leads = cluster.leader() == Some(cluster.node_id) && !cluster.fence.is_fenced();
        if !leads {
            if has_led {
                // The next leader needs the connections, of which a server has only so many.
                executor.release(true);
                bulk.forget();
            }
            has_led = false;
            continue;
        }
        has_led = true;
        executor.release(false);
        match next(&cluster, &mut queue, &items, AT_ONCE_MAX - working.len()) {
            Ok(entries) if entries.is_empty() && working.is_empty() => bulk.forget(),
            Ok(entries) => {
                bulk.run_before(&entries, &cluster, &executor).await;
                for entry in entries {
                    items.insert(entry.item.clone());
                    working.spawn(process(
                        Arc::clone(&cluster),
                        Arc::clone(&executor),
                        entry,
                        bulk.revoked(),
                    ));
                }
            }
            Err(error) => {
                tracing::error!(%error, "what falls due cannot be read");
                metrics::background_failure(WHAT, "error");
            }
        }
    }
}

/// The next entries that are due, but for the items that are being worked off.
fn next(
    cluster: &Cluster,
    queue: &mut DueQueue,
    items: &BTreeSet<Item>,
    count: usize,
) -> Result<Vec<Entry>, Error> {
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(Vec::new()) };
    cluster.plan(&unsealed, |ctx| {
        if !RestoreMarker::load(ctx.view)?.is_whole() {
            return Ok(Vec::new());
        }
        queue.next(ctx, items, count)
    })
}

/// Decides about an item and does what that asks for, until it is settled or fails: then it is still due, and comes again. A request
/// to another server is handed back: the item is not due while that is under way.
async fn process(
    cluster: Arc<Cluster>,
    executor: Arc<dyn ExternalExecutor>,
    entry: Entry,
    revoked: Revoked,
) -> (Item, Option<Box<Ask>>) {
    let mut changed = None;
    loop {
        // A rotation may need a new RSA key, and an owner has many leases: that takes a while.
        let is_long = !matches!(entry.item, Item::Lease(_));
        match settle(&cluster, is_long, |ctx| due::decide_knowing(ctx, &entry, changed.as_ref(), &revoked))
            .await
        {
            Next::Nothing => return (entry.item, None),
            Next::Ask(ask) => return (entry.item, Some(ask)),
            Next::Change(change) => {
                let deadline = Instant::now() + Duration::from_millis(CHANGE_MS_MAX);
                changed = Some(conclave_drivers::execute(&*executor, &change, deadline).await);
            }
        }
    }
}

/// Sends a request and decides about its outcome, and the same for each request that comes of it.
async fn ask(cluster: Arc<Cluster>, client: Arc<ExternalClient>, mut ask: Box<Ask>) {
    loop {
        let deadline = Instant::now() + Duration::from_millis(ANSWER_MS_MAX);
        let outcome = client.run(&ask.request, deadline).await;
        let outcome = outcome.unwrap_or_else(|overloaded| Arc::new(Err(overloaded.to_string())));
        match settle(&cluster, false, |ctx| due::answered(ctx, &ask, &outcome)).await {
            Next::Ask(next) => ask = next,
            // Should it ask for a change, it is due, and will ask again.
            Next::Nothing | Next::Change(_) => return,
        }
    }
}

/// What is left to do once a decision is committed.
enum Next {
    Nothing,
    Change(Box<ExternalChange>),
    Ask(Box<Ask>),
}

/// Decides, and commits the decision.
async fn settle(
    cluster: &Cluster,
    is_long: bool,
    decide: impl Fn(&mut Context<'_>) -> Result<Step, Error>,
) -> Next {
    loop {
        let Some(unsealed) = cluster.seal.unsealed() else { return Next::Nothing };
        let plan = || {
            cluster.plan(&unsealed, |ctx| {
                let marker = RestoreMarker::load(ctx.view)?;
                let mut step = decide(ctx)?;
                if let Step::Commit(txn) | Step::Intend(txn, _) | Step::Ask(txn, _) = &mut step {
                    // A restore meanwhile may have brought back what this would delete.
                    txn.require(plain_key(Kind::RestoreMarker), marker.revision);
                }
                Ok::<_, Error>(step)
            })
        };
        let decided = if is_long { run_blocking(plan) } else { plan() };
        let (txn, next) = match decided {
            Ok(Step::Settled) => return Next::Nothing,
            Ok(Step::Change(change)) => return Next::Change(change),
            Ok(Step::Commit(txn)) => (txn, Next::Nothing),
            Ok(Step::Intend(txn, change)) => (txn, Next::Change(change)),
            Ok(Step::Ask(txn, ask)) => (txn, Next::Ask(ask)),
            Err(error) => {
                tracing::error!(%error, "something that is due cannot be settled");
                metrics::background_failure(WHAT, "error");
                tokio::time::sleep(FAILURE_PAUSE).await;
                return Next::Nothing;
            }
        };
        match cluster.propose(txn).await {
            Ok(Outcome::Applied { .. }) => return next,
            Ok(Outcome::Conflict { .. }) => metrics::background_failure(WHAT, "conflict"),
            Err(error) => {
                tracing::debug!(%error, "something that is due was not settled yet");
                tokio::time::sleep(PAUSE).await;
                return Next::Nothing;
            }
        }
    }
}
