//! The stored form of a wrapped key: the key under AES-256-GCM with a data key, then the data key as the service has encrypted it.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_proto::secret::Secret;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use zeroize::Zeroizing;

use crate::error::KmsError;

/// The size of an encrypted key with its authentication tag.
const SEALED_BYTES: usize = 32 + 16;
/// The largest encrypted data key. It leaves room for RSA with 8192 bits, in base64.
const ENCRYPTED_BYTES_MAX: usize = 2048;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wrapped {
    /// The version of the service's key. It changes with each rotation, if the service reports versions.
    pub key_version: String,
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    pub ciphertext: Vec<u8>,
}

/// A data key as a service has encrypted it.
pub struct Encrypted {
    pub key_version: String,
    pub bytes: Vec<u8>,
}

fn to_base64<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(bytes))
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    STANDARD.decode(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

pub fn random<const N: usize>() -> Result<[u8; N], KmsError> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| KmsError::new("the system gives no random bytes"))?;
    Ok(bytes)
}

pub fn data_key() -> Result<Secret<[u8; 32]>, KmsError> {
    random().map(Secret::new)
}

/// Returns the cipher for a data key. Each data key encrypts only once, so the nonce can be constant.
fn cipher(data_key: &[u8]) -> Option<(LessSafeKey, Nonce)> {
    Some((
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, data_key).ok()?),
        Nonce::assume_unique_for_key([0; 12]),
    ))
}

/// Encrypts `key` with the data key, bound to `context`, and appends the data key as the service has
/// encrypted it.
pub fn seal(
    data_key: &Secret<[u8; 32]>,
    context: &[u8],
    key: &Secret<[u8; 32]>,
    encrypted: Encrypted,
) -> Result<Wrapped, KmsError> {
    let (cipher, nonce) = cipher(data_key.expose()).ok_or_else(KmsError::damaged)?;
    let mut ciphertext = key.expose().to_vec();
    cipher
        .seal_in_place_append_tag(nonce, Aad::from(context), &mut ciphertext)
        .map_err(|_| KmsError::damaged())?;
    ciphertext.extend(encrypted.bytes);
    Ok(Wrapped { key_version: encrypted.key_version, ciphertext })
}

/// Splits a wrapped key into the sealed key and the encrypted data key.
pub fn parts(wrapped: &Wrapped) -> Result<(&[u8], &[u8]), KmsError> {
    let parts = wrapped.ciphertext.split_at_checked(SEALED_BYTES);
    parts
        .filter(|(_, encrypted)| (1..=ENCRYPTED_BYTES_MAX).contains(&encrypted.len()))
        .ok_or_else(KmsError::damaged)
}

/// Decrypts the sealed key with the data key that the service has decrypted.
pub fn open(data_key: &[u8], context: &[u8], sealed: &[u8]) -> Result<Secret<[u8; 32]>, KmsError> {
    let mut buffer = Zeroizing::new(sealed.to_vec());
    let key = cipher(data_key).and_then(|(cipher, nonce)| {
        let plain = cipher.open_in_place(nonce, Aad::from(context), &mut buffer).ok()?;
        <[u8; 32]>::try_from(&*plain).ok()
    });
    key.map(Secret::new).ok_or_else(|| {
        KmsError::new(
            "the KMS returned a wrong key: check that the seal names the right service and key, and that the wrapped key \
             is this cluster's",
        )
    })
}
