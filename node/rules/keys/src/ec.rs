//! ECDSA and key agreement on the three curves of NIST. A private key is its scalar, a public key an uncompressed point.

use aws_lc_rs::agreement::{self, ECDH_P256, ECDH_P384, ECDH_P521, PrivateKey, UnparsedPublicKey};
use aws_lc_rs::digest::{Digest, MAX_OUTPUT_LEN};
use aws_lc_rs::encoding::{AsBigEndian, AsDer, EcPrivateKeyBin, EcPrivateKeyRfc5915Der, Pkcs8V1Der};
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, ECDSA_P521_SHA512_FIXED_SIGNING,
    EcdsaKeyPair, EcdsaSigningAlgorithm, ParsedPublicKey,
};
use conclave_kernel::Error;
use p521::elliptic_curve::Generate as _;
use rand::CryptoRng;
use x509_cert::der::asn1::UintRef;
use x509_cert::der::{Decode as _, Encode as _};
use x509_cert::spki::SubjectPublicKeyInfoRef;
use zeroize::Zeroizing;

use crate::key_type::KeyType;
use crate::malformed;
use crate::scheme::{Marshaling, Scheme};

/// Returns AWS-LC's signing and key agreement algorithms for a key's curve.
fn algorithms(key_type: KeyType) -> (&'static EcdsaSigningAlgorithm, &'static agreement::Algorithm) {
    match key_type {
        KeyType::EcdsaP384 => (&ECDSA_P384_SHA384_FIXED_SIGNING, &ECDH_P384),
        KeyType::EcdsaP521 => (&ECDSA_P521_SHA512_FIXED_SIGNING, &ECDH_P521),
        _ => (&ECDSA_P256_SHA256_FIXED_SIGNING, &ECDH_P256),
    }
}

/// Returns the length in bytes of a private key, of a coordinate, and of each half of a signature.
pub fn scalar_bytes(key_type: KeyType) -> usize {
    match key_type {
        KeyType::EcdsaP384 => 48,
        KeyType::EcdsaP521 => 66,
        _ => 32,
    }
}

/// A key that is ready to sign and to verify.
pub struct Key {
    key_type: KeyType,
    pair: Option<EcdsaKeyPair>,
    public: ParsedPublicKey,
}

impl Key {
    /// Parses a key. `secret` is empty for a key that only verifies.
    pub fn new(key_type: KeyType, secret: &[u8], public: &[u8]) -> Result<Self, Error> {
        let pair = if secret.is_empty() {
            None
        } else {
            let (signing, _) = algorithms(key_type);
            let parsed = EcdsaKeyPair::from_private_key_and_public_key(signing, secret, public);
            Some(parsed.map_err(|_| malformed())?)
        };
        Ok(Self { key_type, pair, public: parse_public(key_type, public)? })
    }

    pub fn has_secret(&self) -> bool {
        self.pair.is_some()
    }

    pub fn sign(&self, scheme: Scheme, input: &[u8], rng: &mut dyn CryptoRng) -> Result<Vec<u8>, Error> {
        let pair = self.pair.as_ref().ok_or_else(malformed)?;
        let hash = scheme.digest(input);
        let fixed = match self.digest(&hash) {
            Some(digest) => pair.sign_digest(&digest).ok().map(|signature| signature.as_ref().to_vec()),
            None => sign_long_digest(pair, &hash, rng),
        };

        let signature = fixed.and_then(|fixed| match scheme.marshaling {
            Marshaling::Jws => Some(fixed),
            Marshaling::Asn1 => {
                let (r, s) = fixed.split_at(fixed.len() / 2);
                [UintRef::new(r).ok()?, UintRef::new(s).ok()?].to_der().ok()
            }
        });
        signature.ok_or_else(malformed)
    }

    /// Verifies a signature of `input`. Returns `None` if the signature is malformed.
    pub fn verify(&self, scheme: Scheme, input: &[u8], signature: &[u8]) -> Option<bool> {
        let fixed = match scheme.marshaling {
            Marshaling::Jws => {
                if signature.len() != 2 * scalar_bytes(self.key_type) {
                    return None;
                }
                signature.to_vec()
            }
            Marshaling::Asn1 => {
                let [r, s] = Vec::<UintRef<'_>>::from_der(signature).ok()?[..] else { return None };
                fixed_signature(self.key_type, r.as_bytes(), s.as_bytes())?
            }
        };

        let hash = scheme.digest(input);
        match self.digest(&hash) {
            Some(digest) => Some(self.public.verify_digest_sig(&digest, &fixed).is_ok()),
            None => verify_long_digest(self.public.as_ref(), &hash, &fixed),
        }
    }

    /// Converts a hash made by any function into the digest that aws-lc-rs expects for this key.
    ///
    /// ECDSA reads the leftmost bits of a hash as a number, whichever function made it (FIPS 186-5, 6.4.1).
    /// aws-lc-rs ties a parsed key to one hash function, so the number is padded to that function's length.
    /// Returns `None` if the number does not fit, which only happens with P-521 and a prehashed input of more
    /// than 64 bytes.
    fn digest(&self, hash: &[u8]) -> Option<Digest> {
        let algorithm = algorithms(self.key_type).0.digest_algorithm();
        let length = algorithm.output_len();
        let number = &hash[..hash.len().min(scalar_bytes(self.key_type))];
        let mut padded = [0; MAX_OUTPUT_LEN];
        padded[length.checked_sub(number.len())?..length].copy_from_slice(number);
        Digest::import_less_safe(&padded[..length], algorithm).ok()
    }
}

/// Signs with RustCrypto's P-521, for a hash that is too long for aws-lc-rs.
fn sign_long_digest(pair: &EcdsaKeyPair, hash: &[u8], rng: &mut dyn CryptoRng) -> Option<Vec<u8>> {
    let key = p521::SecretKey::from_slice(pair.private_key().as_be_bytes().ok()?.as_ref()).ok()?;
    let [key, nonce] =
        [key, p521::SecretKey::generate_from_rng(rng)].map(|key| Zeroizing::new(key.to_nonzero_scalar()));
    Some(ecdsa::hazmat::sign_prehashed(&*key, &*nonce, hash).ok()?.0.to_bytes().to_vec())
}

/// Verifies with RustCrypto's P-521, for a hash that is too long for aws-lc-rs.
fn verify_long_digest(point: &[u8], hash: &[u8], fixed: &[u8]) -> Option<bool> {
    let key = p521::PublicKey::from_sec1_bytes(point).ok()?;
    let signature = p521::ecdsa::Signature::from_slice(fixed).ok()?;
    Some(ecdsa::hazmat::verify_prehashed(&key.to_projective(), hash, &signature).is_ok())
}

/// Encodes the two numbers of a signature in the form of [`Marshaling::Jws`]. Returns `None` if one is too
/// long for the curve.
pub fn fixed_signature(key_type: KeyType, r: &[u8], s: &[u8]) -> Option<Vec<u8>> {
    let zeros = |number: &[u8]| Some(vec![0; scalar_bytes(key_type).checked_sub(number.len())?]);
    Some([&zeros(r)?[..], r, &zeros(s)?, s].concat())
}

/// Generates a private key, and returns it with its public key.
pub fn generate(key_type: KeyType, rng: &mut dyn CryptoRng) -> (Zeroizing<Vec<u8>>, Vec<u8>) {
    let mut secret = Zeroizing::new(vec![0; scalar_bytes(key_type)]);
    loop {
        rng.fill_bytes(&mut secret);
        if key_type == KeyType::EcdsaP521 {
            // 521 bits are 65 bytes and one bit.
            secret[0] &= 1;
        }
        // Rejection sampling (FIPS 186-5, A.2.2): AWS-LC refuses zero, and any scalar that is not below the
        // curve's order.
        if let Ok(public) = public(key_type, &secret) {
            return (secret, public);
        }
    }
}

/// Computes the public point of a private key.
pub fn public(key_type: KeyType, secret: &[u8]) -> Result<Vec<u8>, Error> {
    Ok(parse_secret(key_type, secret)?.compute_public_key().map_err(|_| malformed())?.as_ref().to_vec())
}

/// Computes the shared secret of a key agreement (ECDH). Returns `None` if the peer's point is not on this
/// curve.
pub fn agree(key_type: KeyType, secret: &[u8], peer: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    shared_secret(&parse_secret(key_type, secret).ok()?, peer)
}

pub(crate) fn shared_secret(key: &PrivateKey, peer: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let peer = UnparsedPublicKey::new(key.algorithm(), peer);
    agreement::agree(key, peer, (), |shared| Ok(Zeroizing::new(shared.to_vec()))).ok()
}

/// Encodes a public key as `SubjectPublicKeyInfo`, in DER.
pub fn public_der(key_type: KeyType, public: &[u8]) -> Result<Vec<u8>, Error> {
    Ok(parse_public(key_type, public)?.as_der().map_err(|_| malformed())?.as_ref().to_vec())
}

/// Encodes a private key in DER: as PKCS#8, or with `sec1` in OpenSSL's traditional form (SEC 1).
pub fn secret_der(key_type: KeyType, secret: &[u8], sec1: bool) -> Result<Zeroizing<Vec<u8>>, Error> {
    let key = parse_secret(key_type, secret)?;
    let der = if sec1 {
        AsDer::<EcPrivateKeyRfc5915Der<'_>>::as_der(&key).map(|der| der.as_ref().to_vec())
    } else {
        AsDer::<Pkcs8V1Der<'_>>::as_der(&key).map(|der| der.as_ref().to_vec())
    };
    der.map(Zeroizing::new).map_err(|_| malformed())
}

/// Extracts the scalar from a private key in PKCS#8 or SEC 1. Returns `None` if the key is not valid for this
/// curve.
pub fn secret_in(key_type: KeyType, der: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let key = PrivateKey::from_private_key_der(algorithms(key_type).1, der).ok()?;
    Some(Zeroizing::new(AsBigEndian::<EcPrivateKeyBin<'_>>::as_be_bytes(&key).ok()?.as_ref().to_vec()))
}

/// Extracts the uncompressed point from a `SubjectPublicKeyInfo`. Returns `None` if the point is not on this
/// curve.
pub fn public_in(key_type: KeyType, der: &[u8]) -> Option<Vec<u8>> {
    // AWS-LC alone would also take a bare point, and ignore trailing bytes.
    SubjectPublicKeyInfoRef::from_der(der).ok()?;
    let uncompressed = public_der(key_type, der).ok()?;
    Some(SubjectPublicKeyInfoRef::from_der(&uncompressed).ok()?.subject_public_key.raw_bytes().to_vec())
}

fn parse_secret(key_type: KeyType, secret: &[u8]) -> Result<PrivateKey, Error> {
    PrivateKey::from_private_key(algorithms(key_type).1, secret).map_err(|_| malformed())
}

fn parse_public(key_type: KeyType, public: &[u8]) -> Result<ParsedPublicKey, Error> {
    ParsedPublicKey::new(algorithms(key_type).0.verification_algorithm(), public).map_err(|_| malformed())
}
