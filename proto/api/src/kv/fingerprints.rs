//! `sys/secrets/fingerprints`: what lets a scan find the values that no current version has.

use std::collections::BTreeMap;

use conclave_schema::Response;

/// The key in a secret's custom metadata that lists the fields that scans ignore. The value `*` stands for all fields.
const IGNORE_LABEL: &str = "scan-ignore";

#[derive(Default, Response)]
pub struct EarlierValues {
    /// The leaked values, followed by those that were replaced or removed.
    pub values: Vec<FingerprintedValue>,
    /// Whether there are more values than the response has room for.
    pub truncated: bool,
}

#[derive(Response)]
pub struct FingerprintedValue {
    /// The secret that had the value.
    pub path: String,
    pub key: String,
    /// Whether the value was declared leaked.
    pub leaked: bool,
    /// For each secret part and spelling of the value: its length, 16 bits of a hash of its end, and 128 bits of its SHA-256.
    pub fingerprints: Vec<String>,
}

/// Whether a secret's custom metadata excludes one of its fields from scans.
pub fn is_ignored_by_scans(custom_metadata: &BTreeMap<String, String>, field: &str) -> bool {
    let ignored = custom_metadata.get(IGNORE_LABEL);
    ignored.is_some_and(|names| names.split([',', ' ']).any(|name| name == field || name == "*"))
}
