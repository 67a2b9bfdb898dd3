//! Decrypts the values that a seal of Vault has encrypted: the root key, the checksums of a snapshot, and in
//! Enterprise other entries too.

use std::borrow::Cow;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use prost::Message;
use serde::Deserialize;

use crate::{Bytes, Error};

pub const CONFIG: &str = "core/seal-config";
pub const ROOT_KEY: &str = "core/hsm/barrier-unseal-keys";
/// The prefix of a value that has one blob for each of several seals. A length of 4 bytes follows it.
const SEVERAL: &[u8] = b"multiwrapvalue:1";
/// Maximum size of a value with several blobs. A parsed blob takes more memory than its encoding.
const BYTES_MAX: usize = 1024 * 1024;
/// Maximum number of blobs that are tried. Vault has at most three seals, and with an automatic seal each try
/// costs a call to the service that holds its key.
const SEALS_MAX: usize = 4;

/// Opens a blob with an automatic seal. `Err` is an error message.
pub type Unwrap = Box<dyn Fn(&Blob) -> Result<Bytes, String>>;

pub enum Seal {
    /// The key that the key shares combine to.
    Shares(Bytes),
    Automatic(Unwrap),
}

/// How a storage, or a namespace with a seal of its own, is sealed.
#[derive(Debug, Deserialize)]
pub struct SealConfig {
    /// The seal's type, as a `seal` block names it.
    #[serde(default, rename = "type")]
    pub kind: String,
    #[serde(default, rename = "secret_threshold")]
    pub threshold: u8,
    /// The path of the namespace that this seal protects.
    #[serde(skip)]
    pub namespace: String,
}

impl SealConfig {
    pub(crate) fn parse(bytes: &[u8], namespace: &str) -> Result<Self, Error> {
        let parsed = serde_json::from_slice::<Self>(bytes).ok();
        let parsed =
            parsed.filter(|config| config.kind.len() < 64 && (config.threshold > 0 || !config.has_shares()));
        let parsed = parsed.ok_or_else(|| Error::of_entry(CONFIG, "is damaged: use another copy"))?;
        Ok(Self { namespace: namespace.to_owned(), ..parsed })
    }

    pub fn has_shares(&self) -> bool {
        matches!(self.kind.as_str(), "" | "shamir")
    }
}

#[derive(Clone, PartialEq, Message)]
pub struct Blob {
    #[prost(bytes = "vec", tag = "1")]
    pub ciphertext: Vec<u8>,
    /// If this field is empty, the ciphertext may begin with the nonce.
    #[prost(bytes = "vec", tag = "2")]
    pub nonce: Vec<u8>,
    #[prost(bool, tag = "4")]
    pub is_wrapped: bool,
    #[prost(message, optional, tag = "5")]
    pub key: Option<KeyInfo>,
}

#[derive(Clone, PartialEq, Message)]
pub struct KeyInfo {
    #[prost(string, tag = "3")]
    pub id: String,
    /// The blob's own key, encrypted by a KMS. If this field is empty, the seal's key has encrypted the blob
    /// directly.
    #[prost(bytes = "vec", tag = "5")]
    pub data_key: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct Blobs {
    #[prost(message, repeated, tag = "2")]
    blobs: Vec<Blob>,
}

impl Blob {
    pub fn nonce_and_ciphertext(&self) -> Vec<u8> {
        [&self.nonce[..], &self.ciphertext].concat()
    }

    /// Decrypts the blob with an AES-256-GCM key.
    pub fn decrypt(&self, key: &[u8]) -> Option<Bytes> {
        decrypt(&cipher(key)?, b"", &self.nonce_and_ciphertext())
    }
}

pub fn cipher(key: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

/// Decrypts `sealed`, which consists of nonce, ciphertext and tag.
pub fn decrypt(cipher: &LessSafeKey, associated: &[u8], sealed: &[u8]) -> Option<Bytes> {
    let (nonce, text) = sealed.split_first_chunk()?;
    let mut text = Bytes::new(text.to_vec());
    let opened = cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(associated), &mut text);
    let length = opened.ok()?.len();
    text.truncate(length);
    Some(text)
}

fn blobs(bytes: &[u8]) -> Option<Vec<Blob>> {
    match bytes.strip_prefix(SEVERAL) {
        Some(rest) if rest.len() > BYTES_MAX => None,
        Some(rest) => Blobs::decode(rest.get(4..)?).ok().map(|several| several.blobs),
        None => Blob::decode(bytes).ok().map(|blob| vec![blob]),
    }
}

impl Seal {
    /// Decrypts a value with the first of its blobs that this seal can open.
    pub(crate) fn open(&self, bytes: &[u8]) -> Result<Bytes, String> {
        let mut outcome = Err("what the seal has encrypted is damaged: use another copy".to_owned());
        for blob in blobs(bytes).iter().flatten().take(SEALS_MAX) {
            outcome = match self {
                Self::Shares(key) => blob.decrypt(key).ok_or_else(|| "its key does not open them".to_owned()),
                Self::Automatic(unwrap) => unwrap(blob),
            };
            if outcome.is_ok() {
                break;
            }
        }
        outcome
    }
}

/// Returns a stored value without its seal wrapping. When Vault Enterprise has seal wrapping switched off, it
/// may still store a value inside a [`Blob`] that the seal has not encrypted. Fails if the seal has encrypted
/// the value.
pub fn without_wrapping<'v>(key: &str, value: &'v [u8]) -> Result<Cow<'v, [u8]>, Error> {
    let is_blob = value.starts_with(b"\n") || value.starts_with(SEVERAL);
    if !is_blob || key.ends_with(ROOT_KEY) || key.ends_with("core/recovery-key") {
        return Ok(value.into());
    }

    let found = value.strip_suffix(b"s").and_then(blobs).or_else(|| blobs(value));
    match found.and_then(|blobs| blobs.into_iter().next()) {
        None => Ok(value.into()),
        Some(Blob { ciphertext, is_wrapped: false, key: None, .. }) => Ok(ciphertext.into()),
        Some(_) => Err(Error::of_entry(
            key,
            "has the seal wrapping of Vault Enterprise, which is not supported: migrate a copy of the server \
             to key shares and take its snapshot, or import from the running server with -from",
        )),
    }
}
