//! The public halves of the keys that sign identity tokens.

use conclave_kernel::Error;
use conclave_keys::encoded;
use conclave_keys::jose::{Algorithm, Key};
use conclave_schema::Response;
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Response)]
pub struct KeySet {
    pub keys: Vec<Jwk>,
}

#[derive(Response)]
pub struct Jwk {
    kid: String,
    alg: String,
    #[api(rename = "use")]
    usage: String,
    /// The key's other members, which depend on its type.
    #[api(flatten)]
    parameters: Value,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct PublicKey {
    pub id: String,
    pub algorithm: Algorithm,
    /// The public key, in the encoding that `Material` uses.
    #[serde(with = "encoded")]
    pub bytes: zeroize::Zeroizing<Vec<u8>>,
}

impl PublicKey {
    pub fn key(&self) -> Key {
        Key::new(self.algorithm.key_type(), &self.bytes)
    }

    pub fn jwk(&self) -> Result<Jwk, Error> {
        Ok(Jwk {
            kid: self.id.clone(),
            alg: self.algorithm.name().to_owned(),
            usage: "sig".to_owned(),
            parameters: self.key().to_jwk()?,
        })
    }
}
