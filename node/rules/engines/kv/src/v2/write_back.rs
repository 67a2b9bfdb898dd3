//! Keeps references when their values are written back. People export an environment, edit one line and
//! import the file again. That must not turn each reference into a copy of its present value.

use std::collections::BTreeSet;

use conclave_kernel::backend::read_rights::ReadRights;
use conclave_kernel::json_text::JsonText;
use conclave_kernel::{Context, Error};
use conclave_proto::{key_name, variable};
use serde_json::Value as Json;
use zeroize::Zeroizing;

use super::expansion::{self, Origin};
use super::value::Value;
use crate::reference_syntax::{escape, references};
use crate::wiped::{WipedValue, wipe};

/// A write of single keys by a caller who may read the secret. For other callers, no result may depend on the
/// secret's values.
pub(crate) struct WriteBack<'a, 'c> {
    pub(crate) ctx: &'a Context<'c>,
    pub(crate) rights: &'a dyn ReadRights,
    pub(crate) origin: Origin<'a>,
}

impl WriteBack<'_, '_> {
    /// Returns the keys of `set` that the write need not change. Such a key has a reference or is inherited, and `set`
    /// gives it the value that it already resolves to, now or after the rest of the write.
    ///
    /// Text in `set` that looks like a reference must be escaped. `removes` says which keys of `old` the write removes.
    pub(crate) fn unchanged_keys(
        &self,
        old: &Value,
        set: &Json,
        removes: impl Fn(&str) -> bool,
    ) -> Result<BTreeSet<String>, Error> {
        let Some(present) = self.expand(old)? else { return Ok(BTreeSet::new()) };

        // A candidate is a key that has a reference or is inherited, and that the write gives a plain value.
        let mut own = old.fields(false)?;
        let (candidates, others): (Vec<_>, Vec<_>) =
            set.as_object().into_iter().flatten().partition(|(key, value)| {
                let follows_another = own.0.get(*key).is_none_or(|stored| !references(stored).is_empty());
                follows_another && present.0.get(*key).is_some() && references(value).is_empty()
            });
        if candidates.is_empty() {
            return Ok(BTreeSet::new());
        }

        // A reference can stay only if it still resolves after the rest of the write.
        if let Some(fields) = own.0.as_object_mut() {
            fields.retain(|key, value| {
                if removes(key) {
                    wipe(value);
                }
                !removes(key)
            });
            for (key, value) in others {
                if let Some(mut replaced) = fields.insert(key.clone(), value.clone()) {
                    wipe(&mut replaced);
                }
            }
        }
        let mut rest_written = Value::from_fields(JsonText::of(&own.0).into_bytes()).with_references(true);

        // The caller chooses the references in the rest of the write, and a preview's right to inherit
        // resolves even the keys that the preview hides. So values are compared only if the caller could
        // write this version and then read it. Otherwise the outcome would confirm a guess at a hidden value.
        let place = (self.origin.mount, self.origin.path);
        match expansion::check_write(self.ctx, Some(self.rights), place, &mut rest_written) {
            Err(Error::Invalid(_) | Error::Refused(_)) => return Ok(BTreeSet::new()),
            checked => drop(checked?),
        }
        let Some(next) = self.expand(&rest_written)? else { return Ok(BTreeSet::new()) };

        // Values are compared as text, because a `.env` file has no other type.
        let text = |value: &Json| Zeroizing::new(variable::text(value));
        let unchanged = candidates.into_iter().filter(|(key, value)| {
            let Some(later) = next.0.get(*key) else { return false };
            !value.is_null() && [&present.0[*key], later].into_iter().any(|read| text(read) == text(value))
        });
        Ok(unchanged.map(|(key, _)| key.clone()).collect())
    }

    /// Returns the fields with their references expanded, as the caller reads them. Text that looks like a reference is
    /// escaped. Returns `None` if the value has no references, or the caller cannot resolve them.
    fn expand(&self, value: &Value) -> Result<Option<WipedValue>, Error> {
        if !value.has_references {
            return Ok(None);
        }

        let mut value = value.clone();
        match expansion::read(self.ctx, Some(self.rights), self.origin, &mut value) {
            Err(Error::Invalid(_) | Error::Refused(_)) => return Ok(None),
            read => drop(read?),
        }
        let mut fields = WipedValue::parse(&value.json)?;
        escape(&mut fields.0);
        Ok(Some(fields))
    }
}

/// Returns a warning that names the keys whose references a write has kept.
pub(crate) fn kept_warning(keys: &BTreeSet<String>) -> Option<String> {
    (!keys.is_empty()).then(|| {
        format!(
            "Unchanged values keep their references, or stay inherited: {}. To store a plain value instead: \
             conclave set -replace-references KEY",
            key_name::list(keys)
        )
    })
}

/// Returns a warning that names the keys that have a reference in `old`, and a value without one in `new`. In both,
/// plain text that looks like a reference must be escaped.
pub(crate) fn replaced_warning(old: &Json, new: &Json) -> Option<String> {
    let replaced = new.as_object()?.iter().filter(|(key, value)| {
        let is_plain = !value.is_null() && references(value).is_empty();
        is_plain && old.get(*key).is_some_and(|earlier| !references(earlier).is_empty())
    });
    let keys = Vec::from_iter(replaced.map(|(key, _)| key));
    (!keys.is_empty()).then(|| {
        format!(
            "A value replaces the reference in {}, and will not follow its target. To write a reference, use -references",
            key_name::list(keys)
        )
    })
}
