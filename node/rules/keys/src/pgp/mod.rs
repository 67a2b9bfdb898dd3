//! Encrypts key shares and root tokens to people's OpenPGP keys (RFC 9580), for `gpg --decrypt`.
//!
//! This module has only what that needs: reading a version 4 public key with its self-signatures, and writing
//! a message. The complete OpenPGP libraries do not fit: `pgp` brings a second version of every primitive
//! that we have, and Sequoia is under the LGPL.

mod certificate;
mod message;
mod packet;
mod public_key;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::Error;
use conclave_schema::lenient;
use rand::CryptoRng;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use self::public_key::PublicKey;
use crate::malformed;

/// Longest text of one key, in bytes.
const TEXT_BYTES_MAX: usize = 512 * 1024;
/// Steps of [`View::spend`](conclave_kernel::view::View::spend) for reading one key, or for encrypting to it.
pub const STEPS: usize = 1_000;

/// A message that says why a key cannot be used, without quoting the key.
type Refusal = &'static str;

const DAMAGED: Refusal =
    "it is not an OpenPGP public key, or is damaged: give the output of `gpg --export NAME`, in base64";

/// A validated OpenPGP key to encrypt to.
#[derive(Clone, Serialize, Deserialize)]
pub struct Recipient {
    /// The fingerprint of the primary key, by which people know the key, in lower case.
    pub fingerprint: String,
    /// The packet of the key or subkey that encrypts.
    #[serde(with = "hex")]
    key: Vec<u8>,
}

impl Recipient {
    /// Reads the key in a field of a request, if there is one. The key must not have expired at `now_ms`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the key cannot be used for encryption. The message says why.
    pub fn in_field(body: &Map<String, Value>, name: &str, now_ms: u64) -> Result<Option<Self>, Error> {
        let text = lenient::text(body, name)?.filter(|text| !text.is_empty());
        let recipient = text.map(|text| Self::read(&text, now_ms)).transpose();
        recipient.map_err(|why| Error::invalid(format!("{name} cannot be used: {why}")))
    }

    /// Reads the keys in a field of a request, which must have either none or one for each share.
    ///
    /// # Errors
    /// As [`Recipient::in_field`], or the number of keys is wrong.
    pub fn for_shares(
        body: &Map<String, Value>,
        name: &str,
        shares: u8,
        now_ms: u64,
    ) -> Result<Vec<Self>, Error> {
        let texts = lenient::texts(body, name)?.unwrap_or_default();
        if !texts.is_empty() && texts.len() != usize::from(shares) {
            return Err(Error::invalid(format!(
                "incorrect number of PGP keys: {name} has {}, and each of the {shares} shares needs one",
                texts.len()
            )));
        }

        let read = |(text, place): (&String, usize)| {
            let refused = |why| Error::invalid(format!("key {place} of {name} cannot be used: {why}"));
            Self::read(text, now_ms).map_err(refused)
        };
        texts.iter().zip(1..).map(read).collect()
    }

    fn read(text: &str, now_ms: u64) -> Result<Self, Refusal> {
        if text.len() > TEXT_BYTES_MAX {
            return Err("it is larger than 512 KiB: export it with --export-options export-minimal");
        }

        let mut bytes = decode(text)?;
        // Tools that send base64 encode whatever the key file holds, which may itself be ASCII armour.
        if let Some(armoured) = str::from_utf8(&bytes).ok().filter(|text| text.contains("-----BEGIN PGP")) {
            bytes = decode(armoured)?;
        }
        certificate::recipient(&bytes, now_ms / 1_000)
    }

    /// Encrypts `text` to this recipient, as a binary OpenPGP message.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: the stored key is damaged.
    pub fn encrypt(&self, text: &[u8], rng: &mut dyn CryptoRng) -> Result<Vec<u8>, Error> {
        let key = PublicKey::read(&self.key).ok_or_else(malformed)?;
        message::encrypt(&key, text, rng).ok_or_else(malformed)
    }
}

/// Whether a request has PGP keys in this field.
pub fn is_given(body: &Map<String, Value>, name: &str) -> bool {
    !lenient::texts(body, name).is_ok_and(|keys| keys.unwrap_or_default().is_empty())
}

/// Decodes base64 of any number of lines, with or without ASCII armour around it.
fn decode(text: &str) -> Result<Vec<u8>, Refusal> {
    let text = text.trim_start_matches('\u{feff}');
    let mut blocks = text.split("-----BEGIN PGP ").skip(1);
    let encoded: String = match (blocks.next(), blocks.next()) {
        (None, _) => text.split_whitespace().collect(),
        (Some(_), Some(_)) => return Err(certificate::SEVERAL),
        (Some(block), None) => {
            let lines = block.lines().skip(1).map(str::trim).take_while(|line| !line.starts_with("-----"));
            // Skip the armour's headers, which have a colon, and its checksum. The checksum is not needed,
            // because the key's self-signatures are verified.
            let is_header = |line: &str| line.contains(':');
            let is_checksum = |line: &str| line.starts_with('=') && line.len() == 5;
            lines.filter(|line| !is_header(line) && !is_checksum(line)).collect()
        }
    };
    BASE64.decode(encoded).map_err(|_| DAMAGED)
}
