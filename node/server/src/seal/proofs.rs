//! Whether each automatic seal of the cluster worked at this node when it was tried last.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use conclave_system::seal::Slot;
use parking_lot::Mutex;

use crate::seal::auto::SealError;

/// The name of the configured seal that opened a slot, or why none did.
pub type Proof = Result<String, SealError>;

#[derive(Default)]
pub struct Proofs {
    /// The proofs by slot name. `None` if the slot was not tried yet or is gone. Names are never removed, so
    /// that the gauge of a slot that is gone is set to NaN.
    by_slot: Mutex<BTreeMap<String, Option<Proof>>>,
    round: AtomicU64,
}

impl Proofs {
    /// Records the proof of a slot, and returns whether it differs from the previous one.
    pub fn note(&self, slot: &str, proof: Proof) -> bool {
        let proof = Some(proof);
        self.by_slot.lock().insert(slot.to_owned(), proof.clone()) != Some(proof)
    }

    /// Forgets the proofs of all slots other than `slots`.
    pub fn keep(&self, slots: &[Slot]) {
        for (name, proof) in self.by_slot.lock().iter_mut() {
            if slots.iter().all(|slot| slot.name != *name) {
                *proof = None;
            }
        }
    }

    pub fn get(&self, slot: &str) -> Option<Proof> {
        self.by_slot.lock().get(slot).cloned().flatten()
    }

    pub fn all(&self) -> BTreeMap<String, Option<Proof>> {
        self.by_slot.lock().clone()
    }

    /// Whether the configured seal of this name opens the cluster.
    pub fn opens(&self, seal: &str) -> bool {
        self.by_slot.lock().values().flatten().flatten().any(|opener| opener == seal)
    }

    /// Tells the background task to try all seals at once.
    pub fn begin_round(&self) {
        self.round.fetch_add(1, Ordering::Relaxed);
    }

    pub fn round(&self) -> u64 {
        self.round.load(Ordering::Relaxed)
    }
}
