//! Reads what has happened to the secrets of a folder from their metadata, for the activity of a project.
//! Nothing here returns a value.

use std::collections::BTreeSet;
use std::ops::ControlFlow::Continue;

use conclave_access::policy::Caller;
use conclave_api::kv::{ChangedFields, RenamedField};
use conclave_kernel::{Context, Error, Mount};
use serde_json::{Map, Value};

use crate::key_changes::{self, Versions};
use crate::reference_syntax::{self, ALL_KEYS};
use crate::rights::{self, Place};
use crate::store::{Location, Secret};
use crate::v2::Meta;
use crate::{path_to_change, trashed};

/// A secret with versions, which exists or is in the trash.
pub struct SecretHistory<'a> {
    secret: Secret<'a>,
    /// The secret's path below the folder.
    pub name: String,
    trash_entry: Option<trashed::Entry>,
}

#[derive(Clone, Copy)]
pub enum SecretEvent {
    /// The version with this number was written.
    Written(u64),
    /// The version with this number was deleted while it was the newest.
    Deleted(u64),
    /// The whole secret went to the trash.
    Trashed,
}

/// How a version differs from the one before it.
pub struct Comparison {
    pub keys: ChangedFields,
    pub renamed: Option<RenamedField>,
    /// Whether all readers get the same from both versions.
    pub is_same: bool,
}

/// Calls `visit` with each secret at and below `folder` that the caller may list, and whose metadata they may
/// read. No version is read for that.
pub fn each<'a>(
    ctx: &Context<'_>,
    caller: &Caller,
    (mount, folder): (&'a Mount, &str),
    mut visit: impl FnMut(SecretHistory<'a>),
) -> Result<(), Error> {
    let location = Location { mount, path: Some(path_to_change(folder)?) };
    let top = format!("{folder}/");
    let mut visit_if_visible = |secret: Secret<'a>, trash_entry| {
        let name = location.relative(&secret.path).unwrap_or_default().to_owned();
        // The caller has typed the folder's path, so a secret at that very path may be named without the right to list
        // it.
        let may_name = name.is_empty() || rights::may_name_below(caller, Place::from(&secret), &top);
        if may_name && rights::may_read(caller, &secret, "metadata") {
            visit(SecretHistory { secret, name, trash_entry });
        }
    };

    location.each(ctx, None, |secret| {
        visit_if_visible(secret, None);
        Ok(Continue(()))
    })?;
    trashed::each(ctx, (mount, location.path.as_ref()), None, |path, entries| {
        for entry in entries {
            visit_if_visible(Secret::from_trash_entry(ctx, mount, &path, &entry.value)?, Some(entry.value));
        }
        Ok(Continue(()))
    })?;
    Ok(())
}

impl SecretHistory<'_> {
    /// Returns the secret's path with its mount.
    pub fn path(&self) -> String {
        self.secret.shown()
    }

    /// Returns the number and the creation time of the version that a read gets now, if there is one.
    pub fn current_version(&self, now_ms: u64) -> Option<(u64, u64)> {
        if self.trash_entry.is_some() {
            return None;
        }
        let meta = self.secret.meta.as_ref()?;
        Some((meta.readable_version(now_ms)?, meta.written_ms()))
    }

    /// Calls `visit` with each event and its time, beginning with those of the newest version.
    pub fn each_event(&self, now_ms: u64, mut visit: impl FnMut(u64, SecretEvent)) {
        let mut replaced_ms = now_ms;
        if let Some(entry) = &self.trash_entry {
            visit(entry.deleted_ms, SecretEvent::Trashed);
            replaced_ms = entry.deleted_ms;
        }

        let Some(meta) = &self.secret.meta else { return };
        for version in meta.numbers().rev().filter_map(|number| meta.version(number)) {
            // The deletion of a version that was replaced already changes nothing for readers.
            if let Some(deletion_ms) = version.deletion_ms
                && deletion_ms <= replaced_ms
            {
                visit(deletion_ms, SecretEvent::Deleted(version.number));
            }
            visit(version.created_ms, SecretEvent::Written(version.number));
            replaced_ms = version.created_ms;
        }
    }

    /// Returns the name and the entity ID of an event's author. Each is empty if it is not recorded.
    pub fn author(&self, event: SecretEvent) -> (String, String) {
        match (event, &self.secret.meta, &self.trash_entry) {
            (SecretEvent::Written(number), Some(meta), _) => {
                let author = meta.author(number).unwrap_or_default();
                (author.actor, author.entity_id)
            }
            (SecretEvent::Trashed, _, Some(entry)) => (entry.deleted_by.clone(), String::new()),
            _ => Default::default(),
        }
    }

    /// Compares a version with the one before it. Returns `None` if one of them cannot be read any more, or
    /// if the keys are hidden from the caller.
    pub fn compare(
        &self,
        ctx: &Context<'_>,
        caller: &Caller,
        number: u64,
    ) -> Result<Option<Comparison>, Error> {
        let place = Place::from(&self.secret);
        let Some(versions) = Versions::at(place) else { return Ok(None) };
        if self.trash_entry.is_some() || !key_changes::may_compare(caller, place) {
            return Ok(None);
        }
        let (Some(old), Some(new)) = (versions.fields(ctx, number - 1)?, versions.fields(ctx, number)?)
        else {
            return Ok(None);
        };

        let names = [&old, &new].into_iter().filter_map(|fields| fields.0.as_object()).flat_map(Map::keys);
        let inherits = reference_syntax::parent(&new.0).is_some();
        let mut keys = ChangedFields::default();
        for name in BTreeSet::from_iter(names).into_iter().filter(|name| !inherits || *name != ALL_KEYS) {
            match (old.0.get(name), new.0.get(name)) {
                (old, new) if old == new && !versions.meta.is_guard_changed(new, number - 1, number) => {}
                // In a secret that inherits, null hides the key.
                (_, Some(Value::Null)) if inherits => keys.removed.push(name.clone()),
                (None, _) => keys.added.push(name.clone()),
                (_, None) => keys.removed.push(name.clone()),
                _ => keys.changed.push(name.clone()),
            }
        }

        // Equal fields do not prove that nothing changed for the clouds' clients. They may get the value in another
        // form, such as bytes instead of text, or may have pinned another version.
        let is_same = number != Meta::FIRST
            && old.0 == new.0
            && keys.changed.is_empty()
            && !versions.meta.is_used_by_clouds();
        Ok(Some(Comparison { keys, renamed: key_changes::find_rename(&old.0, &new.0), is_same }))
    }
}
