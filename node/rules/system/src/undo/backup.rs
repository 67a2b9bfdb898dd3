//! Restores objects from a backup into the running cluster.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use conclave_kernel::backend::endpoint;
use conclave_kernel::{Context, Error, Operation, View};

use super::put_back::{BATCH_OBJECTS, Batch, Candidate, Step};
use super::realm::{Found, Home, on_view};
use super::track::VersionCause;
use super::{Undo, entry, may_name};

impl Undo<'_> {
    /// Restores one batch of objects from a backup, starting at the path `from`. An object that `typed` names
    /// exactly goes back to its version in the backup, as by a rollback. Of a folder or a mount, only the
    /// missing objects come back.
    pub fn restore_from(
        &self,
        ctx: &mut Context<'_>,
        backup: &dyn View,
        typed: &str,
        from: Option<&str>,
    ) -> Result<Batch, Error> {
        let path = self.canonical(ctx, typed);
        let selected = self.select_in(&on_view(ctx, backup), &path, from.unwrap_or_default())?;
        if selected.is_empty() && from.is_none() {
            return Err(Error::invalid(format!(
                "the backup has no policy, role, key or other object at {} that you may list",
                self.realm.full_path(typed)
            )));
        }

        let mut batch = Batch::default();
        for (count, (own_path, home)) in selected.iter().enumerate() {
            if count == BATCH_OBJECTS || batch.is_full() {
                return Ok(Batch { next: Some(own_path.clone()), ..batch });
            } else if batch.paths.contains(&self.realm.full_path(own_path)) {
                continue;
            }

            let Some(found) = self.realm.read_one(&on_view(ctx, backup), home, own_path)? else { continue };
            if !self.exists(ctx, &batch, home, own_path)? {
                for required in &found.object.requires {
                    if let Some(required) = self.realm.find(&on_view(ctx, backup), required)?
                        && !self.exists(ctx, &batch, &required.home, &required.object.path)?
                    {
                        self.recreate(ctx, &mut batch, &required)?;
                    }
                }
                self.recreate(ctx, &mut batch, &found)?;
            } else if found.is_at(&path) {
                self.overwrite(ctx, &mut batch, &found, &path)?;
            } else {
                batch.skipped += 1;
                let present = self.realm.read_one(ctx, home, own_path)?;
                let differs = present.is_some_and(|present| {
                    found.has_keys_beyond(&present)
                        || (!found.has_keys() && present.object.shown != found.object.shown)
                });
                if differs {
                    let shown = self.realm.full_path(own_path);
                    batch.warnings.push(format!(
                        "{shown} differs from the backup, and stays as it is unless you restore it by its own path"
                    ));
                }
            }
        }
        Ok(batch)
    }

    /// Selects the backup's objects, starting at the path `from`. Returns one more object than fits into a batch,
    /// so that the caller knows where the next batch starts.
    fn select_in(
        &self,
        backup: &Context<'_>,
        path: &str,
        from: &str,
    ) -> Result<BTreeMap<String, Home>, Error> {
        let wants_keys = self.stands_for_all_keys(path);
        let mut selected = BTreeMap::new();
        self.realm.each(backup, if wants_keys { "" } else { path }, &mut |found| {
            let is_named = found.object.paths().any(|own| may_name(self.caller, &self.realm.full_path(own)));
            if is_named && (!wants_keys || found.has_keys()) && found.object.path.as_str() >= from {
                selected.insert(found.object.path, found.home);
                if selected.len() > BATCH_OBJECTS + 1 {
                    selected.pop_last();
                }
            }
            ControlFlow::Continue(())
        })?;
        Ok(selected)
    }

    /// Whether `path` selects all keys of the mount. That is so for a fixed path that can be deleted but is no
    /// object itself, such as `root` of a PKI mount. People who have deleted keys at such a path will name that
    /// path to get them back.
    fn stands_for_all_keys(&self, path: &str) -> bool {
        let mount = self.realm.mount.filter(|mount| !mount.is_auth() && !self.realm.is_object_path(path));
        let engine = mount.and_then(|mount| self.realm.types.engines.of(mount).ok());
        let endpoint = engine.and_then(|engine| endpoint::find(engine.endpoints(), path));
        endpoint.is_some_and(|endpoint| endpoint.pattern == path && endpoint.supports(Operation::Delete))
    }

    fn overwrite(
        &self,
        ctx: &mut Context<'_>,
        batch: &mut Batch,
        found: &Found,
        named: &str,
    ) -> Result<(), Error> {
        let step = self.put_found_back(ctx, batch, found, named)?;
        if step.loses_keys {
            let shown = self.realm.full_path(named);
            let noun = found.object.noun;
            return Err(Error::invalid(format!(
                "{shown} is not the same {noun} as in the backup, and no key is overwritten: delete it first"
            )));
        }
        if step.gains_keys || !step.changes.is_empty() {
            batch.add(step);
        } else {
            batch.skipped += 1;
        }
        Ok(())
    }

    /// Brings back an object that no longer exists.
    fn recreate(&self, ctx: &mut Context<'_>, batch: &mut Batch, found: &Found) -> Result<(), Error> {
        let path = &found.object.path;
        // Prefer the object in the trash, which may have changes that the backup lacks: later versions of a key, a
        // rotated password, or a revocation.
        if found.has_secrets()
            && let Some(entry) =
                entry::newest(ctx, self.realm, &|entry| entry.path == *path && !entry.was_overwritten)?
        {
            let mut with_trash = batch.clone();
            let revived = self.revive(ctx, &mut with_trash, &entry, path)?;
            with_trash.add(revived);
            let step = self.put_found_back(ctx, &with_trash, found, path)?;
            if !step.loses_keys {
                // A key comes back as it was when it was deleted. The backup's form is not applied, because that
                // would bring back versions that were trimmed on purpose.
                if !found.has_keys() {
                    with_trash.add(step);
                }
                *batch = with_trash;
                return Ok(());
            }
        }

        batch.add(self.put_found_back(ctx, batch, found, path)?);
        if found.has_secrets() {
            batch.warnings.push(format!(
                "{} is as it was in the backup: it is not known whether it was rotated or revoked after that",
                self.realm.full_path(path)
            ));
        }
        Ok(())
    }

    fn put_found_back(
        &self,
        ctx: &mut Context<'_>,
        batch: &Batch,
        found: &Found,
        named: &str,
    ) -> Result<Step, Error> {
        let Found { object, home, .. } = found;
        let cause = VersionCause::Restore;
        self.put_back(
            ctx,
            batch,
            &Candidate { path: &object.path, named, home, stored: &object.whole, cause, entry: None },
        )
    }
}
