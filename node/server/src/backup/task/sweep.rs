//! Deletes the records in the spare slot ([`crate::backup::slot`]): the state from before a restore once it is in a backup,
//! or what an abandoned restore has left.

use std::collections::VecDeque;
use std::time::Duration;

use conclave_kernel::Error;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::restore::unsaved_state_key;
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_system::restore::Lineage;
use tokio::time::Instant;

use crate::backup::routes::merge_after_earlier_release;
use crate::backup::slot::{self, RestoreMarker};
use crate::cluster::Cluster;
use crate::failure::Failure;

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
            let Some(piece) = self.next_piece(cluster, &marker)? else { break };
            if let Outcome::Conflict { .. } = cluster.propose_stored(piece).await? {
                self.from.clear();
                break;
            }
        }
        Ok(())
    }

    /// Plans the next transaction of deletions. Returns `None` if the spare slot is empty or still needed.
    fn next_piece(&mut self, cluster: &Cluster, marker: &RestoreMarker) -> Result<Option<Txn>, Error> {
        let guards = [slot::note_key(), unsaved_state_key()];
        for key in &guards {
            if !marker.is_whole() || cluster.optimistic_now(|view, _| view.stamp(key))?.is_some() {
                // The spare slot is still needed: a restore is filling it, or no node has saved its state yet.
                self.from.clear();
                self.found_empty = None;
                return Ok(None);
            }
        }
        if self.found_empty.is_some_and(|at| at.elapsed() < EMPTY_PAUSE) {
            return Ok(None);
        }

        // Overwriting the slot with no records deletes all that it has.
        let spare = marker.slot.other();
        let nothing = &mut VecDeque::new();
        let mut txn = cluster
            .view_slot(spare, |view| slot::overwrite(spare, view, &mut self.from, nothing, PIECE_DELETES))?;
        if txn.is_empty() {
            self.from.clear();
            self.found_empty = Some(Instant::now());
            return Ok(None);
        }

        txn.require(plain_key(Kind::RestoreMarker), marker.revision);
        for key in guards {
            txn.require(key, 0);
        }
        Ok(Some(txn))
    }
}

/// Copies this node's recoveries into the replicated lineage. Only the recovered node's data directory knows
/// of a recovery, but any node may be asked to restore a backup that is newer than the recovered state.
async fn record_recoveries(cluster: &Cluster, marker: &RestoreMarker) -> Result<(), Failure> {
    if cluster.recoveries.is_empty() || !marker.is_whole() {
        return Ok(());
    }

    let mut lineage = cluster.optimistic_now(|view, _| Lineage::load(view))?;
    let are_all_recorded = cluster.recoveries.iter().all(|recovery| lineage.recoveries.contains(recovery));
    if !are_all_recorded {
        lineage.recoveries.extend(&cluster.recoveries);
        let mut txn = Txn::default();
        lineage.put(&mut txn);
        cluster.propose_stored(marker.map_txn(txn)).await?;
    }
    Ok(())
}
