//! Parses the long forms in which Vault hands out tokens. Vault stores only the token inside such an
//! envelope, and so does an import.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_keys::hash::HashAlgorithm;
use prost::Message;
use serde::Deserialize;
use subtle::ConstantTimeEq as _;
use zeroize::Zeroizing;

use super::entry::TokenEntry;

/// The lengths in bytes that an envelope can have. The cluster's own service tokens are shorter.
const BYTES: std::ops::RangeInclusive<usize> = 64..=1024;

pub struct Envelope {
    token: Zeroizing<String>,
    /// The signed bytes and their HMAC; `None`: the envelope is a wrapping token in the form of a JWT.
    signature: Option<(Zeroizing<Vec<u8>>, Vec<u8>)>,
}

#[derive(Message)]
struct Signed {
    #[prost(uint64, tag = "1")]
    version: u64,
    #[prost(bytes = "vec", tag = "2")]
    mac: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    content: Vec<u8>,
}

#[derive(Message)]
struct Content {
    #[prost(string, tag = "1")]
    token: String,
}

#[derive(Deserialize)]
struct Claims {
    jti: String,
}

impl Envelope {
    /// Parses an envelope. Returns `None` if the text is not one, and so is the token itself.
    pub fn open(text: &str) -> Option<Self> {
        if !BYTES.contains(&text.len()) {
            return None;
        }

        let decode = |text: &str| BASE64.decode(text).ok().map(Zeroizing::new);
        // A JWT begins with `{"` in base64.
        if text.starts_with("eyJ") {
            let claims: Claims = serde_json::from_slice(&decode(text.split('.').nth(1)?)?).ok()?;
            return Some(Self { token: claims.jti.into(), signature: None });
        }

        let signed = Signed::decode(decode(text.strip_prefix("hvs.")?)?.as_slice()).ok()?;
        let content = Zeroizing::new(signed.content);
        let token = Content::decode(content.as_slice()).ok()?.token.into();
        (signed.version == 1).then_some(Self { token, signature: Some((content, signed.mac)) })
    }

    pub fn token(&self) -> &str {
        &self.token
    }

    /// Whether this envelope is valid for the token inside, whose record is `entry`. A JWT's signature is not
    /// checked, because its `jti` alone would unwrap the response.
    pub fn fits(&self, entry: &TokenEntry) -> bool {
        let Some(imported) = &entry.imported else { return false };
        let Some((content, mac)) = &self.signature else { return entry.is_wrapping() };
        let key = imported.envelope_key.as_bytes();
        !key.is_empty() && HashAlgorithm::Sha2_256.hmac(key, content).is_ok_and(|own| own.ct_eq(mac).into())
    }
}
