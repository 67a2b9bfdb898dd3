//! After healing, every node serves everything: each key and each folder, at each node.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use conclave_faults::Checker;
use conclave_oracle::history::{Action, Freshness, Operation, Outcome};

use crate::client::{Client, Shared, folders, keys};
use crate::cluster::Cluster;
use crate::node::name;

/// How long [`observed`] retries until a node has answered all reads.
const ALL_MAX: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(200);

/// Sends a read for everything that may still be read, and records the answers in the history.
/// Returns a violation for each node that failed to answer.
pub async fn everywhere(cluster: &Cluster, shared: &Arc<Shared>) -> anyhow::Result<Vec<String>> {
    let each = (0..cluster.nodes()).map(|node| async move {
        let mut client = Client::observer(node, shared.clone())?;
        // Only the time of failed requests counts, because after hours there is much to read.
        let mut lost = Duration::ZERO;
        for action in everything(epochs(shared)) {
            let began = Instant::now();
            let lost_before = lost;
            while !matches!(client.ask(node, &action).await?, Outcome::Ok(_)) {
                lost = lost_before + began.elapsed();
                if lost > cluster.heal_max() {
                    return Ok(Some(format!(
                        "{}: {} does not serve everything after healing",
                        Checker::AllServed,
                        name(node)
                    )));
                }
                tokio::time::sleep(PAUSE).await;
            }
        }
        anyhow::Ok(None)
    });
    Ok(futures::future::try_join_all(each).await?.into_iter().flatten().collect())
}

/// Returns a node's answers for these epochs without recording them, or `None` if it does not answer in time.
/// Each answer has a client number of its own.
pub async fn observed(
    node: usize,
    shared: &Arc<Shared>,
    epochs: RangeInclusive<u64>,
) -> anyhow::Result<Option<Vec<Operation>>> {
    let began = Instant::now();
    let mut seen = Vec::new();
    for action in everything(epochs) {
        let client = Client::observer(node, shared.clone())?;
        loop {
            let operation = client.look(node, &action).await?;
            if matches!(operation.outcome, Outcome::Ok(_)) {
                seen.push(operation);
                break;
            }
            if began.elapsed() > ALL_MAX {
                return Ok(None);
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
    Ok(Some(seen))
}

/// Returns the numbers of the sets of keys that may still be read.
fn epochs(shared: &Shared) -> RangeInclusive<u64> {
    shared.oldest_epoch.load(Ordering::Relaxed)..=shared.epoch.load(Ordering::Relaxed)
}

/// Returns a read of each key and a list of each folder of these epochs.
fn everything(epochs: RangeInclusive<u64>) -> Vec<Action> {
    let reads = keys(epochs.clone()).map(|key| Action::Read { key, freshness: Freshness::Linearizable });
    reads.chain(folders(epochs).map(|folder| Action::List { folder })).collect()
}
