//! The barrier: the encryption of everything that is stored or replicated.
//!
//! ```text
//! sealed    = [format: 1][term: 4, big endian][nonce: 12][ciphertext][tag: 16]
//! plaintext = [length of path: 2, big endian][path][payload]
//! context   = domain, format, term, cluster id, the record's key
//! ```
//!
//! The context is the associated data, and binds a record to its place. A record does not open if it is moved
//! to another key or another cluster, or relabelled with another term. A barrier is immutable and shared, and
//! a rotation makes a new one.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use aes_gcm::Aes256Gcm;
use conclave_faults::{Bug, planted};
use conclave_proto::wire::RECORD_BYTES_MAX;
use rand::CryptoRng;
use zeroize::Zeroizing;

use super::carried::{Carried, Carrier};
use super::layout::{SEGMENT_BYTES, key_len_of};
use super::{
    ClusterId, KEY_BYTES, Keyring, Kind, NONCE_BYTES, SnapshotMac, TAG_BYTES, cipher, decrypt_in_place,
    encrypt_in_place,
};
use crate::error::Error;

/// Number of encryptions under the active term, in the whole cluster, at which the keyring must be rotated.
///
/// This is half of [`SEALS_PER_TERM_LIMIT`], so that a rotation has time to finish.
pub const SEALS_PER_TERM_MAX: u64 = 1 << 31;
/// Number of encryptions after which a term refuses to seal. NIST SP 800-38D allows no more random nonces
/// under one key.
pub const SEALS_PER_TERM_LIMIT: u64 = 1 << 32;
/// Bytes that sealing adds to path and payload.
pub const SEALED_OVERHEAD_BYTES: usize = HEADER_BYTES + PATH_LENGTH_BYTES + TAG_BYTES;

/// Length of a token's keyed hash, in bytes. It is as long as the hash of a path segment, because a record's
/// key would hold no more of it.
pub const TOKEN_MAC_BYTES: usize = 16;

const FORMAT: u8 = 1;
const TERM_BYTES: usize = 4;
const HEADER_BYTES: usize = 1 + TERM_BYTES + NONCE_BYTES;
const PATH_LENGTH_BYTES: usize = 2;
const DOMAIN: &[u8] = b"conclave/record/";
/// Number of segments that a key's buffer is first allocated for. Deeper paths make it grow.
const SEGMENTS_EXPECTED: usize = 8;

/// The key for the keyed hashes of one purpose. All except the snapshot MAC use keyed BLAKE3, because a
/// request needs a dozen hashes, and HMAC-SHA256 takes ten times as long on processors without SHA
/// instructions.
type MacKey = Zeroizing<[u8; KEY_BYTES]>;

/// Seals and opens records, and turns paths into keys.
pub struct Barrier {
    cluster_id: ClusterId,
    keyring: Keyring,
    /// One cipher for each term. Term `n` is at index `n - 1`, because a keyring's terms have no gaps.
    ciphers: Vec<Aes256Gcm>,
    path_key: MacKey,
    token_key: MacKey,
    accessor_key: MacKey,
    audit_key: MacKey,
    name_key: MacKey,
    content_key: MacKey,
    snapshot_key: MacKey,
    carrier: Carrier,
    seals: AtomicU64,
    is_retired: AtomicBool,
}

/// An opened record. Both parts are secret.
pub struct Opened {
    pub path: String,
    pub payload: Zeroizing<Vec<u8>>,
}

impl Barrier {
    pub fn new(cluster_id: ClusterId, keyring: Keyring) -> Self {
        Self {
            cluster_id,
            ciphers: keyring.terms().iter().map(|term| cipher(term.key.expose())).collect(),
            path_key: keyring.sub_key("path"),
            token_key: keyring.sub_key("token"),
            accessor_key: keyring.sub_key("accessor"),
            audit_key: keyring.sub_key("audit"),
            name_key: keyring.sub_key("name"),
            content_key: keyring.sub_key("content"),
            snapshot_key: keyring.renewed_sub_key("snapshot"),
            carrier: Carrier::new(keyring.carried_key(), cluster_id),
            seals: AtomicU64::new(0),
            is_retired: AtomicBool::new(false),
            keyring,
        }
    }

    /// Starts the count of encryptions at `seals`, the number that the cluster has recorded for the active
    /// term.
    pub fn counting_from(self, seals: u64) -> Self {
        self.seals.store(seals, Ordering::Relaxed);
        self
    }

    /// Raises the count of encryptions to at least `seals`. Used when the cluster's recorded number becomes
    /// known later.
    pub fn count_at_least(&self, seals: u64) {
        self.seals.fetch_max(seals, Ordering::Relaxed);
    }

    /// Adds `seals` encryptions that another node has done under the active term.
    pub fn count_more(&self, seals: u64) {
        self.seals.fetch_add(seals, Ordering::Relaxed);
    }

    /// Stops this barrier from sealing, because its root key was replaced. This also stops long-running work
    /// that still holds the barrier.
    pub fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    pub fn cluster_id(&self) -> &ClusterId {
        &self.cluster_id
    }

    /// Returns the keyring, so that it can be rotated or wrapped.
    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Returns the key of the record of `kind` at a path. The key has one keyed hash for each segment, which
    /// covers the kind and all segments up to that one. Segments are joined by `/` for hashing, so none should
    /// contain one. No two lists of segments share a key.
    pub fn key<'s>(&self, kind: Kind, segments: impl IntoIterator<Item = &'s str>) -> Vec<u8> {
        let mut key = Vec::with_capacity(key_len_of(SEGMENTS_EXPECTED));
        key.push(kind.byte());

        let mut prefix = blake3::Hasher::new_keyed(&self.path_key);
        prefix.update(&[kind.byte()]);
        for (index, segment) in segments.into_iter().enumerate() {
            if index > 0 {
                prefix.update(b"/");
            }
            prefix.update(segment.as_bytes());
            key.extend_from_slice(&prefix.finalize().as_bytes()[..SEGMENT_BYTES]);
        }
        key
    }

    /// Encrypts a record, bound to `key`. The path is sealed with the payload, so that a scan can return
    /// names.
    ///
    /// # Errors
    /// [`Error::TooLarge`]: the sealed record would be larger than [`RECORD_BYTES_MAX`]. [`Error::Invalid`]:
    /// the active term has done [`SEALS_PER_TERM_LIMIT`] encryptions. [`Error::Corrupt`]: the barrier is
    /// retired. The caller then needs newer keys, as it does for a record of an unknown term.
    pub fn seal(
        &self,
        key: &[u8],
        path: &str,
        payload: &[u8],
        rng: &mut dyn CryptoRng,
    ) -> Result<Vec<u8>, Error> {
        let sealed_bytes = SEALED_OVERHEAD_BYTES + path.len() + payload.len();
        let too_large =
            || Error::TooLarge(format!("too large to store: the limit is {RECORD_BYTES_MAX} bytes"));
        let path_bytes = u16::try_from(path.len()).map_err(|_| too_large())?;
        if sealed_bytes > RECORD_BYTES_MAX {
            return Err(too_large());
        }

        if self.is_retired.load(Ordering::Relaxed) {
            return Err(corrupt("the root key was replaced meanwhile: try again"));
        }
        if self.seals.fetch_add(1, Ordering::Relaxed) >= SEALS_PER_TERM_LIMIT {
            return Err(Error::invalid(
                "the active key term has reached its limit of encryptions: rotate the keyring",
            ));
        }

        let term = self.keyring.active_term();
        let mut nonce = [0; NONCE_BYTES];
        if !planted::is(Bug::NonceReused) {
            rng.fill_bytes(&mut nonce);
        }

        let mut sealed = Vec::with_capacity(sealed_bytes);
        sealed.push(FORMAT);
        sealed.extend_from_slice(&term.to_be_bytes());
        sealed.extend_from_slice(&nonce);
        sealed.extend_from_slice(&path_bytes.to_be_bytes());
        sealed.extend_from_slice(path.as_bytes());
        sealed.extend_from_slice(payload);

        debug_assert_eq!(self.ciphers.len(), term as usize, "the last cipher is that of the active term");
        let cipher = self.ciphers.last().expect("a keyring has at least one term");
        encrypt_in_place(cipher, &nonce, &self.context(term, key), &mut sealed, HEADER_BYTES);
        debug_assert_eq!(sealed.len(), sealed_bytes, "a buffer that grew has left plaintext behind");
        Ok(sealed)
    }

    /// Opens a record that was sealed for this key in this cluster.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: the record is damaged, was sealed for another key or cluster, or has a term that
    /// the keyring lacks.
    pub fn open(&self, key: &[u8], sealed: &[u8]) -> Result<Opened, Error> {
        let (header, text) =
            sealed.split_first_chunk::<HEADER_BYTES>().ok_or_else(|| corrupt("it is cut short"))?;
        let [format, term_and_nonce @ ..] = header;
        if *format != FORMAT {
            return Err(Error::Corrupt(format!("it has format {format}, and this program knows {FORMAT}")));
        }
        let (term, nonce) =
            term_and_nonce.split_first_chunk::<TERM_BYTES>().ok_or_else(|| corrupt("it is cut short"))?;
        let nonce = nonce.first_chunk::<NONCE_BYTES>().ok_or_else(|| corrupt("it is cut short"))?;

        let term = u32::from_be_bytes(*term);
        let cipher = usize::try_from(term)
            .ok()
            .and_then(|term| self.ciphers.get(term.checked_sub(1)?))
            .ok_or_else(|| Error::Corrupt(format!("its key term {term} is not in the keyring")))?;

        let mut plain = Zeroizing::new(text.to_vec());
        decrypt_in_place(cipher, nonce, &self.context(term, key), &mut plain)
            .map_err(|_| corrupt("it is damaged or does not belong where it is"))?;

        let (path_bytes, rest) =
            plain.split_first_chunk::<PATH_LENGTH_BYTES>().ok_or_else(|| corrupt("it has no path"))?;
        let path_bytes = usize::from(u16::from_be_bytes(*path_bytes));
        let path = rest.get(..path_bytes).ok_or_else(|| corrupt("its path is cut short"))?;
        let path = str::from_utf8(path).map_err(|_| corrupt("its path is not text"))?.to_owned();

        // Keep the payload in the same buffer, so that wiping it wipes every copy.
        plain.drain(..PATH_LENGTH_BYTES + path_bytes);
        Ok(Opened { path, payload: plain })
    }

    /// Returns the associated data that binds a record to its term, cluster and key.
    fn context(&self, term: u32, key: &[u8]) -> Vec<u8> {
        if planted::is(Bug::ContextDropped) {
            return Vec::new();
        }
        [DOMAIN, &[FORMAT], &term.to_be_bytes(), &self.cluster_id, key].concat()
    }

    /// Returns the number of encryptions under the active term: the starting count, this process's own
    /// encryptions, and those that it was told of.
    pub fn seals_done(&self) -> u64 {
        self.seals.load(Ordering::Relaxed)
    }

    /// Returns the keyed hash that stands for a token, so that the token itself is never stored. The hash is
    /// hexadecimal, so that it can be a segment of a key.
    pub fn token_hash(&self, token: &[u8]) -> String {
        const_hex::encode(self.token_mac(token))
    }

    /// Returns the same hash as `token_hash`, as bytes.
    pub fn token_mac(&self, token: &[u8]) -> [u8; TOKEN_MAC_BYTES] {
        *blake3::keyed_hash(&self.token_key, token).as_bytes().first_chunk().expect("a hash is longer")
    }

    /// Returns the bytes that a token's accessor is made from. They are derived from the token's hash and the
    /// cluster's keys, and reveal neither the hash nor the token.
    pub fn accessor_mac(&self, token_hash: &str) -> [u8; 32] {
        blake3::keyed_hash(&self.accessor_key, token_hash.as_bytes()).into()
    }

    /// Returns the bytes from which the cluster's mark on a name in another system is made. They survive every
    /// rotation of keys, and are the same in a cluster that has restored this cluster's backup.
    pub fn name_mac(&self, name: &[u8]) -> [u8; 32] {
        blake3::keyed_hash(&self.name_key, name).into()
    }

    /// Returns a keyed digest of secret values in hexadecimal, from which nobody can guess them. It survives every
    /// rotation of keys.
    pub fn content_digest<'p>(&self, parts: impl IntoIterator<Item = &'p str>) -> String {
        let mut hasher = blake3::Hasher::new_keyed(&self.content_key);
        for part in parts {
            hasher.update(&(part.len() as u64).to_be_bytes()).update(part.as_bytes());
        }
        const_hex::encode(hasher.finalize().as_bytes())
    }

    /// Seals data that a client carries instead of the cluster storing it. The data can be opened until the
    /// root key is replaced.
    pub fn seal_carried(&self, what: Carried, payload: &[u8], rng: &mut dyn CryptoRng) -> Vec<u8> {
        self.carrier.seal(what, payload, rng)
    }

    /// Opens data from [`Self::seal_carried`]. Returns `None` if this cluster did not seal it, or if it has
    /// been changed.
    pub fn open_carried(&self, what: Carried, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        self.carrier.open(what, sealed)
    }

    /// Returns the key with which the audit device `name` hashes strings. It is the same on every node, and
    /// does not change with a rotation.
    pub fn audit_key(&self, name: &str) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(*blake3::keyed_hash(&self.audit_key, name.as_bytes()).as_bytes())
    }

    /// Starts the MAC of one snapshot. The caller feeds it the snapshot's bytes.
    pub fn snapshot_mac(&self) -> SnapshotMac {
        SnapshotMac::new(&self.snapshot_key)
    }
}

fn corrupt(why: &str) -> Error {
    Error::Corrupt(why.to_owned())
}

impl fmt::Debug for Barrier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Barrier(term {})", self.keyring.active_term())
    }
}

impl fmt::Debug for Opened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Opened({} bytes)", self.payload.len())
    }
}

#[cfg(test)]
mod tests;
