//! One key or subkey of version 4 (RFC 9580, section 5.5).

use aws_lc_rs::agreement::{PrivateKey, X25519};
use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::PublicKeyComponents;

use super::packet::{Reader, padded};
use crate::hash::HashAlgorithm;
use crate::key_type::KeyType;
use crate::prepared::PreparedKey;
use crate::scheme::{Marshaling, Scheme};
use crate::{ec, rsa, without_leading_zeros};

pub const VERSION: u8 = 4;
pub const RSA: u8 = 1;
pub const ECDH: u8 = 18;
const ECDSA: u8 = 19;
const EDDSA: u8 = 22;
/// Minimum size of an RSA modulus, in bytes. Smaller keys are too weak to protect a key share.
const RSA_BYTES_MIN: usize = 256;

const CURVE25519: &[u8] = &[0x2b, 0x06, 0x01, 0x04, 0x01, 0x97, 0x55, 0x01, 0x05, 0x01];
const ED25519: &[u8] = &[0x2b, 0x06, 0x01, 0x04, 0x01, 0xda, 0x47, 0x0f, 0x01];
const NIST_CURVES: [(&[u8], KeyType); 3] = [
    (&[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07], KeyType::EcdsaP256),
    (&[0x2b, 0x81, 0x04, 0x00, 0x22], KeyType::EcdsaP384),
    (&[0x2b, 0x81, 0x04, 0x00, 0x23], KeyType::EcdsaP521),
];
/// The prefix of the 32 bytes of a point on Curve25519.
pub const NATIVE_POINT: u8 = 0x40;

pub struct PublicKey<'a> {
    pub packet: &'a [u8],
    pub created_s: u64,
    pub algorithm: Algorithm<'a>,
}

pub enum Algorithm<'a> {
    Rsa(rsa::Public),
    /// ECDSA or Ed25519, with the length of each half of a signature.
    Signing(PreparedKey, usize),
    Ecdh(Ecdh<'a>),
    Unsupported,
}

pub struct Ecdh<'a> {
    pub curve_id: &'a [u8],
    pub point: Point<'a>,
    /// The key derivation parameters, as the packet has them. `hash` and `wrapping_key_bytes` are decoded
    /// from them.
    pub derivation: &'a [u8],
    pub hash: HashAlgorithm,
    pub wrapping_key_bytes: usize,
}

pub enum Point<'a> {
    Curve25519([u8; 32]),
    Nist(KeyType, &'a [u8]),
}

impl<'a> PublicKey<'a> {
    /// Parses a key packet. Returns `None` if it is truncated, too long, or of another version.
    pub fn read(packet: &'a [u8]) -> Option<Self> {
        let mut reader = Reader(packet);
        let is_too_long = u16::try_from(packet.len()).is_err();
        if reader.byte()? != VERSION || is_too_long {
            return None;
        }

        let created_s = reader.number(4)? as u64;
        let algorithm = Algorithm::read(reader.byte()?, &mut reader).unwrap_or(Algorithm::Unsupported);
        Some(Self { packet, created_s, algorithm })
    }

    /// Returns the packet in the form that is hashed for fingerprints and signatures: prefixed by 0x99 and
    /// its length.
    pub fn framed(&self) -> Vec<u8> {
        let length = u16::try_from(self.packet.len()).expect("checked when it was read");
        [&[0x99][..], &length.to_be_bytes(), self.packet].concat()
    }

    pub fn fingerprint(&self) -> Vec<u8> {
        HashAlgorithm::Sha1.digest(&self.framed())
    }

    /// Returns the key ID, which is the last eight bytes of the fingerprint.
    pub fn id(&self) -> Vec<u8> {
        self.fingerprint().split_off(12)
    }

    pub fn encrypts(&self) -> bool {
        matches!(self.algorithm, Algorithm::Rsa(_) | Algorithm::Ecdh(_))
    }

    /// Whether `integers` is this key's signature of `digest`, which was made with `hash`.
    pub fn has_signed(&self, hash: HashAlgorithm, digest: &[u8], integers: &[u8]) -> bool {
        let scheme = Scheme { prehashed: true, ..Scheme::of_message(hash, Marshaling::Jws) };
        let mut integers = Reader(integers);
        let mut next = |bytes| padded(integers.integer()?, bytes);
        match &self.algorithm {
            Algorithm::Rsa(key) => next(key.modulus_bytes())
                .is_some_and(|signature| matches!(rsa::verify(key, scheme, digest, &signature), Ok(true))),
            Algorithm::Signing(key, half) => next(*half)
                .zip(next(*half))
                .is_some_and(|(r, s)| matches!(key.verify(scheme, digest, &[r, s].concat()), Ok(Some(true)))),
            Algorithm::Ecdh(_) | Algorithm::Unsupported => false,
        }
    }
}

impl<'a> Algorithm<'a> {
    fn read(number: u8, reader: &mut Reader<'a>) -> Option<Self> {
        if number == RSA {
            let [n, e] = [reader.integer()?, reader.integer()?].map(without_leading_zeros);
            let der = PublicKeyComponents { n, e }.as_der().ok()?;
            let key = rsa::Public::new(der.as_ref()).ok()?;
            if key.modulus_bytes() < RSA_BYTES_MIN {
                return None;
            }
            return Some(Self::Rsa(key));
        }

        let curve_id = reader.counted(1)?;
        let point = reader.integer()?;
        let native = || <[u8; 32]>::try_from(point.strip_prefix(&[NATIVE_POINT])?).ok();
        let nist = || {
            let (_, key_type) = NIST_CURVES.into_iter().find(|(id, _)| *id == curve_id)?;
            ec::public_der(key_type, point).ok().map(|_| key_type)
        };

        match (number, curve_id) {
            (EDDSA, ED25519) => {
                Some(Self::Signing(PreparedKey::of_public(KeyType::Ed25519, &native()?).ok()?, 32))
            }
            (ECDSA, _) => Some(Self::Signing(PreparedKey::of_public(nist()?, point).ok()?, point.len() / 2)),
            (ECDH, CURVE25519) => {
                // Reject a point of small order, which would give everybody the same secret. A trial
                // agreement finds it, because AWS-LC refuses such a point.
                let any_key = PrivateKey::from_private_key(&X25519, &[1; 32]).ok()?;
                let point = native().filter(|point| ec::shared_secret(&any_key, point).is_some())?;
                Ecdh::read(curve_id, Point::Curve25519(point), reader).map(Self::Ecdh)
            }
            (ECDH, _) => Ecdh::read(curve_id, Point::Nist(nist()?, point), reader).map(Self::Ecdh),
            _ => None,
        }
    }
}

impl<'a> Ecdh<'a> {
    fn read(curve_id: &'a [u8], point: Point<'a>, reader: &mut Reader<'a>) -> Option<Self> {
        let derivation = reader.take(4)?;
        // Accept SHA-256 to SHA-512, and AES-128 to AES-256.
        let &[3, 1, hash @ 8..=10, cipher @ 7..=9] = derivation else { return None };
        let wrapping_key_bytes = 16 + 8 * usize::from(cipher - 7);
        Some(Self { curve_id, point, derivation, hash: hash_numbered(hash)?, wrapping_key_bytes })
    }
}

/// Returns the hash algorithm with this OpenPGP number, if it is supported.
pub fn hash_numbered(number: u8) -> Option<HashAlgorithm> {
    match number {
        2 => Some(HashAlgorithm::Sha1),
        8 => Some(HashAlgorithm::Sha2_256),
        9 => Some(HashAlgorithm::Sha2_384),
        10 => Some(HashAlgorithm::Sha2_512),
        11 => Some(HashAlgorithm::Sha2_224),
        _ => None,
    }
}
