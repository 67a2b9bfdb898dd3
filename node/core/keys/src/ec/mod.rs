//! ECDSA and key agreement on the three curves of NIST.

#[cfg(target_arch = "x86_64")]
pub(crate) mod tuned;

use std::convert::Infallible;

use conclave_kernel::Error;
use p256::ecdsa::signature::rand_core::TryCryptoRng;
use p256::elliptic_curve::Generate as _;
use p256::elliptic_curve::sec1::ToSec1Point as _;
use p256::pkcs8::{DecodePrivateKey as _, DecodePublicKey as _, EncodePrivateKey as _, EncodePublicKey as _};
use rand::CryptoRng;
use zeroize::Zeroizing;

use crate::key_type::KeyType;
use crate::malformed;
use crate::scheme::{Marshaling, Scheme};

/// Runs an expression with the crate of a key's curve.
macro_rules! on_curve {
    ($key_type:expr, $curve:ident => $run:expr) => {
        match $key_type {
            KeyType::EcdsaP384 => {
                use p384 as $curve;
                $run
            }
            KeyType::EcdsaP521 => {
                use p521 as $curve;
                $run
            }
            _ => {
                use p256 as $curve;
                $run
            }
        }
    };
}

/// A new private key, as its number.
pub fn generate(
    key_type: KeyType,
    rng: &mut (impl TryCryptoRng<Error = Infallible> + ?Sized),
) -> Zeroizing<Vec<u8>> {
    on_curve!(key_type, curve => {
        let key = curve::SecretKey::generate_from_rng(rng);
        Zeroizing::new(key.to_bytes().to_vec())
    })
}

/// The public key, as an uncompressed point.
pub fn public(key_type: KeyType, secret: &[u8]) -> Result<Vec<u8>, Error> {
    on_curve!(key_type, curve => {
        let key = curve::SecretKey::from_slice(secret).map_err(|_| malformed())?;
        Ok(key.public_key().to_sec1_point(false).as_bytes().to_vec())
    })
}

/// A key that is ready to sign and to verify.
pub struct Key {
    key_type: KeyType,
    /// The portable libraries compute nothing in advance, so they take the key as it is stored.
    secret: Zeroizing<Vec<u8>>,
    public: Vec<u8>,
    #[cfg(target_arch = "x86_64")]
    tuned: Option<tuned::Key>,
}

impl Key {
    /// `secret` is empty for a key that only verifies.
    pub fn new(key_type: KeyType, secret: &[u8], public: &[u8]) -> Self {
        Self {
            key_type,
            secret: Zeroizing::new(secret.to_vec()),
            public: public.to_vec(),
            #[cfg(target_arch = "x86_64")]
            tuned: tuned::Key::new(key_type, secret, public),
        }
    }

    pub fn has_secret(&self) -> bool {
        !self.secret.is_empty()
    }

    pub fn sign(&self, scheme: Scheme, input: &[u8], rng: &mut dyn CryptoRng) -> Result<Vec<u8>, Error> {
        on_curve!(self.key_type, curve => {
            let marshal = |signature: curve::ecdsa::Signature| match scheme.marshaling {
                Marshaling::Asn1 => signature.to_der().as_bytes().to_vec(),
                Marshaling::Jws => signature.to_bytes().to_vec(),
            };
            #[cfg(target_arch = "x86_64")]
            if let Some(numbers) = self.tuned.as_ref().and_then(|tuned| tuned.sign(scheme, input)) {
                return curve::ecdsa::Signature::from_slice(&numbers).map(marshal).map_err(|_| malformed());
            }
            let key = curve::SecretKey::from_slice(&self.secret).map_err(|_| malformed())?;
            let (key, hash) = (Zeroizing::new(key.to_nonzero_scalar()), scheme.digest(input));
            loop {
                let once = Zeroizing::new(curve::SecretKey::generate_from_rng(rng).to_nonzero_scalar());
                // About one in 2^256 numbers cannot be used to sign.
                if let Ok((signature, _)) = ecdsa::hazmat::sign_prehashed(&*key, &*once, &hash) {
                    return Ok(marshal(signature));
                }
            }
        })
    }

    /// Whether the key's holder signed the input. `None`: the signature is malformed.
    pub fn verify(&self, scheme: Scheme, input: &[u8], signature: &[u8]) -> Result<Option<bool>, Error> {
        on_curve!(self.key_type, curve => {
            let signature = match scheme.marshaling {
                Marshaling::Asn1 => curve::ecdsa::Signature::from_der(signature),
                Marshaling::Jws => curve::ecdsa::Signature::from_slice(signature),
            };
            let Ok(signature) = signature else { return Ok(None) };
            #[cfg(target_arch = "x86_64")]
            if let Some(tuned) = &self.tuned
                && let Some(is_valid) = tuned.verify(scheme, input, &signature.to_bytes())
            {
                return Ok(Some(is_valid));
            }
            let key = curve::PublicKey::from_sec1_bytes(&self.public).map_err(|_| malformed())?;
            let hash = scheme.digest(input);
            Ok(Some(ecdsa::hazmat::verify_prehashed(&key.to_projective(), &hash, &signature).is_ok()))
        })
    }
}

/// The shared secret of a key agreement (ECDH).
///
/// # Errors
/// [`Error::Invalid`]: the peer's key is not on this curve.
pub fn agree(key_type: KeyType, secret: &[u8], peer_pem: &str) -> Result<Zeroizing<Vec<u8>>, Error> {
    on_curve!(key_type, curve => {
        let key = curve::SecretKey::from_slice(secret).map_err(|_| malformed())?;
        let peer = curve::PublicKey::from_public_key_pem(peer_pem.trim());
        let peer = peer.map_err(|_| Error::invalid(format!(
            "peer_public_key must be a public key (PEM) on the curve of the base key, {}", key_type.name()
        )))?;
        Ok(Zeroizing::new(key.diffie_hellman(&peer).raw_secret_bytes().to_vec()))
    })
}

/// `SubjectPublicKeyInfo`, in DER.
pub fn public_der(key_type: KeyType, public: &[u8]) -> Result<Vec<u8>, Error> {
    on_curve!(key_type, curve => {
        let key = curve::PublicKey::from_sec1_bytes(public).map_err(|_| malformed())?;
        Ok(key.to_public_key_der().map_err(|_| malformed())?.into_vec())
    })
}

/// PKCS#8, in DER; or with `sec1` the form that older programs of OpenSSL's write.
pub fn secret_der(key_type: KeyType, secret: &[u8], sec1: bool) -> Result<Zeroizing<Vec<u8>>, Error> {
    on_curve!(key_type, curve => {
        let key = curve::SecretKey::from_slice(secret).map_err(|_| malformed())?;
        if sec1 {
            return key.to_sec1_der().map_err(|_| malformed());
        }
        Ok(key.to_pkcs8_der().map_err(|_| malformed())?.to_bytes())
    })
}

/// The number in a private key, in PKCS#8 or as in SEC 1; `None`: it is not valid for this curve.
pub fn secret_in(key_type: KeyType, der: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    on_curve!(key_type, curve => {
        let key = curve::SecretKey::from_pkcs8_der(der).ok();
        let key = key.or_else(|| curve::SecretKey::from_sec1_der(der).ok())?;
        Some(Zeroizing::new(key.to_bytes().to_vec()))
    })
}

/// The point in a public key; `None`: it is not on this curve.
pub fn public_in(key_type: KeyType, der: &[u8]) -> Option<Vec<u8>> {
    on_curve!(key_type, curve => {
        let key = curve::PublicKey::from_public_key_der(der).ok()?;
        Some(key.to_sec1_point(false).as_bytes().to_vec())
    })
}
