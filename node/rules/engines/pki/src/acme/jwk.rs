//! The public keys of accounts (RFC 7517), and their thumbprints (RFC 7638).

use conclave_keys::jose::Key;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::problem::{BAD_PUBLIC_KEY, Refusal};

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Jwk {
    /// The key as a `SubjectPublicKeyInfo`.
    #[serde(with = "hex")]
    pub der: Vec<u8>,
    pub thumbprint: String,
}

impl Jwk {
    pub fn parse(jwk: &Value) -> Result<Self, Refusal> {
        Self::read(jwk).ok_or_else(|| {
            BAD_PUBLIC_KEY.because("the key must be the public part of RSA with 2048 to 8192 bits, P-256, P-384, P-521 or Ed25519")
        })
    }

    fn read(jwk: &Value) -> Option<Self> {
        // Refuse a key that includes its private part (`d`), because that key is no longer secret.
        if jwk.get("d").is_some() {
            return None;
        }

        let key = Key::from_jwk(jwk)?;
        Some(Self { der: key.to_der().ok()?, thumbprint: key.thumbprint().ok()? })
    }
}
