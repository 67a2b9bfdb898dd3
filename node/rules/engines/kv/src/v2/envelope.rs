//! Recognises *envelopes*, which are secrets that the client library has encrypted, and warns about writes
//! that bypass this encryption.

use std::collections::BTreeMap;

use conclave_kernel::{Context, Error, Mount};
use conclave_proto::path::SecretPath;
use serde::de::IgnoredAny;
use serde_json::Value;

use super::{Slot, data};

/// The fields by which clients recognise an envelope.
const MARKS: [&str; 2] = ["conclave_encrypted", "ciphertext"];
/// The other fields that belong to an envelope.
const KEYS: [&str; 2] = ["transit_key", "data_key"];
const STRAY_FIELDS: &str = "This secret is encrypted by its client. The added fields are stored without that \
    encryption, and clients that decrypt ignore them. Write all fields with 'conclave kv put -encrypt=KEY', and \
    destroy this version";
const ENCRYPTION_ENDED: &str = "The previous version was encrypted by its client, and this one is not. If that is a mistake, \
    write it again with 'conclave kv put -encrypt=KEY', and destroy this version";

pub(crate) fn is_envelope(json: &[u8]) -> bool {
    let names: BTreeMap<String, IgnoredAny> = serde_json::from_slice(json).unwrap_or_default();
    MARKS.iter().all(|mark| names.contains_key(*mark))
}

pub(crate) fn has_marks(fields: &Value) -> bool {
    MARKS.iter().all(|mark| fields.get(*mark).is_some())
}

fn sets_other_fields(fields: &Value) -> bool {
    let is_other = |name: &str| !MARKS.contains(&name) && !KEYS.contains(&name);
    fields.as_object().into_iter().flatten().any(|(name, value)| is_other(name) && !value.is_null())
}

/// Returns a warning if a write has other fields beside an envelope.
pub(super) fn write_warning(fields: &Value) -> Option<String> {
    (has_marks(fields) && sets_other_fields(fields)).then(|| STRAY_FIELDS.to_owned())
}

/// Returns a warning if a patch sets other fields beside an envelope.
pub(super) fn patch_warning(patch: &Value, merged: &[u8]) -> Option<String> {
    (sets_other_fields(patch) && is_envelope(merged)).then(|| STRAY_FIELDS.to_owned())
}

/// Returns a warning if writing `fields` replaces an envelope with plain fields. This function reads the
/// current version, which the write itself does not.
pub fn unencrypted_warning(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &str,
    fields: &Value,
) -> Result<Option<String>, Error> {
    if has_marks(fields) {
        return Ok(None);
    }

    let Ok(path) = SecretPath::parse(path) else { return Ok(None) };
    let slot = Slot::load(ctx, mount, &path)?;
    let Some(number) = slot.meta.as_ref().and_then(|meta| meta.readable_version(ctx.now_ms)) else {
        return Ok(None);
    };
    let current = data::read_version(ctx, &slot, number)?;
    Ok(is_envelope(&current.payload).then(|| ENCRYPTION_ENDED.to_owned()))
}
