//! Public keys: publishes them as JWKs, and verifies signatures.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use conclave_kernel::{Error, stored};
use conclave_keys::key_type::Family;
use conclave_keys::prepared::PreparedKey;
use conclave_keys::scheme::{Marshaling, Scheme};
use conclave_keys::{encoded, rsa as rsa_keys};
use rsa::traits::PublicKeyParts as _;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::algorithm::SigningAlgorithm;

#[derive(Clone, Serialize, Deserialize)]
pub struct PublicKey {
    pub id: String,
    pub algorithm: SigningAlgorithm,
    /// As `Material` has it.
    #[serde(with = "encoded")]
    pub bytes: zeroize::Zeroizing<Vec<u8>>,
}

impl PublicKey {
    /// RFC 7517, 7518 and 8037.
    pub fn jwk(&self) -> Result<Value, Error> {
        let mut jwk = json!({ "use": "sig", "kid": self.id, "alg": self.algorithm.name() });
        let mut put = |name: &str, value: &str| jwk[name] = value.into();
        match self.algorithm.key_type().family() {
            Family::Ed25519 => {
                put("kty", "OKP");
                put("crv", "Ed25519");
                put("x", &BASE64.encode(&*self.bytes));
            }
            Family::Ec => {
                // An uncompressed point: one byte, and two halves.
                let halves = self.bytes.get(1..).ok_or_else(stored::unknown)?;
                let (x, y) = halves.split_at(halves.len() / 2);
                put("kty", "EC");
                put("crv", self.algorithm.key_type().curve().ok_or_else(stored::unknown)?);
                put("x", &BASE64.encode(x));
                put("y", &BASE64.encode(y));
            }
            _ => {
                let public = rsa_keys::public(&self.bytes)?;
                put("kty", "RSA");
                put("n", &BASE64.encode(public.n_bytes()));
                put("e", &BASE64.encode(public.e_bytes()));
            }
        }
        Ok(jwk)
    }

    /// Whether the holder of the private key signed this message.
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> Result<bool, Error> {
        let scheme = Scheme::of_message(self.algorithm.hash(), Marshaling::Jws);
        let key = PreparedKey::of_public(self.algorithm.key_type(), &self.bytes)?;
        Ok(key.verify(scheme, message, signature)? == Some(true))
    }
}
