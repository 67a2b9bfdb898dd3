//! Serde helpers that store key bytes in records as base64, and wipe the temporary text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer, de::Error as _};
use zeroize::Zeroizing;

pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    Zeroizing::new(BASE64.encode(bytes)).as_str().serialize(serializer)
}

pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Zeroizing<Vec<u8>>, D::Error> {
    let text = Zeroizing::new(String::deserialize(deserializer)?);
    BASE64.decode(text.as_str()).map(Zeroizing::new).map_err(|_| D::Error::custom("it is not base64"))
}

/// Serde helpers for lists of public values, which need no wiping.
pub mod list {
    use base64::Engine as _;

    use super::{BASE64, Deserializer, Serializer};
    use serde::{Deserialize as _, de::Error as _};

    pub fn serialize<S: Serializer>(list: &[Vec<u8>], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(list.iter().map(|bytes| BASE64.encode(bytes)))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Vec<u8>>, D::Error> {
        let texts = Vec::<String>::deserialize(deserializer)?;
        texts
            .iter()
            .map(|text| BASE64.decode(text).map_err(|_| D::Error::custom("it is not base64")))
            .collect()
    }
}
