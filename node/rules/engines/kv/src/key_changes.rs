//! What the versions of a secret did to single keys: who changed them, and which were renamed. No value leaves this
//! module, so nothing here counts as a read under temporary access.
//!
//! A rename is not recorded. It is recognised by its effect, and so also in versions that any other client has written.

use std::collections::BTreeSet;

use conclave_access::policy::Caller;
use conclave_api::kv::RenamedField;
use conclave_kernel::{Context, Error, Mount, Operation};
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value as Json};

use crate::rights::{self, Place};
use crate::v2::{Meta, value_authors};
use crate::wiped::WipedValue;
use crate::{envelope, reference_syntax};

/// The versions of one secret.
#[derive(Clone, Copy)]
pub(crate) struct Versions<'a> {
    pub mount: &'a Mount,
    pub path: &'a SecretPath,
    pub meta: &'a Meta,
}

/// Some renames in one secret, each with the number of its version, the newest first.
#[derive(Default)]
pub(crate) struct Renames(Vec<(u64, RenamedField)>);

/// Whether the caller may learn which keys a version has changed. A caller who may write but not read must not:
/// they could write a guess, and see whether the key counts as changed.
pub(crate) fn may_compare(caller: &Caller, place: Place<'_>) -> bool {
    let may = |operation| place.holds(caller, &place.right(operation, "data"), "data");
    rights::may_read(caller, place, "data")
        || (rights::may_read(caller, place, "subkeys") && !may(Operation::Write) && !may(Operation::Patch))
}

/// Returns the rename that leads from the fields `old` to `new`, if nothing else differs but references to that key.
pub(crate) fn find_rename(old: &Json, new: &Json) -> Option<RenamedField> {
    let from = sole_extra_key(old, new)?;
    let to = sole_extra_key(new, old)?;

    // Both sides get the new name in all their references, because a key of another secret may have the same name.
    let normalized = |fields: &Json| {
        let mut fields = WipedValue(fields.clone());
        reference_syntax::rewrite(&mut fields.0, &mut |reference| {
            (reference.field == from).then(|| [reference.path, to].join("#"))
        });
        if let Some(members) = fields.0.as_object_mut()
            && let Some(moved) = members.remove(from)
        {
            members.insert(to.to_owned(), moved);
        }
        fields
    };
    (normalized(old).0 == normalized(new).0)
        .then(|| RenamedField { from: from.to_owned(), to: to.to_owned() })
}

/// Returns the key that `fields` has and `other` lacks, if there is exactly one.
fn sole_extra_key<'f>(fields: &'f Json, other: &Json) -> Option<&'f str> {
    let mut extra = fields.as_object()?.keys().filter(|key| other.get(key).is_none());
    match (extra.next(), extra.next()) {
        (Some(key), None) => Some(key),
        _ => None,
    }
}

impl<'a> Versions<'a> {
    /// Returns `None` if the secret does not exist, or has no versions.
    pub fn at(Place { mount, path, meta }: Place<'a>) -> Option<Self> {
        Some(Self { mount, path, meta: meta? })
    }

    /// Returns a version's fields, with text that looks like a reference escaped. The number 0 stands for a secret without
    /// keys. Returns `None` if the version is not readable, or a client has encrypted it.
    pub fn fields(self, ctx: &Context<'_>, number: u64) -> Result<Option<WipedValue>, Error> {
        if number == 0 {
            return Ok(Some(WipedValue(Map::new().into())));
        }
        if !self.meta.is_readable(number, ctx.now_ms) {
            return Ok(None);
        }

        let mut fields = value_authors::peek(ctx, self.mount, self.path, number)?;
        if !fields.0.is_object() || envelope::has_marks(&fields.0) {
            return Ok(None);
        }
        if !self.meta.has_references(number) {
            reference_syntax::escape(&mut fields.0);
        }
        Ok(Some(fields))
    }

    /// Calls `visit` with the number of each version after `since`, the fields before it, and its own fields, the newest
    /// first. A version is left out unless both can be read.
    fn each_after(
        self,
        ctx: &Context<'_>,
        since: u64,
        mut visit: impl FnMut(u64, &Json, &Json),
    ) -> Result<(), Error> {
        let mut later: Option<(u64, WipedValue)> = None;
        for number in self.numbers_after(since).rev().chain([since]) {
            let earlier = self.fields(ctx, number)?;
            if let (Some(earlier), Some((later_number, later))) = (&earlier, &later)
                && *later_number == number + 1
            {
                visit(*later_number, &earlier.0, &later.0);
            }
            later = earlier.map(|fields| (number, fields));
        }
        Ok(())
    }

    /// Returns the numbers of the known versions after `since`, up to the current one.
    fn numbers_after(self, since: u64) -> impl DoubleEndedIterator<Item = u64> {
        let current = self.meta.current();
        self.meta.numbers().filter(move |number| *number > since && *number <= current)
    }

    /// Whether each version after `since` is known, and is by another entity than `entity_id`. Comparing these versions
    /// then confirms no guess of that entity, which is what [`may_compare`] guards against.
    pub fn are_by_others(self, since: u64, entity_id: &str) -> bool {
        let by_others = self.numbers_after(since).filter(|number| {
            let author = self.meta.author(*number).unwrap_or_default();
            !author.entity_id.is_empty() && author.entity_id != entity_id
        });
        !entity_id.is_empty() && self.meta.current().checked_sub(since) == Some(by_others.count() as u64)
    }

    pub fn renames_after(self, ctx: &Context<'_>, since: u64) -> Result<Renames, Error> {
        let mut renames = Renames::default();
        self.each_after(ctx, since, |number, old, new| renames.note(number, old, new))?;
        Ok(renames)
    }

    /// Returns each change of one of `keys` after the version `since`, as the key's present name and the version's number,
    /// the newest first. A rename is no change, and a key is followed through it.
    pub fn changes_after(
        self,
        ctx: &Context<'_>,
        since: u64,
        keys: &BTreeSet<&str>,
    ) -> Result<Vec<(String, u64)>, Error> {
        let mut renames = Renames::default();
        let mut changes = Vec::new();
        self.each_after(ctx, since, |number, old, new| {
            // A key's name in a version depends only on the renames after that version, and these are noted by now.
            renames.note(number, old, new);
            for key in keys.iter().rev() {
                let value = new.get(renames.name_in(number, new, key));
                if old.get(renames.name_in(number - 1, old, key)) != value
                    || self.meta.is_guard_changed(value, number - 1, number)
                {
                    changes.push(((*key).to_owned(), number));
                }
            }
        })?;
        Ok(changes)
    }
}

impl Renames {
    /// Adds the version with this number if it is a rename. It must be older than all that were added before.
    fn note(&mut self, number: u64, old: &Json, new: &Json) {
        self.0.extend(find_rename(old, new).map(|rename| (number, rename)));
    }

    /// Returns the rename that the version with this number is.
    pub fn made_by(&self, number: u64) -> Option<&RenamedField> {
        self.0.iter().find(|(own, _)| *own == number).map(|(_, rename)| rename)
    }

    /// Returns the name under which an earlier version with these `fields` has the key that is called `key` now.
    pub fn name_in<'n>(&'n self, number: u64, fields: &Json, key: &'n str) -> &'n str {
        if fields.get(key).is_some() {
            return key;
        }
        let later = self.0.iter().filter(|(own, _)| *own > number);
        later.fold(key, |name, (_, rename)| if rename.to == name { rename.from.as_str() } else { name })
    }

    /// Returns the name that `key` has after all these renames.
    pub fn present_name<'n>(&'n self, key: &'n str) -> &'n str {
        self.0
            .iter()
            .rev()
            .fold(key, |name, (_, rename)| if rename.from == name { rename.to.as_str() } else { name })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_new_name_for_the_same_value_is_a_rename() {
        let old = json!({ "A": "x", "URL": "${#A} ${kv/other#A}" });
        let renamed = |new: Json| find_rename(&old, &new).map(|rename| rename.from + &rename.to);
        assert_eq!(renamed(json!({ "B": "x", "URL": "${#B} ${kv/other#A}" })).as_deref(), Some("AB"));
        assert_eq!(renamed(json!({ "B": "y", "URL": "${#B} ${kv/other#A}" })), None);
        assert_eq!(renamed(json!({ "B": "x", "URL": "other" })), None);
        assert_eq!(renamed(json!({ "B": "x", "C": "x", "URL": "${#B} ${kv/other#A}" })), None);
    }
}
