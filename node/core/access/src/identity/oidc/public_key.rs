//! The public halves of the keys that sign identity tokens.

use conclave_kernel::Error;
use conclave_keys::encoded;
use conclave_keys::jose::{Algorithm, Key};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, Serialize, Deserialize)]
pub struct PublicKey {
    pub id: String,
    pub algorithm: Algorithm,
    /// As `Material` has it.
    #[serde(with = "encoded")]
    pub bytes: zeroize::Zeroizing<Vec<u8>>,
}

impl PublicKey {
    pub fn key(&self) -> Key {
        Key::new(self.algorithm.key_type(), &self.bytes)
    }

    pub fn jwk(&self) -> Result<Value, Error> {
        let mut jwk = self.key().to_jwk()?;
        for (name, value) in [("use", "sig"), ("kid", &self.id), ("alg", self.algorithm.name())] {
            jwk[name] = value.into();
        }
        Ok(jwk)
    }
}
