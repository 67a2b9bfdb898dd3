//! Keys that a kept version guards, but the current one does not. A writer who has missed that expects a new value to be
//! guarded too.

use std::collections::BTreeMap;

use conclave_api::guarded::is_placeholder;
use conclave_kernel::{Context, Error, Harm, HarmKind};
use conclave_proto::key_name;
use serde_json::Value as Json;

use super::description::Owner;
use crate::v2::value_authors::peek;

/// A harm that does not concern the one entity that has brought it about.
#[derive(Clone)]
pub(crate) struct HarmToOthers {
    /// Empty if the entity is unknown, or the caller had none.
    pub(crate) entity_id: String,
    pub(crate) harm: Harm,
}

impl HarmToOthers {
    /// Returns the harm for an author. Callers without an entity cannot be told apart, so each of them gets it.
    pub(crate) fn for_author(&self, entity_id: &str) -> Option<Harm> {
        (entity_id.is_empty() || self.entity_id != entity_id).then(|| self.harm.clone())
    }
}

/// Returns the harms of ordinary values in `fields` for formerly guarded keys. `counts` gets each such key with its value
/// in the current version.
pub(crate) fn former_guard_harms(
    ctx: &Context<'_>,
    (mount, path, meta): Owner<'_>,
    fields: &Json,
    counts: impl Fn(&str, &Json) -> bool,
) -> Result<Vec<HarmToOthers>, Error> {
    let Some(meta) = meta.filter(|meta| !meta.guards.is_empty()) else { return Ok(Vec::new()) };
    let is_ordinary = |key: &str| fields[key].as_str().is_some_and(|text| !is_placeholder(text));

    // The versions are read, because a guard knows only its key's newest name.
    let mut last_versions = BTreeMap::new();
    for number in meta.stored_versions() {
        let guards = Vec::from_iter(meta.guards.iter().filter(|guard| guard.is_in(number)));
        if guards.is_empty() {
            continue;
        }
        for (key, value) in peek(ctx, mount, path, number)?.0.as_object().into_iter().flatten() {
            if is_ordinary(key) && guards.iter().any(|guard| *value == guard.placeholder) {
                last_versions.insert(key.clone(), number);
            }
        }
    }

    let readable = meta.readable_version(ctx.now_ms);
    last_versions.retain(|_, number| Some(*number) != readable);
    if last_versions.is_empty() {
        return Ok(Vec::new());
    }
    let current = readable.map(|number| peek(ctx, mount, path, number)).transpose()?;
    last_versions.retain(|key, _| current.as_ref().is_none_or(|current| counts(key, &current.0[key])));

    let harm = |(key, number): (String, u64)| {
        let text = format!(
            "{} is guarded in version {number} of the secret, but all readers would get the new value. Add -guard to \
             'conclave set'",
            key_name::shown(&key)
        );
        // The next version has removed the guard. Who has deleted a version is not recorded.
        let entity_id = meta.author(number + 1).map(|author| author.entity_id).unwrap_or_default();
        HarmToOthers { entity_id, harm: Harm::new(HarmKind::LiftedSafeguard, text) }
    };
    Ok(last_versions.into_iter().map(harm).collect())
}

/// Like [`former_guard_harms`], for a client that cannot guard values. Only keys that the write adds count, because such a
/// client also sends back the keys that it leaves alone.
pub(crate) fn added_key_harms(
    ctx: &Context<'_>,
    owner: Owner<'_>,
    fields: &Json,
    entity_id: &str,
) -> Result<Vec<Harm>, Error> {
    let harms = former_guard_harms(ctx, owner, fields, |_, current| current.is_null())?;
    Ok(harms.iter().filter_map(|harm| harm.for_author(entity_id)).collect())
}
