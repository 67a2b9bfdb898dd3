//! Key shares: a key is split so that `threshold` shares restore it, and fewer reveal nothing.
//!
//! ```text
//! [version: 1][set id: 8][x: 1][y: 32][checksum: 4]
//! ```
//!
//! Plain Shamir accepts a wrong share silently and returns a wrong key. Here each share names its
//! split and has a checksum, so that a mistyped one is detected on its own, and the others stay
//! valid.
//!
//! The field arithmetic (GF(256) modulo 0x11d) comes from the `blahaj` crate. It uses lookup tables, so the
//! processor's caches leak its operands (CVE-2023-25000). Therefore it never receives an unmasked key or
//! share: see `apply_masked`. If a key is "split" 1 of 1, the only share's `y` is the key itself.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::Error;
use conclave_kernel::crypto::KEY_BYTES;
use conclave_proto::secret::Secret;
use rand::CryptoRng;
use sha2::{Digest, Sha256};
use sharks::Sharks;
use subtle::ConstantTimeEq;
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

/// Maximum number of shares of one key: `x` is one byte and never zero.
pub const SHARES_MAX: u8 = 255;
/// Bytes of one share.
pub const SHARE_BYTES: usize = 1 + SET_ID_BYTES + 1 + KEY_BYTES + CHECKSUM_BYTES;
/// Length of the ID of one split.
pub const SET_ID_BYTES: usize = 8;
const CHECKSUM_BYTES: usize = 4;
const VERSION: u8 = 1;
const CHECKSUM_DOMAIN: &[u8] = b"conclave/share-checksum/1";
const HASH_DOMAIN: &[u8] = b"conclave/share-hash/1";

/// Identifies one split of one key.
pub type SetId = [u8; SET_ID_BYTES];

/// One share of a split key. Secret.
#[derive(Clone, Zeroize, ZeroizeOnDrop)]
pub struct Share {
    set_id: SetId,
    x: u8,
    y: [u8; KEY_BYTES],
}

impl Share {
    /// Reads a share as people type it: base64 (standard alphabet) or hexadecimal, space around it ignored.
    ///
    /// # Errors
    /// [`Error::Invalid`] says what is wrong with the text and never repeats it.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let text = text.trim();
        let bytes = if text.len() == 2 * SHARE_BYTES && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            hex::decode(text).ok()
        } else if text.len() <= 2 * SHARE_BYTES {
            BASE64.decode(text).ok()
        } else {
            None
        };
        let bytes = Zeroizing::new(
            bytes.ok_or_else(|| Error::invalid("the key share is neither base64 nor hexadecimal"))?,
        );
        Self::from_bytes(&bytes)
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, Error> {
        let bytes: &[u8; SHARE_BYTES] = bytes.try_into().map_err(|_| {
            Error::invalid(format!("the key share has {} bytes instead of {SHARE_BYTES}", bytes.len()))
        })?;

        let (body, sum) = bytes.split_at(SHARE_BYTES - CHECKSUM_BYTES);
        if !bool::from(checksum(body).ct_eq(sum)) {
            return Err(Error::invalid("the key share is damaged or mistyped: its checksum does not match"));
        }

        let version = body[0];
        if version != VERSION {
            return Err(Error::invalid(format!(
                "the key share has version {version}, which this release does not support"
            )));
        }

        let (set_id, point) = body[1..].split_at(SET_ID_BYTES);
        let x = point[0];
        let y = &point[1..];
        if x == 0 {
            return Err(Error::invalid("the key share is damaged: it has number 0"));
        }
        Ok(Self {
            set_id: set_id.try_into().expect("split at this length"),
            x,
            y: y.try_into().expect("what remains of a share's fixed length"),
        })
    }

    fn to_bytes(&self) -> Zeroizing<Vec<u8>> {
        let mut bytes = Zeroizing::new(Vec::with_capacity(SHARE_BYTES));
        bytes.push(VERSION);
        bytes.extend_from_slice(&self.set_id);
        bytes.push(self.x);
        bytes.extend_from_slice(&self.y);
        let sum = checksum(&bytes);
        bytes.extend_from_slice(&sum);
        bytes
    }

    /// Encodes the share as base64, for its holder.
    pub fn to_base64(&self) -> Secret<String> {
        Secret::new(BASE64.encode(self.to_bytes()))
    }

    /// Encodes the share as hexadecimal, as in Vault's `keys` field.
    pub fn to_hex(&self) -> Secret<String> {
        Secret::new(hex::encode(self.to_bytes()))
    }

    /// Returns the share's number. Numbers start at 1.
    pub fn number(&self) -> u8 {
        self.x
    }

    pub fn set_id(&self) -> &SetId {
        &self.set_id
    }

    /// A hash that may be stored to recognise this share. The share cannot be found from it: `y`
    /// has 256 random bits.
    pub fn hash(&self) -> [u8; 32] {
        Sha256::new().chain_update(HASH_DOMAIN).chain_update(self.to_bytes()).finalize().into()
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Share({})", self.x)
    }
}

/// Computes the checksum that detects typing errors. It is part of the share, so it reveals nothing.
fn checksum(body: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let hash: [u8; 32] = Sha256::new().chain_update(CHECKSUM_DOMAIN).chain_update(body).finalize().into();
    *hash.first_chunk().expect("a hash is longer than a checksum")
}

/// Checks that a key may be split like this: 1 of 1, or 2 <= threshold <= shares.
///
/// # Errors
/// [`Error::Invalid`] says which rule is broken.
pub fn check_split(shares: u8, threshold: u8) -> Result<(), Error> {
    let message = match (shares, threshold) {
        (0, _) => "the number of key shares must be at least 1",
        (_, 0) => "the key threshold must be at least 1",
        _ if threshold > shares => "the key threshold cannot be greater than the number of key shares",
        (2.., 1) => "the key threshold must be at least 2 when there is more than one key share",
        _ => return Ok(()),
    };
    Err(Error::invalid(message))
}

/// Splits a key into `shares` shares, any `threshold` of which restore it. They are numbered from 1.
///
/// # Errors
/// [`Error::Invalid`]: as [`check_split`].
pub fn split(
    key: &[u8; KEY_BYTES],
    shares: u8,
    threshold: u8,
    rng: &mut dyn CryptoRng,
) -> Result<Vec<Share>, Error> {
    check_split(shares, threshold)?;

    let mut set_id = [0; SET_ID_BYTES];
    rng.fill_bytes(&mut set_id);
    if threshold == 1 {
        return Ok(vec![Share { set_id, x: 1, y: *key }]);
    }

    let all_y = apply_masked(key, rng, |key, mut rng| {
        let points = Sharks(threshold).dealer_rng(key, &mut rng).take(usize::from(shares));
        // Allocate all at once: a vector that grows leaves copies of its shares in freed memory.
        let mut all_y = Vec::with_capacity(usize::from(shares) * KEY_BYTES);
        points.for_each(|point| all_y.extend_from_slice(&Zeroizing::new(Vec::from(&point))[1..]));
        all_y
    });
    let (all_y, _) = all_y.as_chunks();
    Ok((1..=SHARES_MAX).zip(all_y).map(|(x, y)| Share { set_id, x, y: *y }).collect())
}

/// Puts a key together from exactly `threshold` shares of one split.
///
/// The result is right only if every share is: the caller verifies the key before use.
///
/// # Errors
/// [`Error::Invalid`]: the number of shares is not `threshold`, two shares have the same number, or they are
/// of different splits.
pub fn combine(
    shares: &[Share],
    threshold: u8,
    rng: &mut dyn CryptoRng,
) -> Result<Secret<[u8; KEY_BYTES]>, Error> {
    if threshold == 0 || shares.len() != usize::from(threshold) {
        return Err(Error::invalid(format!("exactly {threshold} key shares are needed")));
    }
    for (index, share) in shares.iter().enumerate() {
        if share.set_id != shares[0].set_id {
            return Err(Error::invalid(format!(
                "key share {} is not from the same split as the first",
                share.x
            )));
        }
        if shares[..index].iter().any(|earlier| earlier.x == share.x) {
            return Err(Error::invalid(format!("key share {} was submitted twice", share.x)));
        }
    }

    if threshold == 1 {
        return Ok(Secret::new(shares[0].y));
    }

    let mut all_y = Zeroizing::new(Vec::with_capacity(shares.len() * KEY_BYTES));
    shares.iter().for_each(|share| all_y.extend_from_slice(&share.y));
    let key = apply_masked(&all_y, rng, |all_y, _| {
        let points = shares.iter().zip(all_y.chunks(KEY_BYTES)).map(|(share, y)| point(share.x, y));
        let points: Vec<_> = points.collect();
        Sharks(threshold).recover(&points).expect("as many different points of one length as are needed")
    });
    Ok(Secret::new(key.as_slice().try_into().expect("as long as each share's y")))
}

fn point(x: u8, y: &[u8]) -> sharks::Share {
    let mut bytes = Zeroizing::new(Vec::with_capacity(1 + y.len()));
    bytes.push(x);
    bytes.extend_from_slice(y);
    sharks::Share::try_from(bytes.as_slice()).expect("a point has an x and a y")
}

/// Applies `linear` to `secret`, which it never sees unmasked.
///
/// Splitting and combining a key are linear: the result for a sum (XOR, in GF(256)) is the sum of the results
/// for its parts. So `secret` is split at random into two parts, each of which alone is uniformly random, and
/// `linear` is applied to one after the other. This is first-order masking (S. Chari and others, "Towards
/// Sound Approaches to Counteract Power-Analysis Attacks", 1999).
fn apply_masked(
    secret: &[u8],
    rng: &mut dyn CryptoRng,
    mut linear: impl FnMut(&[u8], &mut dyn CryptoRng) -> Vec<u8>,
) -> Zeroizing<Vec<u8>> {
    let mut mask = Zeroizing::new(vec![0; secret.len()]);
    rng.fill_bytes(&mut mask);
    let mut result = Zeroizing::new(linear(&mask, rng));
    add(&mut mask, secret);
    add(&mut result, &Zeroizing::new(linear(&mask, rng)));
    result
}

/// Adds `other` to `to` in GF(256), byte by byte.
fn add(to: &mut [u8], other: &[u8]) {
    to.iter_mut().zip(other).for_each(|(byte, other)| *byte ^= other);
}

#[cfg(test)]
mod tests;
