//! The changes that a proposal would undo: those that its author has not seen, and those that a rollback discards.

use std::collections::BTreeSet;

use conclave_access::policy::Caller;
use conclave_kernel::{Context, Error};

use super::{Action, Proposal};
use crate::key_changes::{self, Versions};
use crate::references::{self, Rights};
use crate::rights::{self, Place};

/// The version of a secret that the author of an edit saw.
#[derive(Clone, Copy)]
pub(super) struct Seen {
    /// 0 if the secret did not exist, or was deleted.
    pub version: u64,
    /// Tells the version from one with the same number in a later secret at the same path.
    pub written_ms: Option<u64>,
}

/// A past change of one key, as far as the caller may know it.
#[derive(Default)]
pub struct LaterChange {
    /// The secret's path as `kv get` takes it.
    pub path: String,
    pub key: String,
    /// The number of the version that changed the key, and when it was written.
    pub version: Option<(u64, u64)>,
    /// The name and the entity ID of that version's author. Each is empty if it is not known.
    pub author: (String, String),
    /// 0 if the secret is deleted.
    pub current_version: u64,
}

impl Proposal {
    /// Returns the keys that the proposal writes or promotes, and that have changed since the versions that its author saw.
    /// `entity_id` is the author's.
    pub fn overtaken(
        &self,
        ctx: &Context<'_>,
        rights: &Rights<'_>,
        entity_id: &str,
    ) -> Result<Vec<LaterChange>, Error> {
        let mut found = Vec::new();
        for edit in &self.edits {
            let keys = BTreeSet::from_iter(edit.keys().map(String::as_str));
            if let Some(seen) = edit.seen {
                found.extend(unseen_changes(
                    ctx,
                    (rights, entity_id),
                    &[self.mount.as_str(), &edit.path].concat(),
                    seen,
                    &keys,
                )?);
            }
            if let (Some(seen), Some(source)) = (edit.seen_source, &edit.source) {
                found.extend(unseen_changes(ctx, (rights, entity_id), &source.path, seen, &keys)?);
            }
        }
        Ok(found)
    }

    /// Returns the changes that the proposal's rollbacks discard, for each secret the newest first.
    pub fn discarded(&self, ctx: &Context<'_>, rights: &Rights<'_>) -> Result<Vec<LaterChange>, Error> {
        let mut found = Vec::new();
        self.each_place(ctx, rights.table, |edit, place| {
            if let (Action::Rollback, Some(since), Some(versions)) =
                (edit.action, edit.version, Versions::at(place))
                && key_changes::may_compare(rights.caller, place)
            {
                let keys = BTreeSet::from_iter(edit.keys().map(String::as_str));
                for (key, number) in versions.changes_after(ctx, since, &keys)? {
                    found.push(describe(ctx, rights.caller, place, key, Some(number)));
                }
            }
            Ok(())
        })?;
        Ok(found)
    }
}

/// Returns the last change of each of `keys` that differs between the version `seen` and the current one. If the two cannot
/// be compared, every key that would lose a value counts as changed.
fn unseen_changes(
    ctx: &Context<'_>,
    (&Rights { caller, table }, entity_id): (&Rights<'_>, &str),
    path: &str,
    seen: Seen,
    keys: &BTreeSet<&str>,
) -> Result<Vec<LaterChange>, Error> {
    let secret = references::find(ctx, table, path)?;
    let place = secret.as_ref().map(Place::from);
    let Some((place, versions)) = place.zip(place.and_then(Versions::at)) else {
        if seen.version == 0 {
            return Ok(Vec::new());
        }
        let gone = |key: &&str| LaterChange {
            path: path.to_owned(),
            key: (*key).to_owned(),
            ..LaterChange::default()
        };
        return Ok(keys.iter().map(gone).collect());
    };

    let current_number = versions.meta.readable_version(ctx.now_ms).unwrap_or_default();
    let stored = versions.meta.version(seen.version);
    let is_kept = seen.version == 0
        || stored
            .is_some_and(|version| seen.written_ms.is_none_or(|written_ms| written_ms == version.created_ms));
    if is_kept && seen.version == current_number {
        return Ok(Vec::new());
    }

    let may_compare = key_changes::may_compare(caller, place)
        || (is_kept
            && rights::may_read(caller, place, "subkeys")
            && versions.are_by_others(seen.version, entity_id));
    let current = versions.fields(ctx, current_number)?;
    let earlier = if is_kept && may_compare { versions.fields(ctx, seen.version)? } else { None };
    let mut changed = keys.clone();
    changed.retain(|key| match (&earlier, &current) {
        (Some(earlier), Some(current)) => {
            earlier.0.get(key) != current.0.get(key)
                || versions.meta.is_guard_changed(current.0.get(key), seen.version, current_number)
        }
        (None, Some(current)) if current_number > 0 || seen.version == 0 => current.0.get(key).is_some(),
        _ => true,
    });

    let mut changes = Vec::new();
    if may_compare && current_number > 0 && !changed.is_empty() {
        changes = versions.changes_after(ctx, if is_kept { seen.version } else { 0 }, &changed)?;
    }
    let last_change = |key: &str| changes.iter().find(|(own, _)| own == key).map(|(_, number)| *number);
    Ok(changed
        .into_iter()
        .map(|key| describe(ctx, caller, place, key.to_owned(), last_change(key)))
        .collect())
}

/// Describes the change of `key` by the version with this number. Its time and author are part of the secret's metadata.
fn describe(
    ctx: &Context<'_>,
    caller: &Caller,
    place: Place<'_>,
    key: String,
    number: Option<u64>,
) -> LaterChange {
    let mut change = LaterChange {
        path: [place.mount.path(), place.path.as_str()].concat(),
        key,
        current_version: place.meta.and_then(|meta| meta.readable_version(ctx.now_ms)).unwrap_or_default(),
        ..LaterChange::default()
    };
    if let (Some(meta), Some(number)) = (place.meta, number)
        && rights::may_read(caller, place, "metadata")
    {
        let author = meta.author(number).unwrap_or_default();
        change.author = (author.actor, author.entity_id);
        change.version = meta.version(number).map(|version| (number, version.created_ms));
    }
    change
}
