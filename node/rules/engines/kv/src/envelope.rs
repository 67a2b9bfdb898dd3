//! Recognises *envelopes*, which are secrets that the client library has encrypted, and the writes that would
//! bypass this encryption.

use std::collections::BTreeMap;

use conclave_kernel::shell::quoted;
use conclave_kernel::{Harm, HarmKind, Mount};
use conclave_proto::path::SecretPath;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

/// The fields by which clients recognise an envelope.
const MARKS: [&str; 2] = ["conclave_encrypted", "ciphertext"];
/// The other fields that belong to an envelope.
const KEYS: [&str; 2] = ["transit_key", "data_key"];
const STRAY_FIELDS: &str = "This secret is encrypted by its client. The added fields are stored without that \
    encryption, and clients that decrypt ignore them. Write all fields with 'conclave kv put -encrypt=KEY'";

pub(crate) fn is_envelope(json: &[u8]) -> bool {
    // Every overwrite of a KV v1 secret asks this, so the usual value is not parsed.
    if !str::from_utf8(json).is_ok_and(|text| text.contains(MARKS[0])) {
        return false;
    }
    let names: BTreeMap<String, IgnoredAny> = serde_json::from_slice(json).unwrap_or_default();
    MARKS.iter().all(|mark| names.contains_key(*mark))
}

pub(crate) fn has_marks(fields: &Value) -> bool {
    fields.as_object().is_some_and(is_in)
}

pub(crate) fn is_in(fields: &Map<String, Value>) -> bool {
    MARKS.iter().all(|mark| fields.contains_key(*mark))
}

/// Returns the harm of replacing an envelope by plain values.
pub(crate) fn decryption_harm(mount: &Mount, path: &SecretPath) -> Harm {
    let text = format!(
        "{} is encrypted by its client, and the new version is not. To keep the encryption, write it with 'conclave kv put \
         -encrypt=KEY'",
        quoted(&[mount.path(), path.as_str()].concat())
    );
    Harm::new(HarmKind::LiftedSafeguard, text)
}

fn sets_other_fields(fields: &Value) -> bool {
    let is_other = |name: &str| !MARKS.contains(&name) && !KEYS.contains(&name);
    fields.as_object().into_iter().flatten().any(|(name, value)| is_other(name) && !value.is_null())
}

/// Returns the harm of a write that has other fields beside an envelope.
pub(crate) fn write_harm(fields: &Value) -> Option<Harm> {
    (has_marks(fields) && sets_other_fields(fields))
        .then(|| Harm::new(HarmKind::LiftedSafeguard, STRAY_FIELDS))
}

/// Returns the harm of a patch that sets other fields beside an envelope.
pub(crate) fn patch_harm(patch: &Value, merged: &[u8]) -> Option<Harm> {
    (sets_other_fields(patch) && is_envelope(merged))
        .then(|| Harm::new(HarmKind::LiftedSafeguard, STRAY_FIELDS))
}
