//! The seal configuration: how the root key is wrapped. A sealed node reads it to know which keys it needs.
//!
//! The configuration is stored unencrypted in the replicated state, so it holds no secret: only wrapped keys,
//! and hashes and commitments that reveal nothing about their inputs. Its format is versioned JSON, so that
//! it can be read in an emergency.

pub mod share_lock;

use std::fmt;

use conclave_kernel::Error;
use conclave_kernel::crypto::{ClusterId, KEY_BYTES, Kind, Recipient, RootKey, plain_key, random_key};
use conclave_proto::log::Txn;
use conclave_proto::secret::Secret;
use rand::CryptoRng;
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq;

use super::shamir::{self, SetId, Share};
use super::slot::{NewSlot, SLOTS_MAX, STATIC, Slot};
use super::wrap::{
    PUBLIC_WRAPPED_BYTES, WRAP_FORMAT, WRAPPED_BYTES, public_key, unwrap_key, unwrap_root_key, wrap_key,
    wrap_to,
};

/// Longest name of a static key, in bytes.
pub const KEY_ID_BYTES_MAX: usize = 128;

const VERSION: u32 = 1;
const WRAP_DOMAIN: &[u8] = b"conclave/root-key/";

/// A key that the operator configures on every node, for automatic unsealing.
#[derive(Clone)]
pub struct StaticKey {
    id: String,
    key: Secret<[u8; KEY_BYTES]>,
}

impl StaticKey {
    /// # Errors
    /// [`Error::Invalid`]: the name is empty, longer than [`KEY_ID_BYTES_MAX`] or not printable ASCII, or the
    /// key is not 32 bytes long or is all zero.
    pub fn new(id: &str, key: &[u8]) -> Result<Self, Error> {
        if id.is_empty() || id.len() > KEY_ID_BYTES_MAX || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
            let message =
                format!("the static key's id must be 1 to {KEY_ID_BYTES_MAX} printable ASCII characters");
            return Err(Error::invalid(message));
        }

        let key = Secret::new(
            <[u8; KEY_BYTES]>::try_from(key)
                .map_err(|_| Error::invalid("the static key must have 32 bytes"))?,
        );
        if key.matches(&[0; KEY_BYTES]) {
            return Err(Error::invalid("the static key is all zero"));
        }
        Ok(Self { id: id.to_owned(), key })
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    pub fn key(&self) -> &Secret<[u8; KEY_BYTES]> {
        &self.key
    }
}

impl From<StaticKey> for NewSlot {
    fn from(static_key: StaticKey) -> Self {
        Self { slot: Slot::direct(&static_key.id, Vec::new()), key: static_key.key }
    }
}

impl fmt::Debug for StaticKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StaticKey({})", self.id)
    }
}

/// The seal of one cluster. Holds no secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SealConfig {
    pub cluster_id: ClusterId,
    /// When the cluster was initialised, Unix milliseconds.
    pub created_ms: u64,
    /// Whether unsealed members send the root key to a member that has restarted sealed.
    pub peer_unseal: bool,
    /// A commitment to the root key, against which a recovered key is verified before it is used.
    root_key_commitment: [u8; 32],
    shares: Option<ShareSlot>,
    static_key: Option<StaticSlot>,
    /// The slots of all automatic seals except that of the key file, which is in `static_key`.
    slots: Vec<Slot>,
}

/// The root key, wrapped by a key that is split into shares.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ShareSlot {
    #[serde(with = "hex")]
    pub(super) set_id: SetId,
    pub(super) shares: u8,
    pub(super) threshold: u8,
    /// Unix milliseconds of the cluster's time.
    created_ms: u64,
    /// The hash of each share in hexadecimal, with share `n` at index `n - 1`. With these, a share of another
    /// cluster is recognised at once.
    share_hashes: Vec<String>,
    #[serde(with = "hex")]
    wrapped_root_key: Vec<u8>,
    /// The shares' public key, to which a new root key is wrapped. It is itself wrapped by the root key, so
    /// that nobody can substitute their own. Empty for shares of earlier releases.
    #[serde(default, with = "hex", skip_serializing_if = "Vec::is_empty")]
    wrapped_public_key: Vec<u8>,
    /// Whether the shares have replaced others without any proof that somebody has received them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_unverified: bool,
}

/// The root key, wrapped by a static key of the operator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct StaticSlot {
    key_id: String,
    #[serde(with = "hex")]
    wrapped_root_key: Vec<u8>,
}

/// The stored form of `SealConfig`. Fields may be added with a default, but a change of meaning needs a new
/// version.
#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    #[serde(with = "hex")]
    cluster_id: ClusterId,
    created_ms: u64,
    #[serde(default = "on", skip_serializing_if = "is_on")]
    peer_unseal: bool,
    #[serde(with = "hex")]
    root_key_commitment: [u8; 32],
    shares: Option<ShareSlot>,
    static_key: Option<StaticSlot>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    slots: Vec<Slot>,
}

fn on() -> bool {
    true
}

fn is_on(value: &bool) -> bool {
    *value
}

impl SealConfig {
    /// Checks that `text` is one of the current key shares, and returns its number. This unseals nothing.
    pub fn check_share(&self, text: &str) -> Result<u8, Error> {
        let slot = self.share_slot().ok_or_else(|| Error::invalid("this cluster has no key shares"))?;
        Ok(slot.recognise(text)?.number())
    }

    /// Creates a seal that nothing opens yet. The caller must add at least one slot before storing it.
    pub(super) fn new(cluster_id: ClusterId, root_key: &RootKey, now_ms: u64) -> Self {
        Self {
            cluster_id,
            created_ms: now_ms,
            peer_unseal: true,
            root_key_commitment: root_key.commitment(&cluster_id),
            shares: None,
            static_key: None,
            slots: Vec::new(),
        }
    }

    /// Returns the seal's type as Vault's API names it: the type of the first automatic seal, or `shamir`.
    pub fn seal_type(&self) -> &str {
        match (&self.static_key, self.slots.first()) {
            (Some(_), _) => STATIC,
            (None, Some(slot)) => &slot.kind,
            (None, None) => "shamir",
        }
    }

    /// Whether the cluster has an automatic seal. Its key shares are then called recovery keys.
    pub fn is_automatic(&self) -> bool {
        self.static_key.is_some() || !self.slots.is_empty()
    }

    /// The slots of all automatic seals.
    pub fn slots(&self) -> Vec<Slot> {
        let direct =
            self.static_key.iter().map(|slot| Slot::direct(&slot.key_id, slot.wrapped_root_key.clone()));
        direct.chain(self.slots.iter().cloned()).collect()
    }

    pub fn slot(&self, name: &str) -> Option<Slot> {
        self.slots().into_iter().find(|slot| slot.name == name)
    }

    /// Unwraps the root key in `slot`, and verifies it against the commitment. Returns `None` if `key` is not
    /// the slot's key.
    pub fn open_slot(&self, slot: &Slot, key: &Secret<[u8; KEY_BYTES]>) -> Option<RootKey> {
        self.unwrap(key.expose(), &slot_context(&self.cluster_id, slot), &slot.wrapped_root_key)
    }

    /// Returns the number of key shares, or 0 if there are none.
    pub fn shares(&self) -> u8 {
        self.shares.as_ref().map_or(0, |slot| slot.shares)
    }

    /// Returns the number of key shares that are needed to unseal, or 0 if there are none.
    pub fn threshold(&self) -> u8 {
        self.shares.as_ref().map_or(0, |slot| slot.threshold)
    }

    /// When the present shares were made, Unix milliseconds of the cluster's time.
    pub fn shares_created_ms(&self) -> Option<u64> {
        self.shares.as_ref().map(|slot| slot.created_ms)
    }

    /// Whether a rekey has made the present shares, and did not ask for a quorum of them in return.
    pub fn has_unverified_shares(&self) -> bool {
        self.shares.as_ref().is_some_and(|slot| slot.is_unverified)
    }

    pub(super) fn mark_shares_unverified(&mut self) {
        if let Some(slot) = &mut self.shares {
            slot.is_unverified = true;
        }
    }

    /// The name of the static key that opens this cluster.
    pub fn static_key_id(&self) -> Option<&str> {
        self.static_key.as_ref().map(|slot| slot.key_id.as_str())
    }

    pub(super) fn share_slot(&self) -> Option<&ShareSlot> {
        self.shares.as_ref()
    }

    /// Whether `root_key` is this cluster's, in constant time.
    pub fn is_root_key(&self, root_key: &RootKey) -> bool {
        root_key.commitment(&self.cluster_id).ct_eq(&self.root_key_commitment).into()
    }

    /// Opens the seal with a static key.
    ///
    /// # Errors
    /// [`Error::Invalid`]: this cluster has no static key, has one of another name, or the key is wrong.
    pub fn unseal_with(&self, static_key: &StaticKey) -> Result<RootKey, Error> {
        let Some(slot) = &self.static_key else {
            return Err(Error::invalid("this cluster is not sealed by a static key"));
        };
        if slot.key_id != static_key.id {
            return Err(Error::invalid(format!(
                "this cluster is sealed by the static key {:?}, and {:?} was given",
                slot.key_id, static_key.id
            )));
        }
        self.open_slot(&Slot::direct(&slot.key_id, slot.wrapped_root_key.clone()), &static_key.key)
            .ok_or_else(|| Error::invalid("the static key is wrong: this cluster is sealed by another one"))
    }

    /// Opens the seal with the key that was combined from the shares. Returns `None` if that key is wrong.
    pub(super) fn unseal_with_share_key(&self, key: &Secret<[u8; KEY_BYTES]>) -> Option<RootKey> {
        let slot = self.shares.as_ref()?;
        self.unwrap(key.expose(), &share_context(&self.cluster_id, slot), &slot.wrapped_root_key)
    }

    fn unwrap(&self, key: &[u8; KEY_BYTES], context: &[u8], wrapped: &[u8]) -> Option<RootKey> {
        let root_key = unwrap_root_key(key, context, wrapped)?;
        self.is_root_key(&root_key).then_some(root_key)
    }

    /// Replaces the shares by a new split of a new key: the old shares open nothing any more.
    pub(super) fn set_shares(
        &mut self,
        root_key: &RootKey,
        shares: u8,
        threshold: u8,
        now_ms: u64,
        rng: &mut dyn CryptoRng,
    ) -> Result<Vec<Share>, Error> {
        let share_key = random_key(rng);
        let dealt = shamir::split(share_key.expose(), shares, threshold, rng)?;
        let mut slot = ShareSlot {
            is_unverified: false,
            set_id: *dealt.first().expect("a split has at least one share").set_id(),
            shares,
            threshold,
            created_ms: now_ms,
            share_hashes: dealt.iter().map(|share| hex::encode(share.hash())).collect(),
            wrapped_root_key: Vec::new(),
            wrapped_public_key: Vec::new(),
        };

        let context = share_context(&self.cluster_id, &slot);
        slot.wrapped_root_key = wrap_key(root_key.expose(), share_key.expose(), &context, rng);
        let public_key = public_key(share_key.expose()).to_bytes();
        slot.wrapped_public_key = wrap_key(&public_key, root_key.expose(), &context, rng);
        self.shares = Some(slot);
        Ok(dealt)
    }

    /// Drops the shares' public key, so that no new root key can ever be wrapped to the present shares.
    pub(super) fn forget_public_key(&mut self) {
        if let Some(slot) = &mut self.shares {
            slot.wrapped_public_key.clear();
        }
    }

    /// Returns the configuration for the root key `next`, which replaces `present`. It has the same key
    /// shares, and `slots` as its automatic seals.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the key shares have no public key, or a seal would be lost.
    pub fn with_root_key(
        &self,
        present: &RootKey,
        next: &RootKey,
        slots: &[NewSlot],
        rng: &mut dyn CryptoRng,
    ) -> Result<Self, Error> {
        let mut config =
            Self { peer_unseal: self.peer_unseal, ..Self::new(self.cluster_id, next, self.created_ms) };

        // No node has the shares' key, so the new root key is wrapped to its public key.
        if let Some(slot) = &self.shares {
            let context = share_context(&self.cluster_id, slot);
            let public_key = unwrap_key(present.expose(), &context, &slot.wrapped_public_key).ok_or_else(|| {
                let target = if self.is_automatic() { " -target=recovery" } else { "" };
                Error::invalid(format!(
                    "the key shares were made before all nodes ran this release, or were sent in a wrapped \
                     response, so they cannot protect a new root key. Replace them once, and try again: \
                     conclave operator rekey{target} -init -verify"
                ))
            })?;
            let public_key = Recipient::from_bytes(&public_key)?;
            config.shares = Some(ShareSlot {
                wrapped_root_key: wrap_to(next.expose(), &public_key, &context, rng)?,
                wrapped_public_key: wrap_key(&public_key.to_bytes(), next.expose(), &context, rng),
                ..slot.clone()
            });
        }

        for slot in slots {
            config.set_slot(next, slot, rng)?;
        }
        if config.slots().len() != self.slots().len() {
            return Err(Error::invalid(
                "each seal of the cluster needs its own key to wrap the new root key",
            ));
        }
        Ok(config)
    }

    /// Returns this configuration with the shares of one that was prepared earlier. Nothing else is taken
    /// from `prepared`, because the automatic seals may have changed since.
    pub(super) fn with_shares_of(&self, prepared: &Self) -> Self {
        Self { shares: prepared.shares.clone(), ..self.clone() }
    }

    /// Wraps the root key into a new slot, and adds that slot or replaces the one with the same name.
    pub(super) fn set_slot(
        &mut self,
        root_key: &RootKey,
        new: &NewSlot,
        rng: &mut dyn CryptoRng,
    ) -> Result<(), Error> {
        let context = slot_context(&self.cluster_id, &new.slot);
        let wrapped_root_key = wrap_key(root_key.expose(), new.key.expose(), &context, rng);
        self.put_slot(Slot { wrapped_root_key, ..new.slot.clone() })
    }

    pub(super) fn put_slot(&mut self, slot: Slot) -> Result<(), Error> {
        if self.slot(&slot.name).is_none() && self.slots().len() >= SLOTS_MAX {
            return Err(Error::invalid(format!("a cluster has {SLOTS_MAX} seals at most: remove one first")));
        }

        // The slot of the key file has a field of its own, which all releases know.
        if slot.is_direct() {
            self.clear_slot(STATIC);
            self.static_key =
                Some(StaticSlot { key_id: slot.key_version, wrapped_root_key: slot.wrapped_root_key });
            return Ok(());
        }

        slot.check()?;
        match self.slots.iter_mut().find(|known| known.name == slot.name) {
            Some(known) => *known = slot,
            None => {
                self.clear_slot(&slot.name);
                self.slots.push(slot);
            }
        }
        Ok(())
    }

    pub(super) fn clear_slot(&mut self, name: &str) {
        if name == STATIC {
            self.static_key = None;
        }
        self.slots.retain(|slot| slot.name != name);
    }

    /// Serializes the configuration for its record.
    pub fn to_bytes(&self) -> Vec<u8> {
        let stored = Stored {
            version: VERSION,
            cluster_id: self.cluster_id,
            created_ms: self.created_ms,
            peer_unseal: self.peer_unseal,
            root_key_commitment: self.root_key_commitment,
            shares: self.shares.clone(),
            static_key: self.static_key.clone(),
            slots: self.slots.clone(),
        };
        serde_json::to_vec(&stored).expect("numbers and text always become JSON")
    }

    /// Returns a transaction that stores the configuration. It conflicts unless the record is still at
    /// `revision`, where 0 means that there is none.
    pub fn txn(&self, revision: u64) -> Txn {
        let key = plain_key(Kind::SealConfig);
        let mut txn = Txn::default();
        txn.require(key.clone(), revision);
        txn.put(key, self.to_bytes());
        txn
    }

    /// # Errors
    /// [`Error::Corrupt`]: the bytes were not made by [`SealConfig::to_bytes`], or are of a later version.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let stored: Stored = serde_json::from_slice(bytes).map_err(|_| corrupt("it cannot be read"))?;
        if stored.version != VERSION {
            return Err(corrupt("it was written by another version of this program"));
        }

        if let Some(slot) = &stored.shares {
            shamir::check_split(slot.shares, slot.threshold)
                .map_err(|_| corrupt("its threshold is impossible"))?;
            if slot.share_hashes.len() != usize::from(slot.shares)
                || ![WRAPPED_BYTES, PUBLIC_WRAPPED_BYTES].contains(&slot.wrapped_root_key.len())
            {
                return Err(corrupt("its shares are not complete"));
            }
        }
        if stored.static_key.as_ref().is_some_and(|slot| slot.wrapped_root_key.len() != WRAPPED_BYTES) {
            return Err(corrupt("its static key is not complete"));
        }
        if stored.shares.is_none() && stored.static_key.is_none() && stored.slots.is_empty() {
            return Err(corrupt("nothing opens it"));
        }

        let mut config = Self {
            cluster_id: stored.cluster_id,
            created_ms: stored.created_ms,
            peer_unseal: stored.peer_unseal,
            root_key_commitment: stored.root_key_commitment,
            shares: stored.shares,
            static_key: stored.static_key,
            slots: Vec::new(),
        };
        for slot in stored.slots {
            let is_whole = !slot.is_direct() && slot.wrapped_root_key.len() == WRAPPED_BYTES;
            if !is_whole || config.slot(&slot.name).is_some() || config.put_slot(slot).is_err() {
                return Err(corrupt("one of its seals is malformed"));
            }
        }
        Ok(config)
    }
}

impl ShareSlot {
    /// Parses a share from base64 or hexadecimal text.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the text is not a current share of this cluster. The message says which share it
    /// is, and why it is refused.
    pub(super) fn recognise(&self, text: &str) -> Result<Share, Error> {
        let share = Share::parse(text)?;
        if share.set_id() != &self.set_id {
            return Err(Error::invalid(format!(
                "key share {} is of set {}, and this cluster is sealed by set {}: it belongs to another \
                 cluster, or the key shares were replaced since",
                share.number(),
                hex::encode(share.set_id()),
                hex::encode(self.set_id)
            )));
        }
        if !self.knows(&share) {
            return Err(Error::invalid(format!(
                "key share {} does not belong to this cluster",
                share.number()
            )));
        }
        Ok(share)
    }

    /// Whether `share` is one of the current shares.
    fn knows(&self, share: &Share) -> bool {
        let expected =
            usize::from(share.number()).checked_sub(1).and_then(|index| self.share_hashes.get(index));
        expected
            .is_some_and(|expected| hex::encode(share.hash()).as_bytes().ct_eq(expected.as_bytes()).into())
    }
}

fn share_context(cluster_id: &ClusterId, slot: &ShareSlot) -> Vec<u8> {
    [WRAP_DOMAIN, &[WRAP_FORMAT], b"shares/", cluster_id, &slot.set_id, &[slot.shares, slot.threshold]]
        .concat()
}

fn slot_context(cluster_id: &ClusterId, slot: &Slot) -> Vec<u8> {
    let (form, name) = if slot.is_direct() { ("static/", &slot.key_version) } else { ("slot/", &slot.name) };
    [WRAP_DOMAIN, &[WRAP_FORMAT], form.as_bytes(), cluster_id, name.as_bytes()].concat()
}

fn corrupt(why: &str) -> Error {
    Error::Corrupt(format!("the seal configuration: {why}"))
}

#[cfg(test)]
mod tests;
