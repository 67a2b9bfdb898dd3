//! Reads, creates and removes a KV v2 secret as a whole, with all its versions, and answers questions about
//! its metadata.

use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

use super::guards;
use super::{Author, Meta, Slot, data, referrers, removal, rotation};
use crate::whole::WholeSecret;
use crate::{last_read, records, v1};

/// Loads a secret's metadata, or returns `None` if there is no such secret.
pub(crate) fn meta(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<Option<Meta>, Error> {
    Ok(Slot::load(ctx, mount, path)?.meta)
}

/// Reads a secret's metadata and all its versions that are not destroyed.
pub(crate) fn export(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &SecretPath,
) -> Result<Option<WholeSecret>, Error> {
    let slot = Slot::load(ctx, mount, path)?;
    let Some(meta) = &slot.meta else { return Ok(None) };
    let rotation = rotation::Suspended::export(ctx, mount, path)?;
    let mut whole = WholeSecret { metadata: Some(meta.to_payload()), rotation, ..WholeSecret::default() };
    whole.placeholders.extend(meta.guards.iter().map(|guard| guard.placeholder.clone()));
    for number in meta.stored_versions() {
        whole.add(ctx, number, data::read_version(ctx, &slot, number)?.payload)?;
    }
    Ok(Some(whole))
}

/// The words for the arrival of a whole secret, in the error for a folder whose changes need approval. Such an arrival
/// is always refused there, because no proposal can bring a secret with its history.
pub(crate) const ARRIVAL: &str = "a secret is restored or moved there";

/// Writes a whole secret at a path that must be free. `author` is used only if the secret comes from a mount
/// without versions.
pub(crate) fn create(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    (mount, path): (&Mount, &SecretPath),
    secret: &WholeSecret,
    author: &Author,
) -> Result<(), Error> {
    mount.check_no_approval(Some(path.as_str()), ARRIVAL)?;

    let mut slot = Slot::load(ctx, mount, path)?;
    let mut meta = match &secret.metadata {
        Some(payload) => Meta::from_payload(payload)?,
        None => {
            let mut meta = Meta::new(ctx.now_ms);
            let number = meta.push_version(ctx.now_ms, None);
            meta.set_author(number, author);
            meta
        }
    };
    // The new secret takes no part in the replication of its original.
    meta.primary = None;
    meta.replicas = Vec::new();
    guards::adopt(ctx, txn, (mount, path), secret, &mut meta)?;
    slot.guards = guards::Guards::from_meta(&meta, ctx.now_ms);

    // A copy must not escape the mount's automatic deletion.
    if mount.kv_config().delete_version_after_s > 0 {
        let deletion_ms = meta.automatic_deletion_ms(ctx.now_ms, mount.kv_config());
        let lasting: Vec<_> = meta
            .numbers()
            .filter_map(|number| meta.own_version(number))
            .filter(|version| version.deletion_ms.is_none())
            .collect();
        for version in lasting {
            meta.set_deletion(version.number, deletion_ms);
        }
    }

    txn.require(slot.address.key.clone(), 0);
    removal::reprieve(&mut meta, ctx.now_ms);
    removal::reschedule(ctx, txn, (mount, path), None, meta.removal_ms())?;
    slot.put_own_meta(ctx, txn, &meta)?;
    rotation::key::follow_edit(ctx, txn, (mount, path), |_| true, None)?;
    for (number, text) in &secret.versions {
        records::put(ctx, txn, &slot.version_address(ctx, *number), text).map_err(crate::reword_too_large)?;
    }
    Ok(())
}

/// Permanently deletes a secret. Returns whether it existed.
pub(crate) fn remove(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    path: &SecretPath,
) -> Result<bool, Error> {
    let slot = Slot::load(ctx, mount, path)?;
    remove_loaded(ctx, txn, &slot)
}

/// Like [`remove`], for a secret that is already loaded.
pub(super) fn remove_loaded(ctx: &mut Context<'_>, txn: &mut Txn, slot: &Slot<'_>) -> Result<bool, Error> {
    let Some(meta) = &slot.meta else { return Ok(false) };
    let Slot { mount, path, .. } = *slot;
    meta.check_not_replicated()?;
    mount.check_deletable(path.as_str())?;
    mount.check_approved(path.as_str(), "-delete")?;

    let mut deletion = slot.txn(ctx)?;
    deletion.delete(slot.address.key.clone());
    for number in meta.stored_versions() {
        slot.delete_version(ctx, &mut deletion, number);
    }

    // Remove what other records say about the secret.
    referrers::reindex(ctx, &mut deletion, slot, None)?;
    rotation::end(ctx, &mut deletion, mount, path)?;
    rotation::key::follow_edit(ctx, &mut deletion, (mount, path), |_| true, None)?;
    removal::reschedule(ctx, &mut deletion, (mount, path), meta.removal_ms(), None)?;
    last_read::forget(ctx, &mut deletion, mount, path)?;
    // The secret may have been overwritten before its mount got versions.
    v1::replaced::purge(ctx, &mut deletion, mount, path)?;
    txn.append(deletion);
    guards::end_all(ctx, txn, (mount, path), meta)?;
    Ok(true)
}

pub(crate) fn is_rotated(ctx: &Context<'_>, mount: &Mount, path: &SecretPath) -> Result<bool, Error> {
    rotation::has_record(ctx, mount, &format!("{}/{}", rotation::AREA, path.as_str()))
}

impl Meta {
    /// Returns the number of the current version, unless that version is deleted or destroyed.
    pub(crate) fn readable_version(&self, now_ms: u64) -> Option<u64> {
        Some(self.current()).filter(|number| self.is_readable(*number, now_ms))
    }

    pub(crate) fn is_readable(&self, number: u64, now_ms: u64) -> bool {
        self.version(number).is_some_and(|version| version.is_readable(now_ms))
    }

    /// Returns the numbers of the versions that are not destroyed.
    pub(crate) fn stored_versions(&self) -> impl Iterator<Item = u64> {
        self.versions().filter(|version| !version.destroyed).map(|version| version.number)
    }

    /// Returns when the current version was written.
    pub(crate) fn written_ms(&self) -> u64 {
        self.version(self.current()).map_or(self.created_ms, |version| version.created_ms)
    }

    pub(crate) fn author(&self, number: u64) -> Option<Author> {
        self.authors().get(number).cloned()
    }

    /// Returns the metadata with all fields cleared that do not affect the secret's values. Any field that is
    /// not named here counts as affecting them.
    pub(super) fn without_annotations(&self) -> Result<Self, Error> {
        let mut details = self.details()?;
        (details.description, details.settings) = Default::default();

        let mut meta = self.clone();
        meta.set_details(&details);
        (meta.updated_ms, meta.metadata_version, meta.custom_metadata) = Default::default();
        meta.unlisted_labels.clear();
        (meta.cas_required, meta.metadata_cas_required) = Default::default();
        (meta.resource_policy, meta.principal_bindings, meta.replicas) = Default::default();
        Ok(meta)
    }

    /// Returns the arguments of `project propose` that come closest to the change from `before`, or `None` if
    /// no proposal fits. The change must add no version.
    pub(super) fn as_proposed(&self, before: &Self, now_ms: u64) -> Option<String> {
        for old in before.versions() {
            let Some(new) = self.version(old.number) else { continue };
            if new.destroyed && !old.destroyed {
                return Some(format!("-destroy={}", new.number));
            }
            if new.is_readable(now_ms) && !old.is_readable(now_ms) {
                return Some(format!("-rollback={}", new.number));
            }
        }

        match self.readable_version(now_ms) {
            current if current == before.readable_version(now_ms) => None,
            Some(number) => Some(format!("-rollback={number}")),
            None => Some("-delete".to_owned()),
        }
    }

    /// Whether the secret has any setting that only `metadata/` can write.
    pub(crate) fn has_settings(&self) -> bool {
        self.max_versions > 0
            || self.cas_required
            || self.metadata_cas_required
            || self.delete_version_after_s != 0
            || !self.custom_metadata.is_empty()
            || !self.resource_policy.is_empty()
            || self.details().is_ok_and(|details| !details.description.is_empty())
    }
}
