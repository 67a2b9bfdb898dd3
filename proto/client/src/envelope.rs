//! Client-side encryption of secrets: the cluster stores ciphertext, and reading it also requires the right
//! to use the transit key.
//!
//! Each write gets a new data key from the transit engine. The data is encrypted here with AES-256-GCM, and
//! stored together with the data key, which is encrypted with the transit key. So a reader needs two
//! rights: to the secret, and to the transit key.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Map, Value, json};
use zeroize::Zeroizing;

use crate::client::Client;
use crate::error::Error;
use crate::request::Request;

/// The names of the stored fields. `VERSION` marks a secret as encrypted by its client.
const VERSION: &str = "conclave_encrypted";
const KEY: &str = "transit_key";
const DATA_KEY: &str = "data_key";
const CIPHERTEXT: &str = "ciphertext";
const VERSION_1: &str = "1";

/// The mount of keys that are named without one.
const MOUNT: &str = "transit";

/// Whether a secret's data was encrypted by its client.
pub fn is_encrypted(data: &Map<String, Value>) -> bool {
    data.contains_key(VERSION) && data.contains_key(CIPHERTEXT)
}

impl Client {
    /// Encrypts a secret's data with the transit key `key`, which is `NAME` or `MOUNT/NAME`. Store the result
    /// instead of the data. `name` is the secret's path below its mount: the data cannot be decrypted at
    /// another path.
    ///
    /// # Errors
    /// Those of [`Client::send`], if the token may not use the key. [`Error::Configuration`]: the key cannot
    /// generate data keys.
    pub async fn encrypt_data(
        &self,
        key: &str,
        name: &str,
        data: &Map<String, Value>,
    ) -> Result<Map<String, Value>, Error> {
        let key = if key.contains('/') { key.trim_matches('/').to_owned() } else { format!("{MOUNT}/{key}") };
        let data_key = self.send(Request::post(path(&key, "datakey/plaintext")?, json!({}))).await?;
        let text = |field: &str| data_key.data()[field].as_str().unwrap_or_default();
        let cipher = cipher(text("plaintext"))?;

        let mut nonce = [0; NONCE_LEN];
        let failed = |_| {
            let message = "the system's random number generator failed, or the data is too long";
            Error::Configuration(message.to_owned())
        };
        SystemRandom::new().fill(&mut nonce).map_err(failed)?;
        let mut sealed = Zeroizing::new(serde_json::to_vec(data).unwrap_or_default());
        let associated_data = associated_data(&key, name);
        let tag = cipher.seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(associated_data.as_bytes()),
            &mut sealed,
        );
        let ciphertext = [&nonce[..], &sealed, tag.map_err(failed)?.as_ref()].concat();

        let stored = [
            (VERSION, VERSION_1.to_owned()),
            (KEY, key),
            (DATA_KEY, text("ciphertext").to_owned()),
            (CIPHERTEXT, BASE64.encode(ciphertext)),
        ];
        Ok(stored.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect())
    }

    /// Decrypts data that [`Client::encrypt_data`] has encrypted. Returns any other data unchanged.
    ///
    /// # Errors
    /// Those of [`Client::send`], if the token may not use the key. [`Error::Configuration`]: the data was
    /// changed, or copied from another path.
    pub async fn decrypt_data(
        &self,
        name: &str,
        data: &Map<String, Value>,
    ) -> Result<Map<String, Value>, Error> {
        if !is_encrypted(data) {
            return Ok(data.clone());
        }

        let text = |field: &str| data.get(field).and_then(Value::as_str).unwrap_or_default();
        if text(VERSION) != VERSION_1 {
            let message = "the secret was encrypted by a later release of the client: upgrade this one";
            return Err(Error::Configuration(message.to_owned()));
        }

        let key = text(KEY);
        let body = json!({ "ciphertext": text(DATA_KEY) });
        let data_key = self.send(Request::post(path(key, "decrypt")?, body)).await?;
        let cipher = cipher(data_key.data()["plaintext"].as_str().unwrap_or_default())?;
        open(&cipher, &associated_data(key, name), text(CIPHERTEXT)).ok_or_else(|| {
            let message = "the secret cannot be decrypted: it was changed, or copied from another path";
            Error::Configuration(message.to_owned())
        })
    }
}

/// The API path of an operation with a key.
fn path(key: &str, operation: &str) -> Result<String, Error> {
    let parts = key.rsplit_once('/').filter(|(mount, name)| !mount.is_empty() && !name.is_empty());
    let (mount, name) = parts.ok_or_else(|| {
        Error::Configuration("the name of a transit key must be NAME or MOUNT/NAME".to_owned())
    })?;
    Ok(format!("{mount}/{operation}/{name}"))
}

/// The associated data, which binds a ciphertext to its key and path.
fn associated_data(key: &str, name: &str) -> String {
    format!("{VERSION} {VERSION_1}\n{key}\n{}", name.trim_matches('/'))
}

/// Creates the cipher for a data key in base64.
fn cipher(data_key: &str) -> Result<LessSafeKey, Error> {
    let bytes = BASE64.decode(data_key).map(Zeroizing::new).ok();
    let key = bytes.and_then(|bytes| UnboundKey::new(&AES_256_GCM, &bytes).ok());
    let message = "the transit engine returned no 256-bit data key";
    key.map(LessSafeKey::new).ok_or_else(|| Error::Configuration(message.to_owned()))
}

/// Decrypts and parses a secret's data. `ciphertext` is the base64 of the nonce, the encrypted data and the tag.
fn open(cipher: &LessSafeKey, associated_data: &str, ciphertext: &str) -> Option<Map<String, Value>> {
    let mut sealed = Zeroizing::new(BASE64.decode(ciphertext).ok()?);
    let (nonce, sealed) = sealed.split_at_mut_checked(NONCE_LEN)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
    let data = cipher.open_in_place(nonce, Aad::from(associated_data.as_bytes()), sealed).ok()?;
    serde_json::from_slice(data).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_named_with_its_mount_or_without() {
        assert_eq!(path("transit/orders", "decrypt").unwrap(), "transit/decrypt/orders");
        assert_eq!(path("team/a/orders", "datakey/plaintext").unwrap(), "team/a/datakey/plaintext/orders");
        assert!(path("orders", "decrypt").is_err() && path("/", "decrypt").is_err());
    }

    #[test]
    fn only_what_was_encrypted_here_is_taken_for_that() {
        let data = |value: Value| value.as_object().unwrap().clone();
        assert!(!is_encrypted(&data(json!({ "ciphertext": "vault:v1:x" }))));
        assert!(is_encrypted(&data(json!({ "conclave_encrypted": "1", "ciphertext": "x" }))));
    }
}
