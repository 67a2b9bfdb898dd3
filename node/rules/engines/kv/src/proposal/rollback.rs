//! Rolls back a secret, or some of its keys. A key that was renamed gets the value that it had under its former name.

use std::collections::{BTreeMap, BTreeSet};

use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error, Mount};

use super::Edit;
use super::draft::{entries, require_keys};
use crate::key_changes::{Renames, Versions};
use crate::v2::value::Value;
use crate::v2::{Slot, data, whole};
use crate::{envelope, path_to_change, reference_syntax};

/// Returns the values that `keys` had in an earlier version, under their present names.
fn restored<'k>(
    (number, earlier): (u64, &Value),
    keys: impl Iterator<Item = &'k String>,
    renames: &Renames,
) -> Result<Value, Error> {
    let fields = earlier.fields(false)?;
    let found = keys.filter_map(|key| Some((key, fields.0.get(renames.name_in(number, &fields.0, key))?)));
    let json = JsonText::of(&BTreeMap::from_iter(found)).into_bytes();
    Ok(Value::from_fields(json).with_references(earlier.has_references))
}

impl Edit {
    /// Fills the edit for a rollback to the version `earlier`: of all keys, or of `keys`.
    pub(super) fn roll_back(
        &mut self,
        old: &Value,
        earlier: (u64, &Value),
        keys: Option<(BTreeSet<String>, Renames)>,
    ) -> Result<(), Error> {
        let Some((keys, renames)) = keys else { return self.compare(old, earlier.1, |_| true) };
        if keys.is_empty() {
            return Err(Error::invalid("name the keys to roll back, or leave out keys to roll back all"));
        }
        if envelope::is_envelope(&earlier.1.json) {
            return Err(Error::invalid(
                "that version is encrypted by its client as a whole: roll back all of it, without naming keys",
            ));
        }

        let new = restored(earlier, keys.iter(), &renames)?;
        let both = [old.fields(false)?, new.fields(false)?];
        require_keys(&self.path, &keys, &both.iter().flat_map(entries).collect())?;
        self.compare(old, &new, |key| keys.contains(key))?;
        let own = &both[0].0;
        if old.has_references && reference_syntax::parent(own).is_some() {
            self.unhidden = self.removed.iter().filter(|key| own[key.as_str()].is_null()).cloned().collect();
        }
        Ok(())
    }

    /// Returns the keys and values that a rollback takes from an earlier version.
    pub(super) fn rollback_value(
        &self,
        ctx: &Context<'_>,
        slot: &Slot<'_>,
        number: u64,
    ) -> Result<Value, Error> {
        let value = data::read_value(ctx, slot, number)?;
        if !self.is_partial {
            return Ok(value);
        }

        let Some(meta) = &slot.meta else { return Ok(value) };
        let renames = Versions { mount: slot.mount, path: slot.path, meta }.renames_after(ctx, number)?;
        restored((number, &value), self.added.iter().chain(&self.changed), &renames)
    }

    /// Returns the former names of the keys that a rollback will give a value, by their present names.
    pub(super) fn former_names(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut names = BTreeMap::new();
        if !self.is_partial {
            return Ok(names);
        }

        let Some(number) = self.version else { return Ok(names) };
        let path = path_to_change(&self.path)?;
        let Some(meta) = whole::meta(ctx, mount, &path)? else { return Ok(names) };
        let versions = Versions { mount, path: &path, meta: &meta };
        let Some(fields) = versions.fields(ctx, number)? else { return Ok(names) };

        let renames = versions.renames_after(ctx, number)?;
        for key in self.added.iter().chain(&self.changed) {
            let former = renames.name_in(number, &fields.0, key);
            if former != key {
                names.insert(key.clone(), former.to_owned());
            }
        }
        Ok(names)
    }
}
