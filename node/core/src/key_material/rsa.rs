//! RSA: signatures (PSS and PKCS#1 v1.5) and encryption (OAEP with SHA-256, as in OpenBao).

use ::rsa::pkcs1::{DecodeRsaPrivateKey as _, EncodeRsaPrivateKey as _};
use ::rsa::pkcs8::{
    DecodePrivateKey as _, DecodePublicKey as _, EncodePrivateKey as _, EncodePublicKey as _,
};
use ::rsa::traits::PublicKeyParts as _;
use ::rsa::{Oaep, Pkcs1v15Sign, PrivateKey, Pss, PublicKey};
use rand::CryptoRng;
use sha2::Sha256;
use zeroize::Zeroizing;

use super::hash::{HashAlgorithm, with_digest};
use super::key_type::KeyType;
use super::malformed;
use crate::error::Error;

/// How a hash is padded before it is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Padding {
    Pss(Salt),
    Pkcs1v15,
}

/// How long the salt of PSS is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Salt {
    /// The longest possible salt; verification accepts any length.
    Auto,
    AsHash,
    Bytes(usize),
}

/// A private key of this type, and its public half, in DER.
///
/// # Errors
/// [`Error::Corrupt`]: it cannot be written, which never happens.
pub fn generate(key_type: KeyType, rng: &mut dyn CryptoRng) -> Result<(Zeroizing<Vec<u8>>, Vec<u8>), Error> {
    let key = PrivateKey::new(rng, key_type.key_bytes() * 8).map_err(|_| malformed())?;
    Ok((secret_der(&key)?, public_der(key.as_public_key())?))
}

/// # Errors
/// [`Error::Corrupt`].
pub fn private(der: &[u8]) -> Result<PrivateKey, Error> {
    PrivateKey::from_pkcs8_der(der).map_err(|_| malformed())
}

/// # Errors
/// [`Error::Corrupt`].
pub fn public(der: &[u8]) -> Result<PublicKey, Error> {
    PublicKey::from_public_key_der(der).map_err(|_| malformed())
}

/// PKCS#8.
///
/// # Errors
/// [`Error::Corrupt`]: it cannot be written, which never happens.
pub fn secret_der(key: &PrivateKey) -> Result<Zeroizing<Vec<u8>>, Error> {
    Ok(key.to_pkcs8_der().map_err(|_| malformed())?.to_bytes())
}

/// The form that older programs of OpenSSL's write.
///
/// # Errors
/// [`Error::Corrupt`]: it cannot be written, which never happens.
pub fn pkcs1_der(key: &PrivateKey) -> Result<Zeroizing<Vec<u8>>, Error> {
    Ok(key.to_pkcs1_der().map_err(|_| malformed())?.to_bytes())
}

/// `SubjectPublicKeyInfo`.
///
/// # Errors
/// [`Error::Corrupt`]: it cannot be written, which never happens.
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
pub fn encrypt(key: &PublicKey, text: &[u8], rng: &mut dyn CryptoRng) -> Result<Vec<u8>, Error> {
    key.encrypt(rng, Oaep::<Sha256>::new(), text).map_err(|_| {
        let bytes_max = key.size().saturating_sub(2 * 32 + 2);
        Error::invalid(format!(
            "the plaintext is too long for an RSA key of this size, which takes {bytes_max} bytes: encrypt \
             a data key with it (datakey/) and the text with that"
        ))
    })
}

/// The text; `None`: it was not encrypted for this key.
pub fn decrypt(key: &PrivateKey, sealed: &[u8], rng: &mut dyn CryptoRng) -> Option<Zeroizing<Vec<u8>>> {
    key.decrypt_blinded(rng, Oaep::<Sha256>::new(), sealed).ok().map(Zeroizing::new)
}

/// Decrypts with OAEP and any of its hashes: imported keys are wrapped like this.
pub fn unwrap_key(
    key: &PrivateKey,
    hash: HashAlgorithm,
    sealed: &[u8],
    rng: &mut dyn CryptoRng,
) -> Option<Zeroizing<Vec<u8>>> {
    with_digest!(hash, D => key.decrypt_blinded(rng, Oaep::<D>::new(), sealed).ok().map(Zeroizing::new), none => None)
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

/// Signs what `hash` has made of a message.
///
/// # Errors
/// [`Error::Invalid`]: it is not as long as such a hash, or the salt is too long.
pub fn sign(
    key: &PrivateKey,
    hash: HashAlgorithm,
    padding: Padding,
    hashed: &[u8],
    rng: &mut dyn CryptoRng,
) -> Result<Vec<u8>, Error> {
    let refused = |_| {
        Error::invalid(
            "with prehashed=true, the input must be a hash made with hash_algorithm: its length is wrong",
        )
    };
    match padding {
        Padding::Pkcs1v15 => with_digest!(
            hash,
            D => key.sign_with_rng(rng, Pkcs1v15Sign::new::<D>(), hashed).map_err(refused),
            none => key.sign_with_rng(rng, Pkcs1v15Sign::new_unprefixed(), hashed).map_err(refused)
        ),
        Padding::Pss(salt) => {
            let salt = salt_bytes(salt, key.size(), hash.digest(&[]).len())?;
            with_digest!(
                hash,
                D => key.sign_with_rng(rng, Pss::<D>::new_with_salt(salt), hashed).map_err(refused),
                none => Err(Error::invalid("PSS needs a hash algorithm"))
            )
        }
    }
}

/// Whether the key's holder signed what `hash` has made of a message.
///
/// # Errors
/// [`Error::Invalid`]: the salt is longer than there can be.
pub fn verify(
    key: &PublicKey,
    hash: HashAlgorithm,
    padding: Padding,
    hashed: &[u8],
    signature: &[u8],
) -> Result<bool, Error> {
    match padding {
        Padding::Pkcs1v15 => Ok(with_digest!(
            hash,
            D => key.verify(Pkcs1v15Sign::new::<D>(), hashed, signature).is_ok(),
            none => key.verify(Pkcs1v15Sign::new_unprefixed(), hashed, signature).is_ok()
        )),
        Padding::Pss(salt) => {
            let exact = match salt {
                Salt::Auto => None,
                salt => Some(salt_bytes(salt, key.size(), hash.digest(&[]).len())?),
            };
            Ok(with_digest!(
                hash,
                D => {
                    let scheme = Pss::<D> { salt_len: exact, ..Pss::new() };
                    key.verify(scheme, hashed, signature).is_ok()
                },
                none => false
            ))
        }
    }
}
