//! RSA: signatures (PSS and PKCS#1 v1.5) and encryption (OAEP with SHA-256, and PKCS#1 v1.5).

use ::rsa::pkcs1::{DecodeRsaPrivateKey as _, EncodeRsaPrivateKey as _};
use ::rsa::pkcs8::{
    DecodePrivateKey as _, DecodePublicKey as _, EncodePrivateKey as _, EncodePublicKey as _,
};
use ::rsa::traits::{PublicKeyParts as _, SignatureScheme as _};
use ::rsa::{Oaep, Pkcs1v15Encrypt, Pkcs1v15Sign, PrivateKey, Pss, PublicKey};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self as tuned, RsaEncoding, RsaKeyPair, RsaParameters, RsaPublicKeyComponents};
use conclave_kernel::Error;
use conclave_kernel::effect::RsaKey;
use rand::CryptoRng;
use sha2::Sha256;
use zeroize::Zeroizing;

use crate::hash::{HashAlgorithm, with_digest};
use crate::key_type::KeyType;
use crate::malformed;
use crate::scheme::{Padding, Salt, Scheme};

/// How a text is padded before it is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EncryptionPadding {
    Oaep,
    Pkcs1v15,
}

/// A private key that is ready for use.
pub struct Secret {
    portable: PrivateKey,
    /// `None`: ring does not take this key. It wants two primes of one length, and an exponent from 65,537 on.
    tuned: Option<RsaKeyPair>,
}

impl Secret {
    /// From PKCS#8.
    pub fn new(der: &[u8]) -> Result<Self, Error> {
        Ok(Self { portable: private(der)?, tuned: RsaKeyPair::from_pkcs8(der).ok() })
    }

    #[cfg(test)]
    pub fn is_tuned(&self) -> bool {
        self.tuned.is_some()
    }
}

/// A private key of this type, and its public half, in DER.
pub fn generate(key_type: KeyType, rng: &mut dyn CryptoRng) -> Result<(Zeroizing<Vec<u8>>, Vec<u8>), Error> {
    generate_bits(key_type.key_bytes() * 8, rng).map(|key| (key.secret, key.public))
}

/// The work of [`Effect::RsaKey`](conclave_kernel::effect::Effect::RsaKey).
pub fn generate_bits(bits: usize, rng: &mut dyn CryptoRng) -> Result<RsaKey, Error> {
    let key = PrivateKey::new(rng, bits).map_err(|_| malformed())?;
    Ok(RsaKey { bits, secret: secret_der(&key)?, public: public_der(key.as_public_key())? })
}

pub fn private(der: &[u8]) -> Result<PrivateKey, Error> {
    PrivateKey::from_pkcs8_der(der).map_err(|_| malformed())
}

pub fn public(der: &[u8]) -> Result<PublicKey, Error> {
    PublicKey::from_public_key_der(der).map_err(|_| malformed())
}

/// PKCS#8.
pub fn secret_der(key: &PrivateKey) -> Result<Zeroizing<Vec<u8>>, Error> {
    Ok(key.to_pkcs8_der().map_err(|_| malformed())?.to_bytes())
}

/// The form that older programs of OpenSSL's write.
pub fn pkcs1_der(key: &PrivateKey) -> Result<Zeroizing<Vec<u8>>, Error> {
    Ok(key.to_pkcs1_der().map_err(|_| malformed())?.to_bytes())
}

/// `SubjectPublicKeyInfo`.
pub fn public_der(key: &PublicKey) -> Result<Vec<u8>, Error> {
    Ok(key.to_public_key_der().map_err(|_| malformed())?.into_vec())
}

/// An imported private key, in PKCS#8 or PKCS#1; `None`: it is malformed, or not of this size.
pub fn private_in(key_type: KeyType, der: &[u8]) -> Option<PrivateKey> {
    let key = PrivateKey::from_pkcs8_der(der).or_else(|_| PrivateKey::from_pkcs1_der(der)).ok()?;
    (key.size() == key_type.key_bytes() && key.validate().is_ok()).then_some(key)
}

/// The same of a public key.
pub fn public_in(key_type: KeyType, der: &[u8]) -> Option<PublicKey> {
    PublicKey::from_public_key_der(der).ok().filter(|key| key.size() == key_type.key_bytes())
}

/// Encrypts a text that is much shorter than the key.
///
/// # Errors
/// [`Error::Invalid`]: the text is too long.
pub fn encrypt(
    key: &PublicKey,
    padding: EncryptionPadding,
    text: &[u8],
    rng: &mut dyn CryptoRng,
) -> Result<Vec<u8>, Error> {
    let (sealed, padding_bytes) = match padding {
        EncryptionPadding::Oaep => (key.encrypt(rng, Oaep::<Sha256>::new(), text), 2 * 32 + 2),
        EncryptionPadding::Pkcs1v15 => (key.encrypt(rng, Pkcs1v15Encrypt, text), 11),
    };
    sealed.map_err(|_| {
        let bytes_max = key.size().saturating_sub(padding_bytes);
        Error::invalid(format!(
            "the plaintext is too long for an RSA key of this size, which takes {bytes_max} bytes: encrypt \
             a data key with it (datakey/) and the text with that"
        ))
    })
}

/// The text; `None`: it was not encrypted for this key.
///
/// With PKCS#1 v1.5, wrong padding gives random bytes instead of `None` (implicit rejection, as in OpenSSL): a caller who can tell
/// the two apart can decrypt and sign with the key (Bleichenbacher). So that a ciphertext with OAEP is not turned into such bytes
/// by a wrong setting, OAEP is always tried first.
pub fn decrypt(
    key: &Secret,
    padding: EncryptionPadding,
    sealed: &[u8],
    rng: &mut dyn CryptoRng,
) -> Option<Zeroizing<Vec<u8>>> {
    let text = match key.portable.decrypt_blinded(rng, Oaep::<Sha256>::new(), sealed) {
        Err(_) if padding == EncryptionPadding::Pkcs1v15 => {
            key.portable.decrypt_blinded(rng, Pkcs1v15Encrypt, sealed)
        }
        text => text,
    };
    text.ok().map(Zeroizing::new)
}

/// Decrypts with OAEP and any of its hashes: imported keys are wrapped like this.
pub fn unwrap_key(
    key: &Secret,
    hash: HashAlgorithm,
    sealed: &[u8],
    rng: &mut dyn CryptoRng,
) -> Option<Zeroizing<Vec<u8>>> {
    with_digest!(hash, D => key.portable.decrypt_blinded(rng, Oaep::<D>::new(), sealed).ok().map(Zeroizing::new), none => None)
}

/// The reverse of [`unwrap_key`].
pub fn wrap_key(
    key: &PublicKey,
    hash: HashAlgorithm,
    text: &[u8],
    rng: &mut dyn CryptoRng,
) -> Option<Vec<u8>> {
    with_digest!(hash, D => key.encrypt(rng, Oaep::<D>::new(), text).ok(), none => None)
}

fn salt_bytes(salt: Salt, key_bytes: usize, hash_bytes: usize) -> Result<usize, Error> {
    let longest = key_bytes.saturating_sub(2 + hash_bytes);
    match salt {
        Salt::Auto => Ok(longest),
        Salt::AsHash => Ok(hash_bytes),
        Salt::Bytes(bytes) if bytes <= longest => Ok(bytes),
        Salt::Bytes(_) => {
            Err(Error::invalid(format!("salt_length is at most {longest} for this key and hash")))
        }
    }
}

/// Ring's names for a scheme, to sign and to verify; `None`: it does not have it.
fn tuned_scheme(scheme: Scheme) -> Option<(&'static dyn RsaEncoding, &'static RsaParameters)> {
    use HashAlgorithm::{Sha2_256, Sha2_384, Sha2_512};
    const PSS: Padding = Padding::Pss(Salt::AsHash);
    let as_hash = Padding::Pss(Salt::Bytes(scheme.hash.digest(&[]).len()));
    let padding = if scheme.padding == as_hash { PSS } else { scheme.padding };
    match (padding, scheme.hash) {
        _ if scheme.prehashed => None,
        (Padding::Pkcs1v15, Sha2_256) => Some((&tuned::RSA_PKCS1_SHA256, &tuned::RSA_PKCS1_2048_8192_SHA256)),
        (Padding::Pkcs1v15, Sha2_384) => Some((&tuned::RSA_PKCS1_SHA384, &tuned::RSA_PKCS1_2048_8192_SHA384)),
        (Padding::Pkcs1v15, Sha2_512) => Some((&tuned::RSA_PKCS1_SHA512, &tuned::RSA_PKCS1_2048_8192_SHA512)),
        (PSS, Sha2_256) => Some((&tuned::RSA_PSS_SHA256, &tuned::RSA_PSS_2048_8192_SHA256)),
        (PSS, Sha2_384) => Some((&tuned::RSA_PSS_SHA384, &tuned::RSA_PSS_2048_8192_SHA384)),
        (PSS, Sha2_512) => Some((&tuned::RSA_PSS_SHA512, &tuned::RSA_PSS_2048_8192_SHA512)),
        _ => None,
    }
}

/// Signs without blinding, as ring and Go do: the arithmetic takes constant time, and what is raised to the private exponent
/// is a padded hash, which no caller can choose freely. Decryptions, where a caller can, are blinded.
///
/// # Errors
/// [`Error::Invalid`]: a prehashed input is not as long as such a hash, or the salt is too long.
pub fn sign(key: &Secret, scheme: Scheme, input: &[u8], rng: &mut dyn CryptoRng) -> Result<Vec<u8>, Error> {
    if let (Some(pair), Some((encoding, _))) = (&key.tuned, tuned_scheme(scheme)) {
        let mut signature = vec![0; pair.public().modulus_len()];
        #[expect(clippy::disallowed_methods, reason = "the exception that `signature.rs` states")]
        let system = SystemRandom::new();
        pair.sign(encoding, &system, input, &mut signature).map_err(|_| malformed())?;
        return Ok(signature);
    }
    let (key, hash, hashed) = (&key.portable, scheme.hash, scheme.digest(input));
    let signature = match scheme.padding {
        Padding::Pkcs1v15 => with_digest!(
            hash,
            D => Pkcs1v15Sign::new::<D>().sign(None::<&mut dyn CryptoRng>, key, &hashed),
            // Without a hash, the caller chooses nearly all bytes.
            none => key.sign_with_rng(rng, Pkcs1v15Sign::new_unprefixed(), &hashed)
        ),
        Padding::Pss(salt) => {
            let salt = salt_bytes(salt, key.size(), hash.digest(&[]).len())?;
            with_digest!(
                hash,
                D => key.sign_with_rng(rng, Pss::<D> { blinded: false, ..Pss::new_with_salt(salt) }, &hashed),
                none => return Err(Error::invalid("PSS needs a hash algorithm"))
            )
        }
    };
    signature.map_err(|_| {
        Error::invalid(
            "with prehashed=true, the input must be a hash made with hash_algorithm: its length is wrong",
        )
    })
}

/// Whether the key's holder signed the input.
///
/// # Errors
/// [`Error::Invalid`]: the salt is longer than there can be.
pub fn verify(key: &PublicKey, scheme: Scheme, input: &[u8], signature: &[u8]) -> Result<bool, Error> {
    if let Some((_, parameters)) = tuned_scheme(scheme) {
        let components = RsaPublicKeyComponents { n: key.n_bytes(), e: key.e_bytes() };
        // Ring's refusal does not tell a wrong signature from a key that it does not take.
        if components.verify(parameters, input, signature).is_ok() {
            return Ok(true);
        }
    }
    let (hash, hashed) = (scheme.hash, scheme.digest(input));
    match scheme.padding {
        Padding::Pkcs1v15 => Ok(with_digest!(
            hash,
            D => key.verify(Pkcs1v15Sign::new::<D>(), &hashed, signature).is_ok(),
            none => key.verify(Pkcs1v15Sign::new_unprefixed(), &hashed, signature).is_ok()
        )),
        Padding::Pss(salt) => {
            let exact = match salt {
                Salt::Auto => None,
                salt => Some(salt_bytes(salt, key.size(), hash.digest(&[]).len())?),
            };
            Ok(with_digest!(
                hash,
                D => key.verify(Pss::<D> { salt_len: exact, ..Pss::new() }, &hashed, signature).is_ok(),
                none => false
            ))
        }
    }
}
