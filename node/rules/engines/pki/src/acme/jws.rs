//! Signed messages in the flattened form of JWS (RFC 7515, 7.2.2), as far as RFC 8555, 6.2 allows them.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use conclave_kernel::{Context, stored, strict_json};
use conclave_keys::hash::HashAlgorithm::{self, Sha2_256, Sha2_384, Sha2_512};
use conclave_keys::jose::{Algorithm, Key};
use serde_json::{Map, Value};
use subtle::ConstantTimeEq as _;

use super::jwk::Jwk;
use super::problem::{BAD_SIGNATURE_ALGORITHM, MALFORMED, Refusal};
use crate::x509::signature::BYTES_PER_STEP;

/// Maximum size of a request. It fits a CSR or a certificate with the most and the longest names, encoded in
/// base64 twice.
pub const BYTES_MAX: usize = 64 * 1024;
const MACS: [(&str, HashAlgorithm); 3] = [("HS256", Sha2_256), ("HS384", Sha2_384), ("HS512", Sha2_512)];

/// How the header of a message names the key that has signed it.
pub enum Signer {
    /// The header contains the key itself, as `jwk`.
    Key(Jwk),
    /// The header's `kid`: the URL of an account, or the ID of a binding.
    Id(String),
}

/// A message whose signature is not verified yet.
pub struct Jws {
    pub signer: Signer,
    pub url: String,
    pub nonce: Option<String>,
    /// `None` if the payload is empty, which makes the request a read (POST-as-GET).
    pub payload: Option<Map<String, Value>>,
    algorithm: String,
    /// The text that the signature covers: the encoded header and payload.
    signing_input: String,
    signature: Vec<u8>,
}

impl Jws {
    pub fn from_body(ctx: &Context<'_>, body: &[u8]) -> Result<Self, Refusal> {
        if body.len() > BYTES_MAX {
            return Err(MALFORMED.because(&format!("a request has at most {BYTES_MAX} bytes")));
        }
        ctx.view.spend(body.len() / BYTES_PER_STEP).map_err(conclave_kernel::Error::from)?;
        Self::parse(&strict_json::object(body).unwrap_or_default())
    }

    pub fn parse(message: &Map<String, Value>) -> Result<Self, Refusal> {
        let malformed =
            || MALFORMED.because("a JWS has the members protected, payload and signature, and no others");
        let member = |name: &str| message.get(name).and_then(Value::as_str).ok_or_else(malformed);
        let protected = member("protected")?;
        let payload = member("payload")?;
        let signature = member("signature")?;
        if message.len() != 3 {
            return Err(malformed());
        }

        let decode = |part: &str| {
            URL_SAFE_NO_PAD
                .decode(part)
                .map_err(|_| MALFORMED.because("the parts of a JWS are base64url without padding"))
        };
        let object = |part: &str| {
            strict_json::object(&decode(part)?)
                .ok_or_else(|| MALFORMED.because("the header or the payload is not a JSON object"))
        };

        let header = object(protected)?;
        let text = |name: &str| header.get(name).and_then(Value::as_str).map(str::to_owned);
        let bad_header = || MALFORMED.because("the header needs alg and url, and takes neither crit nor b64");
        let algorithm = text("alg").ok_or_else(bad_header)?;
        let url = text("url").ok_or_else(bad_header)?;
        if header.contains_key("crit") || header.contains_key("b64") {
            return Err(bad_header());
        }

        let signer = match (header.get("jwk"), header.get("kid")) {
            (Some(jwk), None) => Signer::Key(Jwk::parse(jwk)?),
            (None, Some(Value::String(id))) => Signer::Id(id.clone()),
            _ => return Err(MALFORMED.because("the header needs either jwk or kid")),
        };

        Ok(Self {
            signer,
            url,
            nonce: text("nonce"),
            payload: if payload.is_empty() { None } else { Some(object(payload)?) },
            algorithm,
            signing_input: format!("{protected}.{payload}"),
            signature: decode(signature)?,
        })
    }

    /// Parses the JWS of a key change or a binding, which is nested in the payload of a request to `url`.
    pub fn inner(message: Option<&Map<String, Value>>, url: &str) -> Result<Self, Refusal> {
        let inner = Self::parse(message.unwrap_or(&Map::new()))?;
        if inner.url != url || inner.nonce.is_some() {
            return Err(MALFORMED.because("the inner JWS must have the url of the outer one, and no nonce"));
        }
        Ok(inner)
    }

    /// Returns a field of the payload, or `Null` if it is absent.
    pub fn field(&self, name: &str) -> &Value {
        self.payload.as_ref().and_then(|payload| payload.get(name)).unwrap_or(&Value::Null)
    }

    /// Decodes a base64url field of the payload. Returns no bytes if it is absent or malformed.
    pub fn bytes(&self, name: &str) -> Vec<u8> {
        self.field(name).as_str().and_then(|text| URL_SAFE_NO_PAD.decode(text).ok()).unwrap_or_default()
    }

    pub fn verify(&self, ctx: &Context<'_>, jwk: &Jwk) -> Result<(), Refusal> {
        let key = Key::from_der(&jwk.der).map_err(|_| stored::unknown())?;
        let Some(algorithm) = Algorithm::named(&self.algorithm).filter(|algorithm| key.supports(*algorithm))
        else {
            let mut document =
                BAD_SIGNATURE_ALGORITHM.document("alg is not supported, or is for another type of key");
            document["algorithms"] = Algorithm::ALL.into_iter().map(Algorithm::name).collect();
            return Err(BAD_SIGNATURE_ALGORITHM.refuse_with(&document));
        };

        let steps = key.key_type().public_steps() + self.signing_input.len() / BYTES_PER_STEP;
        ctx.view.spend(steps).map_err(conclave_kernel::Error::from)?;
        if !key.verifies(algorithm, self.signing_input.as_bytes(), &self.signature) {
            return Err(MALFORMED.because("the signature is not valid"));
        }
        Ok(())
    }

    /// Whether the signature is an HMAC with `key`, as that of a binding is.
    pub fn has_mac_by(&self, key: &[u8]) -> bool {
        let hash = MACS.into_iter().find(|(name, _)| *name == self.algorithm).map(|(_, hash)| hash);
        let mac = hash.and_then(|hash| hash.hmac(key, self.signing_input.as_bytes()).ok());
        mac.is_some_and(|mac| mac.ct_eq(&self.signature).into())
    }
}
