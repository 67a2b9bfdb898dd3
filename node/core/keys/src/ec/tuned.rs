//! ECDSA on P-256 and P-384 by graviola, whose arithmetic is the formally verified assembler of s2n-bignum.

use graviola::hashing::{Sha256, Sha384, Sha512};
use graviola::signing::ecdsa::{Curve, P256, P384, SigningKey, VerifyingKey};

use crate::ec;
use crate::ed25519::runs_graviola;
use crate::hash::HashAlgorithm;
use crate::key_type::KeyType;
use crate::scheme::Scheme;

/// Two numbers of P-384.
const SIGNATURE_BYTES_MAX: usize = 96;

/// A key in graviola's form, which wipes it when it is dropped. Signatures are two numbers, one behind the other.
pub enum Key {
    P256(Box<Pair<P256>>),
    P384(Box<Pair<P384>>),
}

pub struct Pair<C: Curve> {
    secret: Option<SigningKey<C>>,
    public: VerifyingKey<C>,
}

impl Key {
    /// `None`: graviola does not have this curve, or does not run on this processor.
    pub fn new(key_type: KeyType, secret: &[u8], public: &[u8]) -> Option<Self> {
        match key_type {
            _ if !runs_graviola() => None,
            KeyType::EcdsaP256 => Pair::new(key_type, secret, public).map(Self::P256),
            KeyType::EcdsaP384 => Pair::new(key_type, secret, public).map(Self::P384),
            _ => None,
        }
    }

    /// `None`: graviola cannot make this signature.
    pub fn sign(&self, scheme: Scheme, message: &[u8]) -> Option<Vec<u8>> {
        match self {
            _ if scheme.prehashed => None,
            Self::P256(pair) => pair.sign(scheme.hash, message),
            Self::P384(pair) => pair.sign(scheme.hash, message),
        }
    }

    /// `None`: graviola cannot check this signature.
    pub fn verify(&self, scheme: Scheme, message: &[u8], signature: &[u8]) -> Option<bool> {
        match self {
            _ if scheme.prehashed => None,
            Self::P256(pair) => pair.verify(scheme.hash, message, signature),
            Self::P384(pair) => pair.verify(scheme.hash, message, signature),
        }
    }
}

impl<C: Curve> Pair<C> {
    fn new(key_type: KeyType, secret: &[u8], public: &[u8]) -> Option<Box<Self>> {
        let public = VerifyingKey::from_x962_uncompressed(public).ok()?;
        let der = (!secret.is_empty()).then(|| ec::secret_der(key_type, secret, true));
        let secret = der.and_then(|der| SigningKey::from_sec1_der(&der.ok()?).ok());
        Some(Box::new(Self { secret, public }))
    }

    #[expect(clippy::disallowed_methods, reason = "the exception that `signature.rs` states")]
    fn sign(&self, hash: HashAlgorithm, message: &[u8]) -> Option<Vec<u8>> {
        let (secret, mut room) = (self.secret.as_ref()?, [0; SIGNATURE_BYTES_MAX]);
        let signature = match hash {
            HashAlgorithm::Sha2_256 => secret.sign::<Sha256>(&[message], &mut room),
            HashAlgorithm::Sha2_384 => secret.sign::<Sha384>(&[message], &mut room),
            HashAlgorithm::Sha2_512 => secret.sign::<Sha512>(&[message], &mut room),
            _ => return None,
        };
        signature.ok().map(<[u8]>::to_vec)
    }

    fn verify(&self, hash: HashAlgorithm, message: &[u8], signature: &[u8]) -> Option<bool> {
        let verdict = match hash {
            HashAlgorithm::Sha2_256 => self.public.verify::<Sha256>(&[message], signature),
            HashAlgorithm::Sha2_384 => self.public.verify::<Sha384>(&[message], signature),
            HashAlgorithm::Sha2_512 => self.public.verify::<Sha512>(&[message], signature),
            _ => return None,
        };
        Some(verdict.is_ok())
    }
}
