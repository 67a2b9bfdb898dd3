//! Where promotions have cut the cluster's history. Beyond a cut, one log index stands for different entries at the two sites.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Error, View, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::raft::roster::epoch::Epochs;

/// The record's key. Like all records of the kind `RestoreMarker`, it is not sealed, is in no backup, and
/// survives restores.
const KEY: &[u8] = &[Kind::RestoreMarker as u8, b'c'];
/// The most cuts that are kept. Backups from before the oldest known cut count as outside this history.
const CUTS_MAX: usize = 1_000;
/// The low bits of a public index, which hold the log index. The bits above them hold the epoch.
const INDEX_BITS: u32 = 40;

#[derive(Clone, Copy, Serialize, Deserialize)]
struct Cut {
    from_epoch: u64,
    to_epoch: u64,
    /// The last entry of `from_epoch` that this history has.
    index: u64,
}

/// The cuts of all settled promotions, the oldest first. A promotion is *settled* once the transaction that
/// records its cut and holds due work is committed (`recovery/promoted.rs`).
#[derive(Default)]
pub struct Cuts {
    cuts: Vec<Cut>,
    revision: u64,
}

impl Cuts {
    pub fn load(view: &dyn View) -> Result<Self, Error> {
        let Some(record) = view.get(KEY)? else { return Ok(Self::default()) };
        let cuts = serde_json::from_slice(&record.sealed).map_err(|_| stored::unknown())?;
        Ok(Self { cuts, revision: record.revision })
    }

    /// Returns the epoch that the newest settled promotion has begun, or 0 if there is none.
    pub fn epoch(&self) -> u64 {
        self.cuts.last().map_or(0, |cut| cut.to_epoch)
    }

    /// Records in `txn` that `epoch` continues the present epoch after its entry `index`.
    pub fn add(&mut self, txn: &mut Txn, epoch: u64, index: u64) {
        self.cuts.push(Cut { from_epoch: self.epoch(), to_epoch: epoch, index });
        self.cuts.drain(..self.cuts.len().saturating_sub(CUTS_MAX));
        txn.require(KEY, self.revision);
        txn.put(KEY, serde_json::to_vec(&self.cuts).expect("numbers always become JSON"));
    }

    /// Whether the entry `index` of an epoch is outside this history.
    pub fn exclude(&self, epoch: u64, index: u64) -> bool {
        epoch != self.epoch() && !self.cuts.iter().any(|cut| cut.from_epoch == epoch && index <= cut.index)
    }
}

/// Combines an epoch and a log index into the index that clients see, which keeps rising across a promotion.
pub fn public_index(epoch: u64, index: u64) -> u64 {
    (epoch << INDEX_BITS) | index
}

/// Splits a [`public_index`] into its epoch and its log index.
pub fn split_index(public: u64) -> (u64, u64) {
    (public >> INDEX_BITS, public & ((1 << INDEX_BITS) - 1))
}

impl Cluster {
    pub fn epochs(&self) -> &Epochs {
        &self.raft.roster().epochs
    }

    /// Returns the number of the current epoch, which is 0 until a promotion or a recovery begins another.
    pub fn epoch_number(&self) -> u64 {
        self.epochs().current().number
    }

    /// Whether `view` has the transaction that settles the newest promotion, and with it puts due work on hold.
    /// No due work may begin before that. Also true in epoch 0.
    pub fn is_settled(&self, view: &dyn View) -> Result<bool, Error> {
        let epoch = self.epoch_number();
        Ok(epoch == 0 || Cuts::load(view)?.epoch() >= epoch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_superseded_site_wrote_beyond_its_cut_is_outside_the_history() {
        let mut cuts = Cuts::default();
        assert!(!cuts.exclude(0, 900) && cuts.exclude(1, 5));
        cuts.add(&mut Txn::default(), 2, 100);
        cuts.add(&mut Txn::default(), 3, 500);
        let excluded = [(0, 100), (0, 101), (1, 50), (2, 500), (2, 501), (3, 900)]
            .map(|(epoch, index)| cuts.exclude(epoch, index));
        assert_eq!(excluded, [false, true, true, false, true, false]);
    }

    #[test]
    fn public_indices_rise_across_a_promotion() {
        assert_eq!(public_index(0, 900), 900);
        assert!(public_index(1, 101) > public_index(0, 900));
        assert_eq!(split_index(public_index(3, 101)), (3, 101));
    }
}
