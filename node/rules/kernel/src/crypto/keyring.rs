//! The keyring: one record key for each term, and a base key for everything that must outlive a rotation.
//!
//! The root key wraps the whole keyring. Each term carries a commitment to its key, because AES-GCM is not
//! key-committing. A record names its term and the term determines the key, so keys are never tried in turn.
//! Old terms are kept, so that old records stay readable. No key material is ever printed.
//!
//! A new root key comes with a new term. From then on, the sub-keys that can be replaced are derived from that
//! term's key, and not from the base key. Anybody who has opened an earlier keyring knows the base key.

use std::cmp::Ordering;
use std::fmt;

use conclave_faults::{Bug, planted};
use conclave_proto::secret::Secret;
use rand::CryptoRng;
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

use super::{
    ClusterId, KEY_BYTES, NONCE_BYTES, TAG_BYTES, cipher, decrypt_in_place, derive_key, encrypt_in_place,
};
use crate::error::Error;

/// Maximum number of terms in a keyring. At one rotation an hour, that lasts for seven years.
pub const TERMS_MAX: usize = 65_536;

/// First byte of a wrapped keyring.
const WRAPPED_FORMAT: u8 = 1;
/// First byte of a keyring's plaintext.
const PLAIN_FORMAT: u8 = 1;
/// First byte of a plaintext in which retired root keys follow the terms.
const PLAIN_FORMAT_RETIRED: u8 = 2;
/// Bytes of a retired root key: the key, its `next_term` and its `kept_carried`.
const RETIRED_BYTES: usize = KEY_BYTES + 4 + 1;
const WRAPPED_HEADER_BYTES: usize = 1 + NONCE_BYTES;
const PLAIN_HEADER_BYTES: usize = 1 + KEY_BYTES + 4;
/// Bytes of a term: its ID, its time of creation, its key and its commitment.
const TERM_BYTES: usize = 4 + 8 + KEY_BYTES + COMMITMENT_BYTES;
const COMMITMENT_BYTES: usize = 32;
const WRAP_DOMAIN: &[u8] = b"conclave/keyring/";

/// The key that wraps the keyring. The seal wraps the root key in turn.
#[derive(Clone)]
pub struct RootKey(Secret<[u8; KEY_BYTES]>);

impl RootKey {
    pub fn generate(rng: &mut dyn CryptoRng) -> Self {
        Self(random_key(rng))
    }

    /// # Errors
    /// [`Error::Invalid`]: not exactly 32 bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let key =
            <[u8; KEY_BYTES]>::try_from(bytes).map_err(|_| Error::invalid("a root key has 32 bytes"))?;
        Ok(Self(Secret::new(key)))
    }

    pub fn expose(&self) -> &[u8; KEY_BYTES] {
        self.0.expose()
    }

    /// Returns a commitment to this key for one cluster. It reveals nothing about the key.
    pub fn commitment(&self, cluster_id: &ClusterId) -> [u8; COMMITMENT_BYTES] {
        *derive_key(self.expose(), "root-key-commitment", cluster_id)
    }
}

impl fmt::Debug for RootKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RootKey")
    }
}

/// All keys for records, and the base of all sub-keys.
#[derive(Clone)]
pub struct Keyring {
    /// The base of the sub-keys. It is never rotated, because the keyed hashes in all record keys depend on
    /// it.
    base: Secret<[u8; KEY_BYTES]>,
    /// The terms in order of their IDs, which count from 1 without a gap. Never empty. The last term is the
    /// active one.
    terms: Vec<Term>,
    /// The root keys that were replaced, oldest first.
    retired: Vec<Retired>,
}

/// A root key that was replaced. It is kept to open the keyrings that it wrapped, in backups and in data that was
/// set aside. The other fields select the term from which the replaceable sub-keys are derived.
#[derive(Clone)]
struct Retired {
    root_key: RootKey,
    /// The first term that this root key never wrapped.
    next_term: u32,
    /// Whether batch tokens and other carried data stayed valid when this key was replaced.
    kept_carried: bool,
}

#[derive(Clone)]
pub(super) struct Term {
    pub(super) id: u32,
    created_ms: u64,
    pub(super) key: Secret<[u8; KEY_BYTES]>,
    commitment: [u8; COMMITMENT_BYTES],
}

impl Keyring {
    /// Generates a keyring with one term. `now_ms` is the cluster's time in Unix milliseconds.
    pub fn generate(rng: &mut dyn CryptoRng, now_ms: u64) -> Self {
        let base = random_key(rng);
        Self { base, terms: vec![Term::generate(1, rng, now_ms)], retired: Vec::new() }
    }

    /// Returns this keyring with one more term, which becomes the active one.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the keyring has [`TERMS_MAX`] terms.
    pub fn rotate(&self, rng: &mut dyn CryptoRng, now_ms: u64) -> Result<Self, Error> {
        if self.terms.len() >= TERMS_MAX {
            return Err(Error::invalid(format!("the keyring is full: it holds {TERMS_MAX} terms")));
        }

        // Allocate the full size at once: a vector that grows leaves copies of its keys in freed memory.
        let mut terms = Vec::with_capacity(self.terms.len() + 1);
        terms.extend(self.terms.iter().cloned());
        terms.push(Term::generate(self.active_term() + 1, rng, now_ms));
        Ok(Self { base: self.base.clone(), terms, retired: self.retired.clone() })
    }

    /// Returns the keyring for the root key that replaces `root_key`. The old root key must never wrap the
    /// result. Unless `keep_carried` is set, carried data that was sealed until now no longer opens, because
    /// it cannot be told from a forgery.
    ///
    /// # Errors
    /// As [`Keyring::rotate`].
    pub fn retire(
        &self,
        root_key: &RootKey,
        keep_carried: bool,
        rng: &mut dyn CryptoRng,
        now_ms: u64,
    ) -> Result<Self, Error> {
        let next = if planted::is(Bug::DataKeyKept) { self.clone() } else { self.rotate(rng, now_ms)? };
        let last =
            Retired { root_key: root_key.clone(), next_term: next.active_term(), kept_carried: keep_carried };
        Ok(Self { retired: self.retired.iter().cloned().chain([last]).collect(), ..next })
    }

    /// Returns the keyring that a backup was made with, if that is this keyring or an earlier version of it.
    /// `root_key` is the present root key. `wrapped` is `None` for the oldest backups, which contain no
    /// keyring and predate every replacement of the root key.
    pub fn earlier_version(
        &self,
        root_key: &RootKey,
        cluster_id: &ClusterId,
        wrapped: Option<&[u8]>,
    ) -> Option<Self> {
        let Some(wrapped) = wrapped else { return Some(Self { retired: Vec::new(), ..self.clone() }) };
        self.unwrap_related(root_key, cluster_id, wrapped).filter(|found| self.has_all_of(found))
    }

    /// Opens a keyring that the present root key or a retired one has wrapped. The result may have terms that
    /// this keyring lacks.
    pub fn unwrap_related(&self, root_key: &RootKey, cluster_id: &ClusterId, wrapped: &[u8]) -> Option<Self> {
        let retired = self.retired.iter().rev().map(|retired| &retired.root_key);
        [root_key].into_iter().chain(retired).find_map(|key| Self::unwrap(key, cluster_id, wrapped).ok())
    }

    /// Returns the first term of the present root key, or `None` if the root key was never replaced.
    pub fn root_key_term(&self) -> Option<u32> {
        self.retired.last().map(|retired| retired.next_term)
    }

    /// Whether this keyring opens everything that `other` opens: `other` is this keyring, or an earlier
    /// version of it.
    pub fn has_all_of(&self, other: &Self) -> bool {
        let is_same = |(one, other): (&Term, &Term)| bool::from(one.commitment.ct_eq(&other.commitment));
        other.terms.len() <= self.terms.len() && self.terms.iter().zip(&other.terms).all(is_same)
    }

    /// Returns the term under which new records are sealed.
    pub fn active_term(&self) -> u32 {
        self.active().id
    }

    /// Returns when the active term was created, in Unix milliseconds of the cluster's time.
    pub fn active_since_ms(&self) -> u64 {
        self.active().created_ms
    }

    fn active(&self) -> &Term {
        self.terms.last().expect("a keyring is made with one term and never loses one")
    }

    pub(super) fn terms(&self) -> &[Term] {
        &self.terms
    }

    /// Derives the sub-key for one purpose. Rotations do not change it.
    pub(super) fn sub_key(&self, label: &str) -> Zeroizing<[u8; KEY_BYTES]> {
        derive_key(self.base.expose(), label, b"")
    }

    /// Derives a sub-key that changes whenever the root key is replaced.
    pub(super) fn renewed_sub_key(&self, label: &str) -> Zeroizing<[u8; KEY_BYTES]> {
        self.sub_key_after(self.retired.last(), label)
    }

    /// Derives the sub-key for carried data. It changes when the root key is replaced, unless that
    /// replacement kept carried data valid.
    pub(super) fn carried_key(&self) -> Zeroizing<[u8; KEY_BYTES]> {
        self.sub_key_after(self.retired.iter().rfind(|retired| !retired.kept_carried), "carried")
    }

    /// Derives a sub-key from the first term after the root key `retired`, or from the base key if that is `None`.
    fn sub_key_after(&self, retired: Option<&Retired>, label: &str) -> Zeroizing<[u8; KEY_BYTES]> {
        let key = match retired {
            Some(retired) => &self.terms[retired.next_term as usize - 1].key,
            None => &self.base,
        };
        derive_key(key.expose(), label, b"")
    }

    /// Encrypts the keyring for storage, bound to the cluster: `[format][nonce][ciphertext and tag]`.
    pub fn wrap(&self, root_key: &RootKey, cluster_id: &ClusterId, rng: &mut dyn CryptoRng) -> Vec<u8> {
        let mut nonce = [0; NONCE_BYTES];
        rng.fill_bytes(&mut nonce);

        let plain_bytes =
            PLAIN_HEADER_BYTES + self.terms.len() * TERM_BYTES + self.retired.len() * RETIRED_BYTES;
        let mut wrapped = Vec::with_capacity(WRAPPED_HEADER_BYTES + plain_bytes + TAG_BYTES);
        wrapped.push(WRAPPED_FORMAT);
        wrapped.extend(nonce);
        self.encode_onto(&mut wrapped);

        let key = derive_key(root_key.expose(), "keyring-wrap", cluster_id);
        encrypt_in_place(
            &cipher(&key),
            &nonce,
            &wrap_context(cluster_id),
            &mut wrapped,
            WRAPPED_HEADER_BYTES,
        );
        wrapped
    }

    /// Decrypts and decodes a stored keyring.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: the keyring is damaged, belongs to another cluster, was wrapped by another root
    /// key, or has a term whose key does not match its commitment.
    pub fn unwrap(root_key: &RootKey, cluster_id: &ClusterId, wrapped: &[u8]) -> Result<Self, Error> {
        if wrapped.first() != Some(&WRAPPED_FORMAT) {
            return Err(corrupt("its format is unknown"));
        }
        let (nonce, text) =
            wrapped[1..].split_first_chunk::<NONCE_BYTES>().ok_or_else(|| corrupt("it is cut short"))?;

        let mut plain = Zeroizing::new(text.to_vec());
        let key = derive_key(root_key.expose(), "keyring-wrap", cluster_id);
        decrypt_in_place(&cipher(&key), nonce, &wrap_context(cluster_id), &mut plain)
            .map_err(|_| corrupt("it does not open with this root key"))?;
        Self::decode(&plain)
    }

    /// Appends the keyring's plaintext: `[format][base key][number of terms][terms][retired root keys]`.
    fn encode_onto(&self, buffer: &mut Vec<u8>) {
        let terms = u32::try_from(self.terms.len()).expect("TERMS_MAX fits into 32 bits");
        buffer.push(if self.retired.is_empty() { PLAIN_FORMAT } else { PLAIN_FORMAT_RETIRED });
        buffer.extend_from_slice(self.base.expose());
        buffer.extend_from_slice(&terms.to_be_bytes());

        for term in &self.terms {
            buffer.extend_from_slice(&term.id.to_be_bytes());
            buffer.extend_from_slice(&term.created_ms.to_be_bytes());
            buffer.extend_from_slice(term.key.expose());
            buffer.extend_from_slice(&term.commitment);
        }

        for retired in &self.retired {
            buffer.extend_from_slice(retired.root_key.expose());
            buffer.extend_from_slice(&retired.next_term.to_be_bytes());
            buffer.push(retired.kept_carried.into());
        }
    }

    fn decode(plain: &[u8]) -> Result<Self, Error> {
        let mut reader = Reader(plain);
        let [format @ (PLAIN_FORMAT | PLAIN_FORMAT_RETIRED)] = reader.array::<1>()? else {
            return Err(corrupt("its inner format is unknown"));
        };
        let base = Secret::new(reader.array()?);
        let count =
            usize::try_from(u32::from_be_bytes(reader.array()?)).map_err(|_| corrupt("it is too large"))?;

        // Bytes must follow the terms if the format has retired root keys, and must not follow them otherwise.
        let expected = if format == PLAIN_FORMAT { Ordering::Equal } else { Ordering::Greater };
        let is_count_valid = (1..=TERMS_MAX).contains(&count);
        if !is_count_valid || reader.0.len().cmp(&(count * TERM_BYTES)) != expected {
            return Err(corrupt("its number of terms does not fit its length"));
        }

        let mut terms = Vec::with_capacity(count);
        for expected_id in (1..).take(count) {
            let term = Term {
                id: u32::from_be_bytes(reader.array()?),
                created_ms: u64::from_be_bytes(reader.array()?),
                key: Secret::new(reader.array()?),
                commitment: reader.array()?,
            };
            if term.id != expected_id {
                return Err(corrupt("its terms are not in order"));
            }
            if !bool::from(commitment(term.id, &term.key).ct_eq(&term.commitment)) {
                return Err(corrupt("a term's key is not the one that was committed to"));
            }
            terms.push(term);
        }

        let mut retired = Vec::with_capacity(reader.0.len() / RETIRED_BYTES);
        while !reader.0.is_empty() {
            let root_key = RootKey(Secret::new(reader.array()?));
            let next_term = u32::from_be_bytes(reader.array()?);
            if !(1..=count).contains(&(next_term as usize)) {
                return Err(corrupt("a retired root key names no term"));
            }
            retired.push(Retired { root_key, next_term, kept_carried: reader.array::<1>()? != [0] });
        }
        Ok(Self { base, terms, retired })
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({} terms)", self.terms.len())
    }
}

impl Term {
    fn generate(id: u32, rng: &mut dyn CryptoRng, created_ms: u64) -> Self {
        let key = random_key(rng);
        let commitment = commitment(id, &key);
        Self { id, created_ms, key, commitment }
    }
}

fn commitment(term: u32, key: &Secret<[u8; KEY_BYTES]>) -> [u8; COMMITMENT_BYTES] {
    *derive_key(key.expose(), "term-commitment", &term.to_be_bytes())
}

pub fn random_key(rng: &mut dyn CryptoRng) -> Secret<[u8; KEY_BYTES]> {
    let mut key = Zeroizing::new([0; KEY_BYTES]);
    rng.fill_bytes(key.as_mut_slice());
    Secret::new(*key)
}

fn wrap_context(cluster_id: &ClusterId) -> Vec<u8> {
    [WRAP_DOMAIN, &[WRAPPED_FORMAT], cluster_id].concat()
}

fn corrupt(why: &str) -> Error {
    Error::Corrupt(format!("the keyring: {why}"))
}

/// Reads fixed-size arrays from the front of a byte slice.
struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let (piece, rest) = self.0.split_first_chunk::<N>().ok_or_else(|| corrupt("it is cut short"))?;
        self.0 = rest;
        Ok(*piece)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{CountingRng, seeded};
    use super::*;

    const CLUSTER: ClusterId = [0xc1; 16];

    fn same(one: &Keyring, other: &Keyring) -> bool {
        let bytes = |keyring: &Keyring| {
            let mut bytes = Vec::new();
            keyring.encode_onto(&mut bytes);
            bytes
        };
        bytes(one) == bytes(other)
    }

    fn refusal(result: Result<Keyring, Error>) -> String {
        match result.unwrap_err() {
            Error::Corrupt(why) => why,
            other => panic!("{other}"),
        }
    }

    #[test]
    fn a_wrapped_keyring_comes_back_whole() {
        let rng = &mut seeded(1);
        let root_key = RootKey::generate(rng);
        let keyring = Keyring::generate(rng, 1_000).rotate(rng, 2_000).unwrap().rotate(rng, 3_000).unwrap();
        let back = Keyring::unwrap(&root_key, &CLUSTER, &keyring.wrap(&root_key, &CLUSTER, rng)).unwrap();
        assert!(same(&keyring, &back));
        assert_eq!((back.active_term(), back.active_since_ms()), (3, 3_000));
    }

    /// The vector was computed by another implementation of the format, not by this program.
    #[test]
    fn the_wrapped_format_is_fixed() {
        let rng = &mut CountingRng::default();
        let root_key = RootKey::generate(rng);
        let keyring = Keyring::generate(rng, 1_700_000_000_000);
        let wrapped = keyring.wrap(&root_key, &CLUSTER, rng);
        assert_eq!(hex::encode(&wrapped), include_str!("vectors/keyring.hex").trim());
    }

    #[test]
    fn a_rotation_keeps_the_old_terms_and_all_sub_keys() {
        let rng = &mut seeded(2);
        let before = Keyring::generate(rng, 1);
        let after = before.rotate(rng, 2).unwrap();
        assert_eq!(after.active_term(), before.active_term() + 1);
        assert_eq!(after.terms()[0].key.expose(), before.terms()[0].key.expose());
        assert_ne!(after.terms()[1].key.expose(), before.terms()[0].key.expose());
        assert!(after.has_all_of(&before) && after.has_all_of(&after) && !before.has_all_of(&after));
        assert!(!before.rotate(rng, 2).unwrap().has_all_of(&after));
        assert_eq!(after.sub_key("path"), before.sub_key("path"));
        assert_ne!(after.sub_key("path"), after.sub_key("audit"));
    }

    #[test]
    fn a_wrapped_keyring_opens_only_where_it_belongs() {
        let rng = &mut seeded(3);
        let root_key = RootKey::generate(rng);
        let wrapped = Keyring::generate(rng, 1).wrap(&root_key, &CLUSTER, rng);

        refusal(Keyring::unwrap(&RootKey::generate(rng), &CLUSTER, &wrapped));
        refusal(Keyring::unwrap(&root_key, &[0xc2; 16], &wrapped));
        for length in 0..wrapped.len() {
            refusal(Keyring::unwrap(&root_key, &CLUSTER, &wrapped[..length]));
        }
        for position in 0..wrapped.len() {
            let mut flipped = wrapped.clone();
            flipped[position] ^= 1;
            refusal(Keyring::unwrap(&root_key, &CLUSTER, &flipped));
        }
    }

    #[test]
    fn a_term_whose_key_is_not_the_committed_one_is_refused() {
        let rng = &mut seeded(4);
        let root_key = RootKey::generate(rng);
        let mut keyring = Keyring::generate(rng, 1).rotate(rng, 2).unwrap();
        // The keyring that a forger with the root key, or a fault in memory before wrapping, would
        // make.
        keyring.terms[0].key = random_key(rng);
        let wrapped = keyring.wrap(&root_key, &CLUSTER, rng);
        let why = refusal(Keyring::unwrap(&root_key, &CLUSTER, &wrapped));
        assert!(why.contains("committed"), "{why}");
    }

    #[test]
    fn two_terms_cannot_change_places() {
        let rng = &mut seeded(5);
        let root_key = RootKey::generate(rng);
        let mut keyring = Keyring::generate(rng, 1).rotate(rng, 2).unwrap();
        keyring.terms.swap(0, 1);
        let wrapped = keyring.wrap(&root_key, &CLUSTER, rng);
        assert!(refusal(Keyring::unwrap(&root_key, &CLUSTER, &wrapped)).contains("order"));

        // With their ids exchanged as well, the commitments detect it: they are bound to the id.
        keyring.terms[0].id = 1;
        keyring.terms[1].id = 2;
        let wrapped = keyring.wrap(&root_key, &CLUSTER, rng);
        assert!(refusal(Keyring::unwrap(&root_key, &CLUSTER, &wrapped)).contains("committed"));
    }

    #[test]
    fn a_root_key_has_32_bytes() {
        assert!(RootKey::from_bytes(&[1; 31]).is_err());
        assert!(RootKey::from_bytes(&[1; 33]).is_err());
        assert_eq!(RootKey::from_bytes(&[1; 32]).unwrap().expose(), &[1; 32]);
    }

    #[test]
    fn debug_shows_no_key() {
        let root_key = RootKey::from_bytes(&[0xab; 32]).unwrap();
        assert_eq!(format!("{root_key:?}"), "RootKey");
        let keyring = Keyring::generate(&mut seeded(6), 1);
        assert_eq!(format!("{keyring:?}"), "Keyring(1 terms)");
    }
}
