//! Parses the compact serialization of a token: three base64url parts, separated by dots.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::strict_json as json;
use serde_json::{Map, Value};

use super::algorithm::Algorithm;

/// Longest token, in bytes.
pub const TOKEN_BYTES_MAX: usize = 64 * 1024;
/// Longest key ID, in bytes.
const KEY_ID_BYTES_MAX: usize = 1024;
/// Header parameters that change how the token must be processed, and are not supported.
const NOT_SUPPORTED: [&str; 4] = ["crit", "b64", "zip", "enc"];

/// A parsed token. Its signature is not verified yet.
pub struct Compact<'t> {
    pub algorithm: Algorithm,
    pub key_id: Option<String>,
    /// The bytes that the signature covers.
    pub signed: &'t [u8],
    pub signature: Vec<u8>,
    claims: Map<String, Value>,
}

impl<'t> Compact<'t> {
    /// Parses a token without verifying it.
    ///
    /// # Errors
    /// An error message, if the text is not a signed token, or not of a supported kind.
    pub fn parse(token: &'t str) -> Result<Self, &'static str> {
        if token.len() > TOKEN_BYTES_MAX {
            return Err("the token is too long");
        }
        Self::parse_unbounded(token)
    }

    /// Like `parse`, without the limit on length. Meant for the cluster's own identity tokens, whose
    /// templates can make them as long as a request.
    pub fn parse_unbounded(token: &'t str) -> Result<Self, &'static str> {
        let mut parts = token.split('.');
        let (Some(header), Some(payload), Some(signature), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err("a signed token must have three parts");
        };
        let decode = |part: &str| URL_SAFE_NO_PAD.decode(part).map_err(|_| "the token is not base64url");

        let head = json::object(&decode(header)?).ok_or("the token's header is malformed")?;
        if NOT_SUPPORTED.iter().any(|name| head.contains_key(*name)) {
            return Err("the token's header has an unsupported parameter (crit, b64, zip or enc)");
        }
        let algorithm = head.get("alg").and_then(Value::as_str).and_then(Algorithm::named);
        let algorithm = algorithm.ok_or("the token is not signed by a supported algorithm")?;
        let key_id = match head.get("kid") {
            None => None,
            Some(Value::String(id)) if id.len() <= KEY_ID_BYTES_MAX => Some(id.clone()),
            Some(_) => return Err("the token's header is malformed"),
        };

        let claims = json::object(&decode(payload)?).ok_or("the token's claims are malformed")?;
        let signature = decode(signature)?;
        if signature.is_empty() {
            return Err("the token is not signed");
        }

        let signed = &token.as_bytes()[..header.len() + 1 + payload.len()];
        Ok(Self { algorithm, key_id, signed, signature, claims })
    }

    /// Returns the claims. Do not trust them before the signature is verified or the issuer has confirmed
    /// them.
    pub fn unproven_claims(self) -> Map<String, Value> {
        self.claims
    }
}
