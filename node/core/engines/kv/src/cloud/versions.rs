//! The versions of a [`Secret`]: their IDs, states, labels and values.

use std::collections::BTreeMap;

use conclave_kernel::{Context, Error};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::secret::{set_setting, setting};
use super::{Secret, Value};
use crate::records::{self, Address};
use crate::v2::Author;
use crate::v2::details::{CURRENT, PREVIOUS, VersionDetails, VersionName, derived_id, hex_id};

/// Labels of a secret besides [`CURRENT`] and [`PREVIOUS`]: as many as Google has aliases.
const LABELS_MAX: usize = 50;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Enabled,
    /// Vault's soft deletion.
    Disabled,
    Destroyed,
}

#[derive(Clone, Copy)]
pub(crate) struct Version<'s> {
    pub(crate) number: u64,
    pub(crate) created_ms: u64,
    /// Its own, whether or not the deletion of the secret is planned.
    pub(crate) state: State,
    details: Option<&'s VersionDetails>,
}

impl<'s> Version<'s> {
    /// The ID that its writer has chosen, if they have.
    pub(crate) fn given_id(&self) -> Option<&'s str> {
        self.details.map(|details| details.id.as_str()).filter(|id| !id.is_empty())
    }

    /// As AWS names it.
    pub(crate) fn id(&self) -> String {
        self.given_id().map_or_else(|| derived_id(self.created_ms, self.number), str::to_owned)
    }

    /// As Azure names it: 32 hexadecimal digits.
    pub(crate) fn hex_id(&self) -> String {
        hex_id(self.given_id(), self.created_ms, self.number)
    }

    /// As [`Secret::setting`]. It goes when the version does.
    pub(crate) fn setting<T: DeserializeOwned + Default>(&self, name: &str) -> T {
        self.details.map(|details| setting(&details.settings, name)).unwrap_or_default()
    }
}

pub(crate) struct NewVersion<'v> {
    pub(crate) value: &'v Value,
    /// `None`: it is derived. The caller has checked that no version has it.
    pub(crate) id: Option<&'v str>,
    /// A secret's first version becomes the current one in any case.
    pub(crate) becomes_current: bool,
    /// Now, unless it is imported.
    pub(crate) created_ms: u64,
    pub(crate) author: Author,
}

impl Secret<'_> {
    pub(crate) fn version(&self, ctx: &Context<'_>, number: u64) -> Option<Version<'_>> {
        let version = self.meta.own_version(number)?;
        let state = match (version.destroyed, version.is_deleted(ctx.now_ms)) {
            (true, _) => State::Destroyed,
            (false, true) => State::Disabled,
            (false, false) => State::Enabled,
        };
        Some(Version {
            number,
            created_ms: version.created_ms,
            state,
            details: self.details.versions.get(&number),
        })
    }

    /// Oldest first.
    pub(crate) fn versions(&self, ctx: &Context<'_>) -> impl DoubleEndedIterator<Item = Version<'_>> {
        self.meta.numbers().filter_map(|number| self.version(ctx, number))
    }

    /// Vault's current version, AWS's `AWSCURRENT`, Google's `latest`. It need not be enabled.
    pub(crate) fn current(&self, ctx: &Context<'_>) -> Option<Version<'_>> {
        self.version(ctx, self.meta.current())
    }

    /// When AWS's clients, which know no states of versions, must take it to have been deleted, if they can restore it.
    pub(crate) fn deleted_ms(&self, ctx: &Context<'_>) -> Option<u64> {
        let disabled = || self.current(ctx).filter(|current| current.state == State::Disabled);
        let planned_ms = self.deletion().map(|deletion| deletion.deleted_ms);
        planned_ms.or_else(|| self.meta.own_version(disabled()?.number)?.deletion_ms)
    }

    /// By [`Version::id`].
    pub(crate) fn version_by_id(&self, ctx: &Context<'_>, id: &str) -> Option<Version<'_>> {
        self.version(ctx, self.meta.number_of_id(&self.details, id)?)
    }

    pub(crate) fn named(&self, ctx: &Context<'_>, name: VersionName<'_>) -> Option<Version<'_>> {
        self.version(ctx, self.meta.resolve(&self.details, name)?)
    }

    /// The version with a label, which may be [`CURRENT`] or [`PREVIOUS`].
    pub(crate) fn labelled(&self, ctx: &Context<'_>, label: &str) -> Option<Version<'_>> {
        self.version(ctx, self.meta.number_of_label(&self.details, label)?)
    }

    /// AWS's staging labels and Google's aliases, without [`CURRENT`] and [`PREVIOUS`].
    pub(crate) fn labels(&self) -> &BTreeMap<String, u64> {
        &self.details.labels
    }

    /// All labels with their versions, with these two.
    pub(crate) fn stages(&self) -> impl Iterator<Item = (&str, u64)> {
        self.meta.stages(&self.details)
    }

    /// Moves or removes one of [`Secret::labels`]. A version with a label is kept beyond the limit of versions.
    pub(crate) fn set_label(&mut self, label: &str, number: Option<u64>) -> Result<(), Error> {
        if label == CURRENT || label == PREVIOUS {
            return Err(Error::invalid(format!("the name {label} is reserved: choose another")));
        }
        match number {
            Some(number) => self.details.labels.insert(label.to_owned(), number),
            None => self.details.labels.remove(label),
        };
        if self.details.labels.len() > LABELS_MAX {
            return Err(Error::invalid(format!(
                "a secret has at most {LABELS_MAX} labels: remove one first"
            )));
        }
        Ok(())
    }

    /// Makes a version the current one for every API, and the one that was current the previous one.
    pub(crate) fn set_current(&mut self, number: u64) {
        let current = self.meta.current();
        if number != current {
            self.meta.set_stages(number, current);
            self.details.retire(current);
        }
    }

    pub(crate) fn set_previous(&mut self, number: Option<u64>) {
        self.meta.set_stages(self.meta.current(), number.unwrap_or_default());
    }

    /// Returns its number.
    pub(crate) fn add_version(&mut self, new: &NewVersion<'_>) -> u64 {
        let (current, previous) = (self.meta.current(), self.meta.previous());
        let deletion_ms = self.meta.deletion_of_version_made(new.created_ms, self.mount.kv_config());
        let number = self.meta.push_version(new.created_ms, deletion_ms);
        self.meta.set_author(number, &new.author);
        if !new.becomes_current && current != 0 {
            self.meta.set_stages(current, previous);
        } else {
            self.details.retire(current);
        }
        self.details.versions.insert(number, new.value.details(new.id.unwrap_or_default()));
        self.added.push((number, new.value.json.clone()));
        number
    }

    /// Does what Vault's `undelete/`, `delete/` or `destroy/` does. A destroyed version stays so.
    pub(crate) fn set_state(&mut self, ctx: &Context<'_>, number: u64, state: State) -> Result<(), Error> {
        if self.version(ctx, number).is_none_or(|version| [state, State::Destroyed].contains(&version.state))
        {
            return Ok(());
        }
        if state != State::Enabled && self.added.iter().all(|(added, _)| *added != number) {
            self.check_deletable()?;
        }
        match state {
            State::Enabled => {
                let deletion_ms = self.meta.deletion_of_version_made(ctx.now_ms, self.mount.kv_config());
                self.meta.set_deletion(number, deletion_ms);
            }
            State::Disabled => self.meta.set_deletion(number, Some(ctx.now_ms)),
            State::Destroyed => self.meta.destroy(number),
        }
        Ok(())
    }

    pub(crate) fn set_version_setting<T: Serialize + Default + PartialEq>(
        &mut self,
        number: u64,
        name: &str,
        value: &T,
    ) -> Result<(), Error> {
        set_setting(&mut self.details.versions.entry(number).or_default().settings, name, value)
    }

    /// The exact bytes of a stored version.
    ///
    /// # Errors
    /// [`Error::NotFound`]: it is not enabled, or the deletion of the secret is planned.
    pub(crate) fn value(&self, ctx: &Context<'_>, version: &Version<'_>) -> Result<Value, Error> {
        if version.state != State::Enabled || self.deletion().is_some() {
            return Err(Error::NotFound);
        }
        let address = Address::of_version(ctx.barrier, self.mount.uuid(), &self.path, version.number);
        let json = match records::read(ctx, &address.key)? {
            Some(stored) => stored.payload,
            // Its mount is being upgraded from KV v1.
            None => crate::store::Secret { mount: self.mount, path: self.path.clone(), meta: None }
                .read(ctx, version.number)?,
        };
        Ok(Value::from_stored(json, version.details)
            .with_references(self.meta.has_references(version.number)))
    }
}
