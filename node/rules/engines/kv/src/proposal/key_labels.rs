//! Custom metadata that describes one key of a secret. Such a label is named `KIND.KEY`.

use crate::expiry;
use crate::v2::{CUSTOM_METADATA_KEY_BYTES_MAX, Meta};

/// The kind of label that holds the console's note on a key.
const NOTE: &str = "note";
/// The kind of label that lists, with commas, the only environments that a key belongs to.
const ONLY: &str = "only";

/// Moves the labels of a renamed key to its new name. A label stays if its new name would be too long.
pub(super) fn rename(meta: &mut Meta, from: &str, to: &str) {
    let mut is_changed = false;
    for kind in [NOTE, ONLY, expiry::LABEL] {
        let label = format!("{kind}.{to}");
        if label.len() <= CUSTOM_METADATA_KEY_BYTES_MAX
            && let Some(text) = meta.custom_metadata.remove(&format!("{kind}.{from}"))
        {
            meta.custom_metadata.insert(label, text);
            is_changed = true;
        }
    }

    if is_changed {
        meta.metadata_version += 1;
    }
}

/// Whether a key belongs to the environment whose names `is_meant` accepts. The first of `secrets` that has a label for
/// the key decides. A key without a label belongs to every environment.
pub(super) fn belongs_to(secrets: &[Meta], key: &str, is_meant: impl Fn(&str) -> bool) -> bool {
    let label = format!("{ONLY}.{key}");
    let listed = secrets.iter().find_map(|meta| meta.custom_metadata.get(&label));
    listed.is_none_or(|names| names.split(',').map(str::trim).any(is_meant))
}
