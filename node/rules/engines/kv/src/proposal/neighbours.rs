//! Compares a draft with the project's other secrets, so that a key is not guarded in one place and in clear in another.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use conclave_api::guarded::is_placeholder;
use conclave_kernel::{Context, Error};
use conclave_proto::key_name;
use conclave_proto::reference::next_opening;

use super::draft::entries;
use super::{Action, Drafter, Edit};
use crate::rights::{self, Place};
use crate::wiped::WipedValue;

impl Drafter<'_> {
    /// Refuses an ordinary value for a key that another secret of the environment guards. Its author has probably meant
    /// that key.
    pub(super) fn refuse_guarded_names(&self, ctx: &Context<'_>, edits: &[Edit]) -> Result<(), Error> {
        let mut secrets_by_key = BTreeMap::<String, Vec<&str>>::new();
        for edit in edits.iter().filter(|edit| matches!(edit.action, Action::Patch | Action::Put)) {
            let is_clear =
                |text: &str| !(is_placeholder(text) || (edit.has_references && next_opening(text).is_some()));
            for (key, value) in entries(&WipedValue::parse(edit.fields.as_bytes())?) {
                if value.as_str().is_some_and(is_clear) {
                    secrets_by_key.entry(key.to_owned()).or_default().push(&edit.secret);
                }
            }
        }
        if secrets_by_key.is_empty() {
            return Ok(());
        }

        for folder in std::iter::once(&self.target).chain(&self.parent) {
            folder.each(ctx, None, |secret| {
                let name = folder.relative(&secret.path).unwrap_or_default();
                let is_set_elsewhere =
                    |key: &str| secrets_by_key.get(key).is_some_and(|names| names.iter().any(|one| *one != name));
                let mut guards = secret.meta.iter().flat_map(|meta| meta.live_guards(ctx.now_ms));
                let Some(guard) = guards.find(|guard| is_set_elsewhere(&guard.key)) else {
                    return Ok(ControlFlow::Continue(()));
                };

                let owner = if rights::may_name(self.caller, &secret) { secret.shown() } else { "another secret".to_owned() };
                Err(Error::invalid(format!(
                    "{} is a guarded key of {owner}, but all readers would get this value. Name that secret with -secret, \
                     or choose another name for the key",
                    key_name::shown(&guard.key)
                )))
            })?;
        }
        Ok(())
    }

    /// Adds a harm for each other secret that has a new guarded value in clear. Only secrets that the author may read are
    /// searched, because the harm would confirm a guess.
    pub(super) fn note_clear_copies(&self, ctx: &Context<'_>, edits: &mut [Edit]) -> Result<(), Error> {
        if edits.iter().flat_map(|edit| edit.guards.values()).all(|change| change.value.is_none()) {
            return Ok(());
        }

        let mut searched = BTreeSet::new();
        let folders = std::iter::once(&self.target).chain(&self.source).chain(&self.siblings);
        for folder in folders.filter(|folder| searched.insert(folder.shown())) {
            folder.each(ctx, None, |secret| {
                if rights::may_read(self.caller, &secret, "data") {
                    for edit in edits.iter_mut().filter(|edit| edit.path != secret.path.as_str()) {
                        let harms = edit.clear_value_harms(ctx, Place::from(&secret), &[])?;
                        edit.harms.extend(harms);
                    }
                }
                Ok(ControlFlow::Continue(()))
            })?;
        }
        Ok(())
    }
}
