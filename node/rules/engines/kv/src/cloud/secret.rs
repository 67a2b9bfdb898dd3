//! A secret as the clouds' APIs load, change and save it. They can use any KV v2 secret, because attributes that
//! Vault's API does not write, such as version IDs, are derived.

use std::collections::BTreeMap;

use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use crate::v2::details::{Details, fnv};
use crate::v2::{Author, CUSTOM_METADATA_KEYS_MAX, Meta, Slot, destroyed, key_labels, removal, whole};
use crate::{last_read, records, trashed};

/// Number of versions that a secret keeps if a cloud's API created it, unless it or its mount is configured
/// otherwise. AWS keeps as many.
const VERSIONS_DEFAULT: u32 = 100;
/// Maximum lengths of a tag's key and value, in characters: the most that any of the clouds allows.
const TAG_KEY_CHARS_MAX: usize = 512;
const TAG_VALUE_CHARS_MAX: usize = 512;
/// Maximum size of the JSON text of one setting, in bytes.
const SETTING_BYTES_MAX: usize = 32 * 1024;

/// A secret that a handler has loaded or created. Changes take effect only through [`Secret::save`].
pub(crate) struct Secret<'a> {
    pub(crate) mount: &'a Mount,
    pub(crate) path: SecretPath,
    /// The metadata. Its encoded copy of `details` is out of date until the secret is saved.
    pub(crate) meta: Meta,
    pub(super) details: Details,
    /// The JSON texts of the versions that are not saved yet.
    pub(super) added: Vec<(u64, Zeroizing<Vec<u8>>)>,
    is_new: bool,
    waives_cas: bool,
}

/// The scheduled deletion of a secret. Times are Unix milliseconds.
#[derive(Clone, Copy)]
pub(crate) struct Deletion {
    pub(crate) deleted_ms: u64,
    pub(crate) purge_ms: u64,
}

impl<'a> Secret<'a> {
    pub(crate) fn load(ctx: &Context<'_>, mount: &'a Mount, path: SecretPath) -> Result<Option<Self>, Error> {
        let Some(meta) = whole::meta(ctx, mount, &path)? else { return Ok(None) };
        let details = meta.details()?;
        Ok(Some(Self { mount, path, meta, details, added: Vec::new(), is_new: false, waives_cas: false }))
    }

    /// Makes a new secret without versions.
    pub(crate) fn new(mount: &'a Mount, path: SecretPath, created_ms: u64) -> Self {
        let details = Details::default();
        let mut meta = Meta::new(created_ms);
        meta.versions_default = VERSIONS_DEFAULT;
        Self { mount, path, meta, details, added: Vec::new(), is_new: true, waives_cas: false }
    }

    pub(crate) fn is_new(&self) -> bool {
        self.is_new
    }

    pub(crate) fn created_ms(&self) -> u64 {
        self.meta.created_ms
    }

    pub(crate) fn updated_ms(&self) -> u64 {
        self.meta.updated_ms
    }

    /// Returns the start of the hour in which the secret was last read, as far as reads are committed.
    pub(crate) fn last_read_ms(&self, ctx: &Context<'_>) -> Result<Option<u64>, Error> {
        last_read::load(ctx, self.mount, &self.path)
    }

    /// Returns a hash that changes with every change of the secret, by any API. Call this before changing the
    /// secret, or after saving it.
    pub(crate) fn etag(&self) -> u64 {
        fnv(&self.meta.to_payload())
    }

    pub(crate) fn arn_suffix(&self) -> String {
        self.meta.arn_suffix(&self.details)
    }

    pub(crate) fn set_arn_suffix(&mut self, suffix: &str) {
        suffix.clone_into(&mut self.details.arn_suffix);
    }

    pub(crate) fn description(&self) -> &str {
        &self.details.description
    }

    pub(crate) fn set_description(&mut self, description: &str) {
        description.clone_into(&mut self.details.description);
    }

    /// Returns the tags, which are Vault's custom metadata.
    pub(crate) fn tags(&self) -> &BTreeMap<String, String> {
        &self.meta.custom_metadata
    }

    /// Returns the tags as a description of the secret shows them, which is without the unlisted labels.
    pub(crate) fn listed_tags(&self) -> BTreeMap<String, String> {
        self.meta.listed_metadata()
    }

    pub(crate) fn add_tags(&mut self, tags: impl IntoIterator<Item = (String, String)>) {
        for (key, value) in tags {
            self.meta.set_custom(key, value);
        }
    }

    pub(crate) fn remove_tag(&mut self, key: &str) {
        self.meta.remove_custom(key);
    }

    /// Replaces the tags, apart from the labels of keys that `tags` does not name.
    pub(crate) fn replace_tags(&mut self, tags: BTreeMap<String, String>) {
        self.meta.replace_custom(tags);
    }

    /// Returns the setting that one API keeps for itself under `name`, or the default if there is none.
    pub(crate) fn setting<T: DeserializeOwned + Default>(&self, name: &str) -> T {
        setting(&self.details.settings, name)
    }

    pub(crate) fn set_setting<T: Serialize + Default + PartialEq>(
        &mut self,
        name: &str,
        value: &T,
    ) -> Result<(), Error> {
        set_setting(&mut self.details.settings, name, value)
    }

    /// Returns the scheduled deletion, if any. While there is one, no API may return a value, and the only change that
    /// may be saved is the cancellation of the deletion.
    pub(crate) fn deletion(&self) -> Option<Deletion> {
        let Meta { deleted_ms, purge_ms, .. } = self.meta;
        (deleted_ms != 0).then_some(Deletion { deleted_ms, purge_ms })
    }

    /// Schedules the secret for deletion. It counts as deleted from now on, and is removed at `purge_ms`.
    pub(crate) fn plan_deletion(&mut self, now_ms: u64, purge_ms: u64, by: Author) -> Result<(), Error> {
        self.check_deletable()?;
        self.meta.deleted_by = by.actor;
        self.meta.deleted_ms = now_ms;
        self.meta.purge_ms = purge_ms;
        Ok(())
    }

    pub(crate) fn cancel_deletion(&mut self) {
        self.meta.deleted_ms = 0;
        self.meta.purge_ms = 0;
    }

    /// Returns when the secret expires and is permanently removed. It stays readable until then.
    pub(crate) fn expires_ms(&self) -> Option<u64> {
        Some(self.meta.expires_ms).filter(|expires_ms| *expires_ms != 0)
    }

    /// Sets or clears the expiry. Setting one amounts to deleting the secret, so the caller must have checked
    /// that right.
    pub(crate) fn set_expiry(&mut self, expires_ms: Option<u64>) -> Result<(), Error> {
        if expires_ms.is_some() {
            self.check_deletable()?;
        }
        self.meta.expires_ms = expires_ms.unwrap_or_default();
        Ok(())
    }

    pub(crate) fn check_deletable(&self) -> Result<(), Error> {
        self.mount.check_deletable(self.path.as_str())
    }

    /// Lets a change pass that `cas_required` or `metadata_cas_required` would refuse. Use it if the client
    /// has named the state that it expects, or if the change does not come from a client.
    pub(crate) fn waive_cas(&mut self) {
        self.waives_cas = true;
    }

    /// Returns the transaction that stores all changes, and that conflicts with any other change of the
    /// secret. It is empty if nothing has changed.
    pub(crate) fn save(&mut self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let path = self.path.clone();
        let slot = Slot::load(ctx, self.mount, &path)?;
        key_labels::check_environments(ctx, (self.mount, &path), slot.meta.as_ref(), &self.meta)?;
        let mut txn = self.save_without_tombstone(ctx, &slot)?;
        if let Some(before) = &slot.meta {
            destroyed::note(ctx, &mut txn, &slot, before, &self.meta)?;
        }
        Ok(txn)
    }

    /// Like `save`, but leaves no tombstone for destroyed versions. An import needs this, because a version
    /// that its source withholds may come with the next import.
    pub(super) fn save_without_tombstone(
        &mut self,
        ctx: &mut Context<'_>,
        slot: &Slot<'_>,
    ) -> Result<Txn, Error> {
        self.meta.set_details(&self.details);
        let before = slot.meta.as_ref();
        if before == Some(&self.meta) {
            return Ok(Txn::default());
        }

        let changes_tags = before.map_or(!self.tags().is_empty(), |before| {
            before.custom_metadata != *self.tags() || before.unlisted_labels != self.meta.unlisted_labels
        });
        if changes_tags {
            check_tags(self.tags())?;
            self.meta.metadata_version += 1;
        }
        if let Some(before) = before {
            self.check_change(before, changes_tags)?;
        }

        if !self.is_new {
            self.meta.updated_ms = ctx.now_ms;
        }
        if let Some((_, json)) = self.added.last() {
            self.meta.prune(slot.versions_to_keep(ctx, &self.meta, json.len())?);
            self.details = self.meta.details()?;
        }

        // Delete the records of destroyed and pruned versions, and write those of the new versions.
        let is_stored = |number| self.meta.version(number).is_some_and(|version| !version.destroyed);
        let mut txn = slot.txn(ctx)?;
        for number in before.into_iter().flat_map(Meta::stored_versions).filter(|number| !is_stored(*number))
        {
            slot.delete_version(ctx, &mut txn, number);
        }
        for (number, json) in self.added.iter().filter(|(number, _)| is_stored(*number)) {
            records::put(ctx, &mut txn, &slot.version_address(ctx, *number), json)
                .map_err(crate::reword_too_large)?;
        }

        let from_ms = before.and_then(Meta::removal_ms);
        let to_ms = self.meta.removal_ms();
        removal::reschedule(ctx, &mut txn, (self.mount, &self.path), from_ms, to_ms)?;
        slot.put_meta(ctx, &mut txn, &self.meta)?;
        Ok(txn)
    }

    /// Refuses a change while the secret stays scheduled for deletion, or one that needs check-and-set.
    fn check_change(&self, before: &Meta, changes_tags: bool) -> Result<(), Error> {
        if self.deletion().is_some() {
            before.check_not_deleted()?;
        }

        if self.waives_cas {
            return Ok(());
        }

        let config = self.mount.kv_config();
        let replaces_value = !self.added.is_empty() && before.current_version > 0;
        let setting = if replaces_value && (config.cas_required || before.cas_required) {
            "cas_required"
        } else if changes_tags && (config.metadata_cas_required || before.metadata_cas_required) {
            "metadata_cas_required"
        } else {
            return Ok(());
        };
        Err(Error::invalid(format!(
            "the secret or its mount has {setting} set, and this API has no check-and-set: use Vault's API, or unset it"
        )))
    }

    /// Returns the transaction that permanently removes the secret at once.
    pub(crate) fn purge(&self, ctx: &mut Context<'_>) -> Result<Txn, Error> {
        let mut txn = Txn::default();
        whole::remove(ctx, &mut txn, self.mount, &self.path)?;
        crate::v2::destroyed::note_purge_at(ctx, &mut txn, (self.mount, &self.path))?;
        Ok(txn)
    }

    /// Returns the transaction that moves the secret into the trash, as Vault's deletion of its metadata
    /// does.
    pub(crate) fn trash(
        &self,
        ctx: &mut Context<'_>,
        request: &conclave_kernel::Request<'_>,
    ) -> Result<Txn, Error> {
        let mut txn = Txn::default();
        whole::remove(ctx, &mut txn, self.mount, &self.path)?;
        let load = |ctx: &Context<'_>| whole::export(ctx, self.mount, &self.path)?.ok_or(Error::NotFound);
        trashed::keep(ctx, &mut txn, (self.mount, &self.path), request, load)?;
        Ok(txn)
    }
}

/// Checks the limits for tags that hold in all APIs. Each API has stricter rules of its own.
fn check_tags(tags: &BTreeMap<String, String>) -> Result<(), Error> {
    let fits =
        |text: &str, chars_max| text.chars().count() <= chars_max && !text.chars().any(char::is_control);
    let is_valid = |(key, value): (&String, &String)| {
        !key.is_empty() && fits(key, TAG_KEY_CHARS_MAX) && fits(value, TAG_VALUE_CHARS_MAX)
    };
    if tags.len() <= CUSTOM_METADATA_KEYS_MAX && tags.iter().all(is_valid) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "a secret has at most {CUSTOM_METADATA_KEYS_MAX} tags, with keys of 1 to {TAG_KEY_CHARS_MAX} printable \
         characters and values of up to {TAG_VALUE_CHARS_MAX}"
    )))
}

pub(super) fn setting<T: DeserializeOwned + Default>(settings: &BTreeMap<String, String>, name: &str) -> T {
    settings.get(name).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
}

/// Stores a setting as JSON, or removes it if it has its default value.
pub(super) fn set_setting<T: Serialize + Default + PartialEq>(
    settings: &mut BTreeMap<String, String>,
    name: &str,
    value: &T,
) -> Result<(), Error> {
    if *value == T::default() {
        settings.remove(name);
        return Ok(());
    }
    let json = serde_json::to_string(value).ok().filter(|json| json.len() <= SETTING_BYTES_MAX);
    let too_large =
        || Error::invalid(format!("the secret's attributes must fit into {SETTING_BYTES_MAX} bytes"));
    settings.insert(name.to_owned(), json.ok_or_else(too_large)?);
    Ok(())
}
