//! The JSON encodings of protobuf's values, where they differ from serde's.

use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// Whether a field has its default value, in which case the JSON leaves it out.
pub(super) fn is_default<T: Default + PartialEq>(field: &T) -> bool {
    *field == T::default()
}

/// Deserializes a field for which `null` stands for the default.
pub(super) fn nullable<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}

/// Stands for any message of which only the presence matters.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Present {}

impl<'de> Deserialize<'de> for Present {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        IgnoredAny::deserialize(from).map(|_| Self {})
    }
}

/// Protobuf's `Timestamp`, which is RFC 3339 in JSON.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Timestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

impl Timestamp {
    pub fn from_unix_ms(unix_ms: u64) -> Self {
        Self { seconds: (unix_ms / 1_000) as i64, nanos: (unix_ms % 1_000) as i32 * 1_000_000 }
    }

    pub fn parse(text: &str) -> Option<Self> {
        u64::try_from(text.parse::<jiff::Timestamp>().ok()?.as_millisecond()).ok().map(Self::from_unix_ms)
    }

    pub fn unix_ms(self) -> u64 {
        let seconds = u64::try_from(self.seconds).unwrap_or_default();
        seconds
            .saturating_mul(1_000)
            .saturating_add(u64::try_from(self.nanos).unwrap_or_default() / 1_000_000)
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&conclave_kernel::time::time_text(self.unix_ms()))
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Self::parse(&String::deserialize(from)?).ok_or_else(|| D::Error::custom("not a time"))
    }
}

/// Protobuf's `Duration`, which is written like `3.5s` in JSON. Fractions of a second are dropped.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct Duration {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
}

impl Serialize for Duration {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&format_args!("{}s", self.seconds))
    }
}

impl<'de> Deserialize<'de> for Duration {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        let seconds = text.strip_suffix('s').and_then(|number| number.split('.').next()?.parse().ok());
        seconds.map(|seconds| Self { seconds }).ok_or_else(|| D::Error::custom("not a duration"))
    }
}

/// Parses an `int64` from a string or a number. Responses always write an `int64` as a string.
fn int64<E: serde::de::Error>(given: &Value) -> Result<i64, E> {
    given.as_i64().or_else(|| given.as_str()?.parse().ok()).ok_or_else(|| E::custom("not an integer"))
}

pub(super) mod optional_int64 {
    use serde::{Deserialize as _, Deserializer, Serialize as _, Serializer};

    pub fn serialize<S: Serializer>(number: &Option<i64>, to: S) -> Result<S::Ok, S::Error> {
        number.map(|number| number.to_string()).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<i64>, D::Error> {
        Option::<serde_json::Value>::deserialize(from)?.as_ref().map(super::int64).transpose()
    }
}

pub(super) mod int64_map {
    use std::collections::BTreeMap;

    use serde::{Deserializer, Serializer};

    pub fn serialize<S: Serializer>(map: &BTreeMap<String, i64>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(map.iter().map(|(name, number)| (name, number.to_string())))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, i64>, D::Error> {
        let given: BTreeMap<String, serde_json::Value> = super::nullable(from)?;
        given.into_iter().map(|(name, number)| Ok((name, super::int64(&number)?))).collect()
    }
}

/// Encodes bytes in base64. Both alphabets are accepted, with or without padding.
pub(super) mod bytes {
    use base64::Engine as _;
    use base64::display::Base64Display;
    use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD, URL_SAFE_NO_PAD};
    use serde::de::Error as _;
    use serde::{Deserializer, Serializer};
    use zeroize::Zeroizing;

    pub fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(&Base64Display::new(bytes, &STANDARD))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let text: Zeroizing<String> = Zeroizing::new(super::nullable(from)?);
        let alphabet = if text.contains(['-', '_']) { &URL_SAFE_NO_PAD } else { &STANDARD_NO_PAD };
        alphabet.decode(text.trim_end_matches('=')).map_err(|_| D::Error::custom("not base64"))
    }
}

/// Encodes the state of a version by its name, because clients that ask for numbers also accept names.
pub(super) mod state {
    use serde::{Deserialize as _, Deserializer, Serializer};

    pub const ENABLED: i32 = 1;
    pub const DISABLED: i32 = 2;
    pub const DESTROYED: i32 = 3;

    pub fn name(state: i32) -> &'static str {
        match state {
            ENABLED => "ENABLED",
            DISABLED => "DISABLED",
            DESTROYED => "DESTROYED",
            _ => "STATE_UNSPECIFIED",
        }
    }

    pub fn serialize<S: Serializer>(state: &i32, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(name(*state))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<i32, D::Error> {
        let given = String::deserialize(from)?;
        Ok((ENABLED..=DESTROYED).find(|state| name(*state) == given).unwrap_or_default())
    }
}
