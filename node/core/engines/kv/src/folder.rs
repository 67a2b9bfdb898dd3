//! Moves or deletes all secrets of a folder, for projects. Nothing here checks rights.

use std::ops::ControlFlow::{Break, Continue};

use conclave_kernel::json_text::JsonText;
use conclave_kernel::plan::Requester;
use conclave_kernel::trash::Deletion;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

use crate::reference_syntax::{self, ALL_KEYS};
use crate::store::{Location, Secret};
use crate::transfer::is_client_encrypted;
use crate::v2::{self, Author, Meta, Slot, data, referrers};
use crate::{last_read, path_to_change, trashed, whole};

/// Secrets that one transaction moves, and as many paths in the trash.
const SECRETS_MAX: usize = 1_000;
/// A batch of deletions ends with the secret that brings it to so many bytes.
const BATCH_BYTES: usize = 1024 * 1024;

/// A path in a mount with versions, and all below it. A former folder is taken literally.
pub struct Folder<'a>(Location<'a>);

impl<'a> Folder<'a> {
    pub fn new(mount: &'a Mount, path: &str) -> Result<Self, Error> {
        Ok(Self(Location { mount, path: Some(path_to_change(path)?) }))
    }

    /// Whether it has secrets, also in the trash. Those that `ignored_author` has deleted do not count.
    pub fn is_in_use(&self, ctx: &Context<'_>, ignored_author: &str) -> Result<bool, Error> {
        let in_trash = trashed::each(ctx, (self.0.mount, self.0.path.as_ref()), None, |_, entries| {
            let is_ignored = entries.iter().all(|entry| entry.value.deleted_by == ignored_author);
            Ok(if is_ignored { Continue(()) } else { Break(()) })
        })?;
        Ok(in_trash.is_some() || self.0.has_secrets(ctx)?)
    }

    /// What follows its own path in that of each secret, and whether the secret has a current value.
    pub fn suffixes(&self, ctx: &Context<'_>) -> Result<Vec<(String, bool)>, Error> {
        let length = self.0.shown().len();
        let suffix = |secret: &Secret<'_>| {
            (secret.shown().split_off(length), secret.readable_version(ctx.now_ms).is_some())
        };
        Ok(self.secrets(ctx)?.iter().map(suffix).collect())
    }

    fn secrets(&self, ctx: &Context<'_>) -> Result<Vec<Secret<'a>>, Error> {
        let mut secrets = Vec::new();
        self.0.each(ctx, None, |secret| {
            secrets.push(secret);
            self.check_size(secrets.len(), 0).map(Continue)
        })?;
        Ok(secrets)
    }

    fn check_size(&self, count: usize, bytes: usize) -> Result<(), Error> {
        if count <= SECRETS_MAX && bytes <= whole::BYTES_MAX {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "{} is too large for one transaction, which takes {SECRETS_MAX} secrets with {} MiB in all their versions: \
             move some secrets away, destroy old versions, or purge the folder's trash",
            self.0.shown(),
            whole::BYTES_MAX >> 20
        )))
    }

    /// A secret whose current version has this path, or one below it, in a reference.
    pub fn find_referrer(&self, ctx: &Context<'_>, table: &MountTable) -> Result<Option<String>, Error> {
        let mut found = None;
        for mount in referrers::mounts(ctx, table)? {
            referrers::each(ctx, mount, (&self.0.shown(), true), |path, _| {
                found = Some([mount.path(), path.as_str()].concat());
                Ok(Break(()))
            })?;
        }
        Ok(found)
    }

    /// Gives each secret that inherits from a former path a next version with the present one. Readers get the same values.
    pub fn plan_present_parents(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        table: &MountTable,
        requester: Requester<'_>,
    ) -> Result<(), Error> {
        for secret in self.secrets(ctx)? {
            let Some(number) = secret.readable_version(ctx.now_ms) else { continue };
            let value = secret.value(ctx, &secret.details()?, number)?;
            if !value.has_references {
                continue;
            }
            let mut fields = value.fields(false)?;
            let is_changed = reference_syntax::rewrite(&mut fields.0, &mut |reference| {
                let parent = table.moved_to(reference.path).filter(|_| reference.field == ALL_KEYS)?;
                Some(format!("{parent}#{ALL_KEYS}"))
            });
            if is_changed {
                let value = value.with_fields(JsonText::of(&fields.0).into_bytes());
                let slot = Slot::load(ctx, secret.mount, &secret.path)?;
                let (plan, _) = data::next_version(ctx, slot, &value, None, &Author::of(requester))?;
                txn.append(plan.txn);
                self.check_size(0, txn.size_bytes())?;
            }
        }
        Ok(())
    }

    /// Empties a former folder into the present one, with all versions and the trash.
    pub fn plan_move(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        // No value changes and none is lost, so neither the safeguards nor the lifetime of new versions apply.
        let mut mount = self.0.mount.approved().into_owned();
        mount.record.protected.clear();
        mount.record.kv_config.delete_version_after_s = 0;
        let mount = &mount;
        let mut bytes = 0;
        for secret in self.secrets(ctx)? {
            let secret = Secret { mount, path: secret.path, meta: secret.meta };
            check_movable(ctx, &secret)?;
            let target = self.target(&secret.path)?;
            let mut whole = secret.export(ctx)?;
            bytes += whole.bytes;
            self.check_size(0, bytes)?;
            secret.note_move(&mut whole);
            if Secret::find(ctx, mount, target.clone())?.is_some() {
                // It was created during the rename, and a later write has replaced it.
                trashed::keep_as(ctx, txn, (mount, &target), Deletion::default(), |_| Ok(whole))?;
            } else {
                secret.copy_to(ctx, txn, (mount, &target), &whole, &Author::of(Default::default()))?;
            }
            if let Some(hour_ms) = last_read::of(ctx, mount, &secret.path)? {
                last_read::put(ctx, txn, mount, &target, hour_ms)?;
            }
            secret.remove(ctx, txn)?;
        }
        self.move_trash(ctx, txn)
    }

    fn move_trash(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
        let mount = self.0.mount;
        let mut all = Vec::new();
        trashed::each(ctx, (mount, self.0.path.as_ref()), None, |path, entries| {
            all.extend(entries.into_iter().map(|entry| (path.clone(), entry)));
            self.check_size(all.len(), 0).map(Continue)
        })?;
        for (path, entry) in all {
            let target = self.target(&path)?;
            let [old, new] =
                [&path, &target].map(|path| trashed::entry_key(ctx, mount, path, &entry.value.id));
            txn.require(old.clone(), entry.revision);
            txn.delete(old);
            stored::put(ctx, txn, &new, target.as_str(), &entry.value, entry.expires_at_ms)?;
        }
        Ok(())
    }

    fn target(&self, path: &SecretPath) -> Result<SecretPath, Error> {
        path_to_change(&self.0.mount.moved_to(path.as_str()).ok_or(Error::NotFound)?)
    }

    /// Moves some of its secrets into the trash. `txn` stays empty when only protected or replicated ones are left.
    pub fn plan_deletions(&self, ctx: &mut Context<'_>, txn: &mut Txn, author: &str) -> Result<(), Error> {
        let mount = self.0.mount;
        let mut secrets = Vec::new();
        self.0.each(ctx, None, |secret| {
            let is_replicated = secret.meta.as_ref().map_or(Ok(()), Meta::check_not_replicated).is_err();
            let path = secret.path.as_str();
            if !is_replicated && mount.check_deletable(path).is_ok() && !mount.needs_approval(path) {
                secrets.push(secret);
            }
            Ok(if secrets.len() < SECRETS_MAX { Continue(()) } else { Break(()) })
        })?;
        for secret in secrets {
            let deletion = Deletion { skips_trash: false, by: author.to_owned() };
            match trashed::keep_as(ctx, txn, (mount, &secret.path), deletion, |ctx| secret.export(ctx)) {
                // The trash cannot take it, so it stays too.
                Err(Error::TooLarge(_)) => continue,
                kept => kept?,
            };
            secret.remove(ctx, txn)?;
            if txn.size_bytes() >= BATCH_BYTES {
                break;
            }
        }
        Ok(())
    }
}

/// Refuses a secret that something outside the cluster knows by its path.
fn check_movable(ctx: &Context<'_>, secret: &Secret<'_>) -> Result<(), Error> {
    let reason = if v2::whole::is_rotated(ctx, secret.mount, &secret.path)? {
        "its rotation knows it by its path. Delete the rotation, rename, and set the rotation up again"
    } else if is_client_encrypted(ctx, secret)? {
        "a client has encrypted it for its path. Read and save its value first. Then delete it, rename, and write it again"
    } else if secret.meta.as_ref().is_some_and(|meta| meta.check_not_replicated().is_err()) {
        "it is replicated. End the replication, rename, and replicate it again"
    } else {
        return Ok(());
    };
    Err(Error::invalid(format!("{} cannot move, because {reason}", secret.shown())))
}
