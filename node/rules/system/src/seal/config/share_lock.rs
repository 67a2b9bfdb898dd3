//! Lets a node that has no data yet prove that it was given a quorum of the current key shares.
//!
//! A member hands out the root key wrapped by the shares, but never the hashes of the shares. The proof's key is
//! derived from both the root key and the hashes of the submitted shares. So a stolen disk of a member is not
//! enough for a proof, since it has the hashes but no usable root key. Shares from before a rekey are not enough
//! either, since they give the root key but not the current hashes.

use conclave_kernel::Error;
use conclave_kernel::crypto::{ClusterId, KEY_BYTES, RootKey, derive_key};
use conclave_proto::secret::Secret;
use rand::CryptoRng;
use serde::{Deserialize, Serialize};

use super::super::shamir::{self, Share};
use super::{SealConfig, ShareSlot, share_context, unwrap_root_key};

/// The wrapped root key that a quorum of key shares opens. Holds no secret, and may come from an untrusted
/// peer.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareLock {
    #[serde(with = "hex")]
    cluster_id: ClusterId,
    /// The share slot, without the hashes of the shares.
    slot: ShareSlot,
}

impl SealConfig {
    pub fn share_lock(&self) -> Option<ShareLock> {
        let slot = ShareSlot {
            share_hashes: Vec::new(),
            wrapped_public_key: Vec::new(),
            is_unverified: false,
            ..self.shares.clone()?
        };
        Some(ShareLock { cluster_id: self.cluster_id, slot })
    }

    /// Returns the proof key that a node derives from the shares with these `numbers`. Returns `None` unless
    /// the numbers are exactly a quorum, in ascending order.
    pub fn proof_key(&self, root_key: &RootKey, numbers: &[u8]) -> Option<Secret<[u8; KEY_BYTES]>> {
        let slot = self.shares.as_ref()?;
        if numbers.len() != usize::from(slot.threshold) || !numbers.is_sorted_by(|one, next| one < next) {
            return None;
        }
        let hash = |number: &u8| slot.share_hashes.get(usize::from(*number).checked_sub(1)?).cloned();
        Some(proof_key(root_key, &numbers.iter().map(hash).collect::<Option<String>>()?))
    }
}

fn proof_key(root_key: &RootKey, hashes: &str) -> Secret<[u8; KEY_BYTES]> {
    Secret::new(*derive_key(root_key.expose(), "formation-by-shares", hashes.as_bytes()))
}

/// The shares that were given for a lock so far.
pub struct Opening {
    lock: ShareLock,
    shares: Vec<Share>,
}

/// The keys that a quorum of shares yields.
pub struct Opened {
    pub cluster_id: ClusterId,
    pub root_key: RootKey,
    /// The numbers of the submitted shares, in ascending order.
    pub numbers: Vec<u8>,
    pub proof_key: Secret<[u8; KEY_BYTES]>,
}

impl Opening {
    pub fn new(lock: ShareLock) -> Self {
        // Allocate all at once: a vector that grows leaves copies of its shares in freed memory.
        Self { shares: Vec::with_capacity(usize::from(lock.slot.threshold)), lock }
    }

    pub fn lock(&self) -> &ShareLock {
        &self.lock
    }

    /// Returns the number of shares, the threshold, and the number of shares submitted so far.
    pub fn counts(&self) -> (u8, u8, usize) {
        (self.lock.slot.shares, self.lock.slot.threshold, self.shares.len())
    }

    pub fn reset(&mut self) {
        self.shares.clear();
    }

    /// Takes one share, and opens the lock once there is a quorum. All shares are then forgotten, even if
    /// they turn out to be wrong.
    pub fn submit(&mut self, text: &str, rng: &mut dyn CryptoRng) -> Result<Option<Opened>, Error> {
        let ShareLock { cluster_id, slot } = &self.lock;
        let share = Share::parse(text)?;
        if *share.set_id() != slot.set_id {
            return Err(Error::invalid(format!(
                "key share {} is not of the cluster that this node joins, or the key shares were replaced since",
                share.number()
            )));
        }

        if self.shares.iter().all(|given| given.number() != share.number()) {
            self.shares.push(share);
        }
        if self.shares.len() < usize::from(slot.threshold) {
            return Ok(None);
        }

        let mut shares = std::mem::replace(&mut self.shares, Vec::with_capacity(usize::from(slot.threshold)));
        shares.sort_unstable_by_key(Share::number);
        let key = shamir::combine(&shares, slot.threshold, rng)?;
        let root_key =
            unwrap_root_key(key.expose(), &share_context(cluster_id, slot), &slot.wrapped_root_key)
                .ok_or_else(|| {
                    Error::invalid("the key shares do not open the cluster that this node joins: begin again")
                })?;

        let hashes: String = shares.iter().map(|share| hex::encode(share.hash())).collect();
        let numbers = shares.iter().map(Share::number).collect();
        let proof_key = proof_key(&root_key, &hashes);
        Ok(Some(Opened { cluster_id: *cluster_id, root_key, numbers, proof_key }))
    }
}

#[cfg(test)]
mod tests {
    use conclave_kernel::crypto::testing::seeded;

    use super::*;

    fn open(config: &SealConfig, shares: &[&Share]) -> Result<Option<Opened>, Error> {
        let mut opening = Opening::new(config.share_lock().unwrap());
        shares.iter().try_fold(None, |_, share| opening.submit(share.to_hex().expose(), &mut seeded(1)))
    }

    #[test]
    fn only_a_quorum_of_the_current_shares_gives_the_members_key() {
        let rng = &mut seeded(7);
        let root_key = RootKey::generate(rng);
        let mut config = SealConfig::new([1; 16], &root_key, 0);
        let old = config.set_shares(&root_key, 3, 2, 0, rng).unwrap();
        let sent = serde_json::to_string(&config.share_lock()).unwrap();
        assert!(old.iter().all(|share| !sent.contains(&hex::encode(share.hash()))));
        assert!(open(&config, &[&old[0], &old[0]]).unwrap().is_none());
        let opened = open(&config, &[&old[2], &old[0]]).unwrap().unwrap();
        let agrees = |config: &SealConfig| {
            config.proof_key(&root_key, &opened.numbers).unwrap().matches(opened.proof_key.expose())
        };
        assert!(config.is_root_key(&opened.root_key) && agrees(&config));
        for numbers in [&[][..], &[1], &[1, 1], &[0, 1], &[1, 4]] {
            assert!(config.proof_key(&root_key, numbers).is_none(), "{numbers:?}");
        }
        config.set_shares(&root_key, 3, 2, 0, rng).unwrap();
        assert!(!agrees(&config) && open(&config, &[&old[0]]).is_err());
    }
}
