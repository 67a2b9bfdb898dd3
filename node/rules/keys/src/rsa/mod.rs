//! RSA: keys, encryption and signatures. `signature.rs` lists what AWS-LC computes and what is left to the `rsa` crate.
//!
//! Every private operation is blinded: AWS-LC always does that, and the `rsa` crate when it is given a random source. Its
//! methods without one are banned in `.clippy.toml`.

use std::sync::OnceLock;

use ::rsa::pkcs1::{DecodeRsaPrivateKey as _, EncodeRsaPrivateKey as _};
use ::rsa::pkcs8::{
    DecodePrivateKey as _, DecodePublicKey as _, EncodePrivateKey as _, EncodePublicKey as _,
};
use ::rsa::traits::PublicKeyParts as _;
use ::rsa::{Oaep, Pkcs1v15Encrypt, Pkcs1v15Sign, PrivateKey, Pss, PublicKey};
use aws_lc_rs::digest::Digest;
use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::{
    KeyPair, KeySize, OAEP_SHA1_MGF1SHA1, OAEP_SHA256_MGF1SHA256, OAEP_SHA384_MGF1SHA384,
    OAEP_SHA512_MGF1SHA512, OaepAlgorithm, OaepPrivateDecryptingKey, OaepPublicEncryptingKey,
    Pkcs1PublicEncryptingKey, PrivateDecryptingKey, PublicEncryptingKey, RsaParameters, RsaPssSaltLength,
    RsaSignaturePadding,
};
use aws_lc_rs::signature::{KeyPair as _, RsaSignatureEncoding, VerificationAlgorithm as _};
use conclave_kernel::Error;
use conclave_kernel::effect::RsaKey;
use rand::CryptoRng;
use zeroize::Zeroizing;

use crate::hash::{HashAlgorithm, with_digest};
use crate::key_type::KeyType;
use crate::malformed;
use crate::scheme::{Padding, Salt, Scheme};

/// How a text is padded before it is encrypted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, conclave_schema::Choice)]
pub enum EncryptionPadding {
    Oaep,
    Pkcs1v15,
}

/// A private key that is ready for use.
pub struct Secret {
    der: Zeroizing<Vec<u8>>,
    modulus_bytes: usize,
    /// The key as AWS-LC uses it, or `None` if AWS-LC refuses the key. Some generators make moduli that are
    /// slightly shorter than 2,048 bits.
    aws_lc: Option<(KeyPair, OaepPrivateDecryptingKey)>,
    /// The key for the `rsa` crate. It is parsed on first use, because most keys never need it.
    fallback: OnceLock<Option<PrivateKey>>,
}

impl Secret {
    /// Parses a private key from PKCS#8.
    pub fn new(der: &[u8]) -> Result<Self, Error> {
        let decrypting = PrivateDecryptingKey::from_pkcs8(der).ok();
        let aws_lc = KeyPair::from_pkcs8(der)
            .ok()
            .zip(decrypting.and_then(|key| OaepPrivateDecryptingKey::new(key).ok()));
        let modulus_bytes = match &aws_lc {
            Some((pair, _)) => pair.public_modulus_len(),
            None => private(der)?.size(),
        };
        Ok(Self { der: der.to_vec().into(), modulus_bytes, aws_lc, fallback: OnceLock::new() })
    }

    fn fallback(&self) -> Option<&PrivateKey> {
        self.fallback.get_or_init(|| private(&self.der).ok()).as_ref()
    }
}

/// A public key that is ready for use.
pub struct Public {
    der: Vec<u8>,
    modulus_bytes: usize,
    /// The key as AWS-LC uses it, or `None` if it has fewer than 2,048 bits.
    aws_lc: Option<PublicEncryptingKey>,
}

impl Public {
    /// Parses a public key from `SubjectPublicKeyInfo`.
    pub fn new(der: &[u8]) -> Result<Self, Error> {
        let aws_lc = PublicEncryptingKey::from_der(der).ok();
        let modulus_bytes = match &aws_lc {
            Some(key) => key.key_size_bytes(),
            None => public(der)?.size(),
        };
        Ok(Self { der: der.to_vec(), modulus_bytes, aws_lc })
    }

    pub fn modulus_bytes(&self) -> usize {
        self.modulus_bytes
    }
}

/// Generates a key. This is also what [`Effect::RsaKey`](conclave_kernel::effect::Effect::RsaKey) runs.
pub fn generate(bits: usize) -> Result<RsaKey, Error> {
    let size = [KeySize::Rsa2048, KeySize::Rsa3072, KeySize::Rsa4096]
        .into_iter()
        .find(|size| size.len() * 8 == bits);
    let size = size.ok_or_else(|| Error::invalid("an RSA key must have 2048, 3072 or 4096 bits"))?;
    let encoded = KeyPair::generate(size).and_then(|pair| Ok((pair.as_der()?, pair.public_key().as_der()?)));
    let (secret, public) = encoded.map_err(|_| malformed())?;
    Ok(RsaKey { bits, secret: secret.as_ref().to_vec().into(), public: public.as_ref().to_vec() })
}

pub fn private(der: &[u8]) -> Result<PrivateKey, Error> {
    PrivateKey::from_pkcs8_der(der).map_err(|_| malformed())
}

pub fn public(der: &[u8]) -> Result<PublicKey, Error> {
    PublicKey::from_public_key_der(der).map_err(|_| malformed())
}

/// Encodes a private key as PKCS#8.
pub fn secret_der(key: &PrivateKey) -> Result<Zeroizing<Vec<u8>>, Error> {
    Ok(key.to_pkcs8_der().map_err(|_| malformed())?.to_bytes())
}

/// Encodes a private key as PKCS#1, OpenSSL's traditional form.
pub fn pkcs1_der(key: &PrivateKey) -> Result<Zeroizing<Vec<u8>>, Error> {
    Ok(key.to_pkcs1_der().map_err(|_| malformed())?.to_bytes())
}

/// Encodes a public key as `SubjectPublicKeyInfo`.
pub fn public_der(key: &PublicKey) -> Result<Vec<u8>, Error> {
    Ok(key.to_public_key_der().map_err(|_| malformed())?.into_vec())
}

/// Parses an imported private key in PKCS#8 or PKCS#1. Returns `None` if it is malformed, or not of this
/// type's size.
pub fn private_in(key_type: KeyType, der: &[u8]) -> Option<PrivateKey> {
    let key = PrivateKey::from_pkcs8_der(der).or_else(|_| PrivateKey::from_pkcs1_der(der)).ok()?;
    if key.size() != key_type.key_bytes() || key.validate().is_err() {
        return None;
    }
    Some(key)
}

/// Parses an imported public key. Returns `None` if it is malformed, or not of this type's size.
pub fn public_in(key_type: KeyType, der: &[u8]) -> Option<PublicKey> {
    PublicKey::from_public_key_der(der).ok().filter(|key| key.size() == key_type.key_bytes())
}

/// Encrypts a text that is much shorter than the key.
///
/// # Errors
/// [`Error::Invalid`]: the text is too long.
pub fn encrypt(
    key: &Public,
    padding: EncryptionPadding,
    text: &[u8],
    rng: &mut dyn CryptoRng,
) -> Result<Vec<u8>, Error> {
    let (sealed, padding_bytes) = match padding {
        EncryptionPadding::Oaep => (encrypt_oaep(key, HashAlgorithm::Sha2_256, text, rng), 2 * 32 + 2),
        EncryptionPadding::Pkcs1v15 => (encrypt_pkcs1v15(key, text, rng), 11),
    };
    sealed.ok_or_else(|| {
        let bytes_max = key.modulus_bytes.saturating_sub(padding_bytes);
        Error::invalid(format!(
            "the plaintext is too long for an RSA key of this size, which takes {bytes_max} bytes: encrypt \
             a data key with it (datakey/) and the text with that"
        ))
    })
}

fn encrypt_pkcs1v15(key: &Public, text: &[u8], rng: &mut dyn CryptoRng) -> Option<Vec<u8>> {
    let Some(aws_lc) = key.aws_lc.clone() else {
        return public(&key.der).ok()?.encrypt(rng, Pkcs1v15Encrypt, text).ok();
    };
    let mut sealed = vec![0; key.modulus_bytes];
    Pkcs1PublicEncryptingKey::new(aws_lc).ok()?.encrypt(text, &mut sealed).ok()?;
    Some(sealed)
}

/// Encrypts with OAEP padding. Returns `None` if the text is too long for this key and hash.
pub fn encrypt_oaep(
    key: &Public,
    hash: HashAlgorithm,
    text: &[u8],
    rng: &mut dyn CryptoRng,
) -> Option<Vec<u8>> {
    let (Some(aws_lc), Some(algorithm)) = (key.aws_lc.clone(), oaep_algorithm(hash)) else {
        let key = public(&key.der).ok()?;
        return with_digest!(hash, D => key.encrypt(rng, Oaep::<D>::new(), text).ok(), none => None);
    };
    let mut sealed = vec![0; key.modulus_bytes];
    OaepPublicEncryptingKey::new(aws_lc).ok()?.encrypt(algorithm, text, &mut sealed, None).ok()?;
    Some(sealed)
}

/// Decrypts a ciphertext. Returns `None` if it was not encrypted for this key.
///
/// With PKCS#1 v1.5, wrong padding gives random bytes instead of `None` (implicit rejection, as in OpenSSL).
/// A caller who could tell the two apart could decrypt and sign with the key (Bleichenbacher). OAEP is always
/// tried first, so that a wrong setting does not turn an OAEP ciphertext into such random bytes.
pub fn decrypt(
    key: &Secret,
    padding: EncryptionPadding,
    sealed: &[u8],
    rng: &mut dyn CryptoRng,
) -> Option<Zeroizing<Vec<u8>>> {
    match decrypt_oaep(key, HashAlgorithm::Sha2_256, sealed, rng) {
        // Use the `rsa` crate, because aws-lc-rs does not promise implicit rejection.
        None if padding == EncryptionPadding::Pkcs1v15 => {
            key.fallback()?.decrypt_blinded(rng, Pkcs1v15Encrypt, sealed).ok().map(Zeroizing::new)
        }
        text => text,
    }
}

pub fn decrypt_oaep(
    key: &Secret,
    hash: HashAlgorithm,
    sealed: &[u8],
    rng: &mut dyn CryptoRng,
) -> Option<Zeroizing<Vec<u8>>> {
    let (Some((_, aws_lc)), Some(algorithm)) = (&key.aws_lc, oaep_algorithm(hash)) else {
        let key = key.fallback()?;
        let text =
            with_digest!(hash, D => key.decrypt_blinded(rng, Oaep::<D>::new(), sealed).ok(), none => None);
        return text.map(Zeroizing::new);
    };
    let mut text = Zeroizing::new(vec![0; key.modulus_bytes]);
    let length = aws_lc.decrypt(algorithm, sealed, &mut text, None).ok()?.len();
    text.truncate(length);
    Some(text)
}

fn oaep_algorithm(hash: HashAlgorithm) -> Option<&'static OaepAlgorithm> {
    match hash {
        HashAlgorithm::Sha1 => Some(&OAEP_SHA1_MGF1SHA1),
        HashAlgorithm::Sha2_256 => Some(&OAEP_SHA256_MGF1SHA256),
        HashAlgorithm::Sha2_384 => Some(&OAEP_SHA384_MGF1SHA384),
        HashAlgorithm::Sha2_512 => Some(&OAEP_SHA512_MGF1SHA512),
        _ => None,
    }
}

/// Signs `input`, with AWS-LC if it supports the key and the scheme, and otherwise with the `rsa` crate.
///
/// # Errors
/// [`Error::Invalid`]: a prehashed input is not as long as such a hash, or the salt is too long.
pub fn sign(key: &Secret, scheme: Scheme, input: &[u8], rng: &mut dyn CryptoRng) -> Result<Vec<u8>, Error> {
    let hashed = scheme.digest(input);
    let salt = salt_bytes(scheme, key.modulus_bytes)?;

    if let Some((pair, _)) = &key.aws_lc
        && let Some((digest, padding, salt)) = aws_lc_arguments(scheme.hash, &hashed, salt)
        && let Some(encoding) = RsaSignatureEncoding::get(padding, digest.algorithm())
    {
        let mut signature = vec![0; key.modulus_bytes];
        pair.sign_digest(&encoding.copy_with_pss_salt_length(salt), &digest, &mut signature)
            .map_err(|_| malformed())?;
        return Ok(signature);
    }

    let key = key.fallback().ok_or_else(malformed)?;
    let signature = match salt {
        None => key.sign_with_rng(rng, pkcs1v15(scheme.hash), &hashed),
        Some(salt) => with_digest!(
            scheme.hash,
            D => key.sign_with_rng(rng, Pss::<D> { blinded: true, ..Pss::new_with_salt(salt) }, &hashed),
            none => return Err(Error::invalid("PSS needs a hash algorithm"))
        ),
    };
    signature.map_err(|_| {
        Error::invalid(
            "with prehashed=true, the input must be a hash made with hash_algorithm: its length is wrong",
        )
    })
}

/// Verifies a signature of `input`.
///
/// # Errors
/// [`Error::Invalid`]: the salt is too long for this key and hash.
pub fn verify(key: &Public, scheme: Scheme, input: &[u8], signature: &[u8]) -> Result<bool, Error> {
    let hashed = scheme.digest(input);
    let salt = salt_bytes(scheme, key.modulus_bytes)?;
    let takes_any_salt = scheme.padding == Padding::Pss(Salt::Auto);

    if key.aws_lc.is_some()
        && let Some((digest, padding, salt)) = aws_lc_arguments(scheme.hash, &hashed, salt)
        && let Some(parameters) = RsaParameters::get(padding, digest.algorithm(), KeySize::Rsa2048)
    {
        let is_valid = |salt| {
            parameters.copy_with_pss_salt_length(salt).verify_digest_sig(&key.der, &digest, signature).is_ok()
        };
        if !takes_any_salt {
            return Ok(is_valid(salt));
        }
        // aws-lc-rs must be told the salt's length. Nearly all signers use the longest salt, or one as long
        // as the hash, so try these two.
        if is_valid(salt) || is_valid(RsaPssSaltLength::Digest) {
            return Ok(true);
        }
    }

    // The `rsa` crate handles what AWS-LC does not support, including salts of any other length.
    let key = public(&key.der)?;
    if salt.is_none() {
        return Ok(key.verify(pkcs1v15(scheme.hash), &hashed, signature).is_ok());
    }
    let salt_len = if takes_any_salt { None } else { salt };
    Ok(with_digest!(
        scheme.hash,
        D => key.verify(Pss::<D> { salt_len, ..Pss::new() }, &hashed, signature).is_ok(),
        none => false
    ))
}

/// Returns the length of the PSS salt, or `None` for PKCS#1 v1.5, which has no salt.
fn salt_bytes(scheme: Scheme, modulus_bytes: usize) -> Result<Option<usize>, Error> {
    let Padding::Pss(salt) = scheme.padding else { return Ok(None) };
    let hash_bytes = scheme.hash.digest(&[]).len();
    let longest = modulus_bytes.saturating_sub(2 + hash_bytes);
    match salt {
        Salt::Auto => Ok(Some(longest)),
        Salt::AsHash => Ok(Some(hash_bytes)),
        Salt::Bytes(bytes) if bytes <= longest => Ok(Some(bytes)),
        Salt::Bytes(_) => {
            Err(Error::invalid(format!("salt_length is at most {longest} for this key and hash")))
        }
    }
}

/// Converts the parameters of a signature for aws-lc-rs. Returns `None` if aws-lc-rs lacks the hash function,
/// or if `hashed` has the wrong length for it.
fn aws_lc_arguments(
    hash: HashAlgorithm,
    hashed: &[u8],
    salt_bytes: Option<usize>,
) -> Option<(Digest, RsaSignaturePadding, RsaPssSaltLength)> {
    let digest = Digest::import_less_safe(hashed, hash.aws_lc()?).ok()?;
    Some(match salt_bytes {
        None => (digest, RsaSignaturePadding::PKCS1, RsaPssSaltLength::Digest),
        Some(bytes) => (digest, RsaSignaturePadding::PSS, RsaPssSaltLength::Custom(bytes.try_into().ok()?)),
    })
}

fn pkcs1v15(hash: HashAlgorithm) -> Pkcs1v15Sign {
    with_digest!(hash, D => Pkcs1v15Sign::new::<D>(), none => Pkcs1v15Sign::new_unprefixed())
}

#[cfg(test)]
mod tests;
