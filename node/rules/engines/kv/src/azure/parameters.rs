//! Parses and validates the parts of a request to Key Vault: names, query parameters and the body.

use std::collections::BTreeMap;

use conclave_kernel::Error;
use serde::{Deserialize, Deserializer};
use zeroize::Zeroizing;

use super::errors::bad_parameter;

/// The parameter with the URL by which the client reached this node. IDs and links begin with that URL.
pub(super) const VAULT: &str = "vault";
pub(super) const VERSION: &str = "version";
pub(super) const MAX_RESULTS: &str = "maxresults";
pub(super) const SKIP_TOKEN: &str = "$skiptoken";
pub(super) const API_VERSION: &str = "api-version";

const NAME_BYTES_MAX: usize = 127;
const VALUE_BYTES_MAX: usize = 25_600;
const CONTENT_TYPE_BYTES_MAX: usize = 255;
pub(super) const TAGS_MAX: usize = 15;

pub(super) type Tags = BTreeMap<String, String>;

/// The body of SetSecret and UpdateSecret. As in Key Vault, other fields are ignored, because clients send
/// back what they have read.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Parameters {
    pub value: Option<Zeroizing<String>>,
    pub content_type: Option<String>,
    pub tags: Option<Tags>,
    attributes: Option<Attributes>,
}

/// The attributes that a request can set. Times are Unix seconds.
#[derive(Clone, Copy, Default, Deserialize)]
pub(super) struct Attributes {
    pub enabled: Option<bool>,
    pub nbf: Option<i64>,
    pub exp: Option<i64>,
}

impl Parameters {
    /// Parses and validates a body. The parser's own message is dropped, because it may quote a value.
    pub fn read<'de>(from: impl Deserializer<'de>) -> Result<Self, Error> {
        let read = Self::deserialize(from).map_err(|_| {
            bad_parameter(
                "The request body is not JSON with value, contentType, tags and attributes of their types.",
            )
        })?;

        for (field, bytes, bytes_max) in [
            ("value", read.value.as_ref().map(|value| value.len()), VALUE_BYTES_MAX),
            ("contentType", read.content_type.as_ref().map(String::len), CONTENT_TYPE_BYTES_MAX),
        ] {
            if bytes > Some(bytes_max) {
                return Err(bad_parameter(format!("Property {field} is longer than {bytes_max} bytes.")));
            }
        }

        // SDKs cannot read back a time beyond the year 9999.
        let Attributes { nbf, exp, .. } = read.attributes();
        let is_out_of_range = |time: i64| time < 0 || jiff::Timestamp::from_second(time).is_err();
        if nbf.is_some_and(is_out_of_range) || exp.is_some_and(is_out_of_range) {
            return Err(bad_parameter("Properties nbf and exp are seconds since 1970."));
        }
        Ok(read)
    }

    pub fn attributes(&self) -> Attributes {
        self.attributes.unwrap_or_default()
    }

    /// Whether the request sets more than the version's state.
    pub fn has_properties(&self) -> bool {
        let Attributes { nbf, exp, .. } = self.attributes();
        self.content_type.is_some() || self.tags.is_some() || nbf.is_some() || exp.is_some()
    }
}

pub(super) fn is_name(text: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

pub(super) fn check_name(text: &str) -> Result<(), Error> {
    if is_name(text) {
        return Ok(());
    }
    Err(bad_parameter(format!(
        "The request URI contains an invalid name: a name has 1 to {NAME_BYTES_MAX} letters, digits and hyphens."
    )))
}
