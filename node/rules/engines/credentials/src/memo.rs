//! Encodes the memo: data that travels with a change in another system to the decision about its result.

use conclave_kernel::external_change::ChangeResult;
use conclave_kernel::{Error, stored};
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

pub fn encode(memo: &impl Serialize) -> Zeroizing<Vec<u8>> {
    Zeroizing::new(serde_json::to_vec(memo).expect("texts and numbers always become JSON"))
}

pub fn decode<T: DeserializeOwned>(changed: &ChangeResult) -> Result<T, Error> {
    serde_json::from_slice(&changed.memo).map_err(|_| stored::unknown())
}
