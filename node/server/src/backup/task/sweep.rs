//! Deletes the records in the spare slot ([`crate::backup::slot`]): the state from before a restore once it is no longer kept,
//! or what an abandoned restore has left.

use std::collections::VecDeque;
use std::time::Duration;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::restore::kept_state_key;
use conclave_kernel::{Error, View, format};
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use conclave_system::restore::{Lineage, Merger, Mode};
use tokio::time::Instant;

use super::Cluster;
use crate::backup::slot::{self, RestoreMarker};
use crate::failure::Failure;
use crate::registry::{METHODS, RECORD_TYPES};

/// Records that one transaction deletes.
const PIECE_DELETES: usize = 1000;
/// The most deleting transactions in one round, so that clients' requests are not crowded out.
const PIECES_PER_ROUND_MAX: usize = 4;
/// How long to wait before an empty slot is checked again. A restore may begin and fail unnoticed between two
/// rounds.
const EMPTY_PAUSE: Duration = Duration::from_secs(600);

#[derive(Default)]
pub struct Sweep {
    /// The revision of the restore marker that the other fields refer to.
    marker: u64,
    /// The key at which deletion continues.
    from: Vec<u8>,
    found_empty: Option<Instant>,
}

impl Sweep {
    /// Deletes some records, if any are left.
    pub async fn round(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let outcome = self.try_round(cluster).await;
        if outcome.is_err() {
            // The cursor has moved past records that were not deleted.
            self.from.clear();
        }
        outcome
    }

    async fn try_round(&mut self, cluster: &Cluster) -> Result<(), Failure> {
        let marker = cluster.marker()?;
        if self.marker != marker.revision {
            match merge_after_earlier_release(cluster).await {
                Err(Failure::Sealed) => return Ok(()),
                merged => merged?,
            }
            *self = Self { marker: marker.revision, ..Self::default() };
        }

        record_recoveries(cluster, &marker).await?;
        for _ in 0..PIECES_PER_ROUND_MAX {
            let Some(piece) = self.next(cluster, &marker)? else { break };
            if let Outcome::Conflict { .. } = cluster.propose_stored(piece).await? {
                self.from.clear();
                break;
            }
        }
        Ok(())
    }

    /// Plans the next transaction of deletions. Returns `None` if the spare slot is empty or still needed.
    fn next(&mut self, cluster: &Cluster, marker: &RestoreMarker) -> Result<Option<Txn>, Error> {
        let guards = [slot::note_key(), kept_state_key()];
        for key in &guards {
            if !marker.is_whole() || cluster.optimistic_now(|view, _| view.stamp(key))?.is_some() {
                // A restore is filling the spare slot, or may be undone with it.
                (self.from, self.found_empty) = (Vec::new(), None);
                return Ok(None);
            }
        }
        if self.found_empty.is_some_and(|at| at.elapsed() < EMPTY_PAUSE) {
            return Ok(None);
        }

        let (spare, nothing) = (marker.slot.other(), &mut VecDeque::new());
        let mut txn = cluster
            .view_of(spare, |view| slot::overwrite(spare, view, &mut self.from, nothing, PIECE_DELETES))?;
        if txn.is_empty() {
            (self.from, self.found_empty) = (Vec::new(), Some(Instant::now()));
            return Ok(None);
        }

        txn.require(plain_key(Kind::RestoreMarker), marker.revision);
        guards.into_iter().for_each(|key| txn.require(key, 0));
        Ok(Some(txn))
    }
}

/// Copies this node's recoveries into the replicated lineage. Only the recovered node's data directory knows
/// of a recovery, but any node may be asked to restore a backup that is newer than the recovered state.
async fn record_recoveries(cluster: &Cluster, marker: &RestoreMarker) -> Result<(), Failure> {
    if cluster.recoveries.is_empty() || !marker.is_whole() {
        return Ok(());
    }

    let (lineage, format) = cluster.optimistic_now(|view, _| (Lineage::load(view), view.format()));
    let (mut lineage, mut txn) = (lineage?, Txn::default());
    if format >= format::HISTORY
        && !cluster.recoveries.iter().all(|recovery| lineage.recoveries.contains(recovery))
    {
        lineage.recoveries.extend(&cluster.recoveries);
        lineage.put(&mut txn);
        cluster.propose_stored(marker.map_txn(txn)).await?;
    }
    Ok(())
}

/// Carries leases, rotated passwords and revoked certificates over from the state that a restore replaced, if
/// a node of an earlier release made that restore. Such a node switches slots without a merge, and leaves
/// this work to the leader, which during an upgrade may be this node.
///
/// # Errors
/// The node is sealed, the cluster has no leader, or a record has changed meanwhile: call it again.
pub async fn merge_after_earlier_release(cluster: &Cluster) -> Result<(), Failure> {
    let marker = cluster.marker()?;
    let spare = marker.slot.other();
    let stamp = |slot, kind| cluster.view_of(slot, |view| view.stamp(&plain_key(kind)));
    // Deletion goes in key order, so the old state is whole while it has its mount table.
    let is_whole = stamp(spare, Kind::Mounts)?.is_some_and(|stamp| stamp.revision <= marker.revision);
    let is_merged = stamp(spare, Kind::Lineage)?.or(stamp(marker.slot, Kind::Lineage)?).is_some();
    if is_merged || !is_whole || !marker.is_whole() {
        return Ok(());
    }

    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
    let mode = Mode { is_known: !marker.is_foreign(), served_since: marker.revision, ..Mode::default() };
    let mut merger = cluster.plan(&unsealed, |ctx| Merger::new(ctx, RECORD_TYPES, METHODS, mode, None))?;
    while !merger.is_done() {
        let plan = |earlier: &dyn View| {
            cluster.plan(&unsealed, |ctx| {
                let mut txn = merger.next_batch(ctx, earlier)?;
                for write in txn.writes.clone() {
                    let revision = ctx.view.stamp(&write.key)?.map_or(0, |stamp| stamp.revision);
                    txn.require(write.key, revision);
                }
                Ok::<_, Error>(txn)
            })
        };
        let txn = match run_blocking(|| cluster.view_of(spare, plan)) {
            Err(Error::Corrupt(_)) => {
                tracing::warn!(
                    "the state before the restore does not open with today's keys: nothing is carried over"
                );
                return Ok(());
            }
            planned => planned?,
        };

        if !txn.is_empty()
            && matches!(cluster.propose_stored(marker.map_txn(txn)).await?, Outcome::Conflict { .. })
        {
            let message = "the previous restore is still being completed: try again in a moment";
            return Err(Failure::Overloaded(message.to_owned()));
        }
    }
    Ok(())
}
