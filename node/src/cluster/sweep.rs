//! Deletes the records in the spare slot ([`crate::backup::slot`]): those from before a restore, or those
//! that an abandoned one has left. First it carries over the records of users and passwords that other
//! systems still have.

use std::ops::ControlFlow;

use conclave_core::carry_over::{self, Progress};
use conclave_kernel::Error;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::restore::PreRestoreState;
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;

use super::Cluster;
use crate::backup::slot::{self, RestoreMarker};
use crate::failure::Failure;
use crate::metrics;
use crate::registry::ENGINES;
use crate::seal::Unsealed;

/// Records that one transaction deletes.
const PIECE_DELETES: usize = 1000;
/// Pieces of one round: clients' requests go on beside it.
const PIECES_PER_ROUND_MAX: usize = 4;
/// Batches of the carry-over in one round. Mounts that wait for it answer nobody, so it goes faster than deleting.
const BATCHES_PER_ROUND_MAX: usize = 64;
/// How often a restore replans a piece that conflicts with the leader's own sweep.
const CONFLICTS_MAX: usize = 100;

#[derive(Default)]
pub struct Sweep {
    /// The revision of the restore marker that the other fields refer to.
    marker: u64,
    /// How far the state has taken over what it needs from the other slot.
    carried: Progress,
    /// The revision of the mount table at which no mount waited for the carry-over any more.
    released: u64,
    /// How far the records there are deleted.
    from: Vec<u8>,
    is_empty: bool,
}

/// Has the state take over all that it needs from the slot that is not in use, now: another restore is about to clear that.
///
/// # Errors
/// The cluster is sealed, has no leader, or kept changing.
pub async fn finish_carry_over(cluster: &Cluster) -> Result<(), Failure> {
    let (mut sweep, mut conflicts) = (Sweep::default(), 0);
    while conflicts < CONFLICTS_MAX {
        let marker = cluster.marker()?;
        if !sweep.must_carry_over(&marker) {
            return Ok(());
        }
        let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
        let before = sweep.carried.clone();
        let Some(piece) = run_blocking(|| sweep.carry_over(cluster, &unsealed, &marker))? else { continue };
        if let Outcome::Conflict { .. } = cluster.propose_stored(piece).await? {
            (sweep.carried, conflicts) = (before, conflicts + 1);
        }
    }
    Err(Failure::Overloaded(
        "the previous restore is still being completed: try again in a moment".to_owned(),
    ))
}

impl Sweep {
    /// Carries over some records, or else deletes some, if any are left.
    pub async fn round(&mut self, cluster: &Cluster) {
        match self.try_round(cluster).await {
            Ok(ControlFlow::Continue(())) => return,
            Ok(ControlFlow::Break(())) => {}
            Err(error) => {
                metrics::background_failure("clearing what a restore replaced", "error");
                tracing::debug!(%error, "what a restore replaced is not cleared yet");
            }
        }
        // The cursor has moved past records that were not written, so start over.
        *self = Self::default();
    }

    /// `Break`: a piece was in conflict.
    async fn try_round(&mut self, cluster: &Cluster) -> Result<ControlFlow<()>, Failure> {
        let (mut batches, mut pieces) = (0, 0);
        while batches < BATCHES_PER_ROUND_MAX && pieces < PIECES_PER_ROUND_MAX {
            let marker = cluster.marker()?;
            let piece = if self.must_carry_over(&marker) {
                let Some(unsealed) = cluster.seal.unsealed() else { break };
                batches += 1;
                let batch = run_blocking(|| self.carry_over(cluster, &unsealed, &marker))?;
                let Some(batch) = batch else { continue };
                batch
            } else {
                pieces += 1;
                let Some(piece) = self.next(cluster, &marker)? else { break };
                piece
            };
            if let Outcome::Conflict { .. } = cluster.propose_stored(piece).await? {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// The next piece after the carry-over.
    fn next(&mut self, cluster: &Cluster, marker: &RestoreMarker) -> Result<Option<Txn>, Error> {
        if let Some(piece) = self.release_waiting(cluster, marker)? {
            return Ok(Some(piece));
        }
        let is_noted = cluster.optimistic_now(|view, _| view.stamp(&slot::note_key()))?.is_some();
        if is_noted || !marker.is_whole() {
            // A restore is filling the spare slot, or may have to be undone with it.
            (self.from, self.is_empty) = (Vec::new(), false);
            return Ok(None);
        }
        if self.is_empty {
            return Ok(None);
        }
        let spare = marker.slot.other();
        let mut txn =
            cluster.view_of(spare, |view| slot::deletes(spare, view, &mut self.from, PIECE_DELETES))?;
        if txn.is_empty() {
            self.is_empty = true;
            return Ok(None);
        }
        txn.require(plain_key(Kind::RestoreMarker), marker.revision);
        txn.require(slot::note_key(), 0);
        Ok(Some(txn))
    }

    /// To be called once nothing is left to carry over.
    fn release_waiting(&mut self, cluster: &Cluster, marker: &RestoreMarker) -> Result<Option<Txn>, Error> {
        let is_restored = marker.revision != 0 && marker.is_whole();
        let Some(unsealed) = cluster.seal.unsealed().filter(|_| is_restored) else { return Ok(None) };
        let (revision, txn) = cluster.plan(&unsealed, |ctx| {
            let revision = ctx.view.stamp(&plain_key(Kind::Mounts))?.map_or(0, |stamp| stamp.revision);
            let txn =
                if revision == self.released { Txn::default() } else { carry_over::release_waiting(ctx)? };
            Ok::<_, Error>((revision, txn))
        })?;
        if txn.is_empty() {
            self.released = revision;
        }
        Ok((!txn.is_empty()).then(|| marker.map_txn(txn)))
    }

    /// Whether anything may be left to carry over. The progress is reset after each restore.
    fn must_carry_over(&mut self, marker: &RestoreMarker) -> bool {
        if self.marker != marker.revision {
            *self = Self { marker: marker.revision, ..Self::default() };
        }
        marker.revision != 0 && marker.is_whole() && self.carried != Progress::Done
    }

    /// The next piece of what the state takes over; `None`: this one has nothing.
    fn carry_over(
        &mut self,
        cluster: &Cluster,
        unsealed: &Unsealed,
        marker: &RestoreMarker,
    ) -> Result<Option<Txn>, Error> {
        let planned = cluster.view_of(marker.slot.other(), |view| {
            let earlier =
                PreRestoreState { view, restored_at: marker.revision, is_foreign: marker.is_foreign() };
            cluster.plan(unsealed, |ctx| carry_over::next_batch(ctx, ENGINES, earlier, &self.carried))
        });
        let (txn, progress) = match planned {
            // The earlier records are encrypted with the keys that the restore replaced.
            Err(Error::Corrupt(_)) => {
                tracing::warn!(
                    "the state before the restore does not open with today's keys: if it had users of \
                     databases, they are not known any more"
                );
                (Txn::default(), Progress::Done)
            }
            planned => planned?,
        };
        self.carried = progress;
        Ok((!txn.is_empty()).then(|| marker.map_txn(txn)))
    }
}
