//! The step of the write pipeline that gives objects their protection, history and trash. It compares the
//! objects in the records that a transaction writes, before and after it.

use std::collections::BTreeSet;

use conclave_access::review::preview::Preview;
pub use conclave_api::kv::VersionCause;
use conclave_faults::{Bug, planted};
use conclave_kernel::context::new_uuid;
use conclave_kernel::crypto::Kind;
use conclave_kernel::plan::Requester;
use conclave_kernel::trash::{Deletion, undo_hint};
use conclave_kernel::{Context, Error, MountTable, Query, stored};
use conclave_proto::log::Txn;

use super::entry::Entry;
use super::history::{Authorship, History};
use super::realm::{Found, Realm, on_view};

/// Tracks the objects that one request changes.
pub struct Tracker<'a> {
    pub realm: Realm<'a>,
    /// The request's path within the realm.
    pub path: &'a str,
    /// The request's query, which may ask to skip the trash.
    pub query: &'a Query,
    pub author: Requester<'a>,
    pub cause: VersionCause,
}

/// What a transaction does to objects.
#[derive(Default)]
struct Differences {
    /// Each written object, as it is before and after the transaction. A new object has no earlier form.
    written: Vec<(Option<Found>, Found)>,
    /// Each object that is lost, as it was. The flag is set if the object stays, but with fewer keys or
    /// another password.
    lost: Vec<(Found, bool)>,
}

impl Tracker<'_> {
    /// Adds versions and entries of the trash to a transaction. Returns a message for the client that says
    /// where the deleted objects are still kept.
    ///
    /// # Errors
    /// [`Error::Invalid`]: the transaction would delete something that is protected.
    pub fn track(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<Option<String>, Error> {
        // Rollbacks and restores were tracked already, with their own cause.
        let own_kinds = [Kind::ObjectVersion.byte(), Kind::TrashedObject.byte()];
        if txn.writes.iter().any(|write| write.key.first().is_some_and(|kind| own_kinds.contains(kind))) {
            return Ok(None);
        }
        self.track_with(ctx, txn, None)
    }

    /// Does the work of `track`. `revived` is the entry of the trash that the transaction brings back, whose
    /// history comes back too.
    pub(super) fn track_with(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        revived: Option<&Entry>,
    ) -> Result<Option<String>, Error> {
        let Differences { written, lost } = self.compare(ctx, txn)?;
        if (!written.is_empty() || !lost.is_empty()) && !planted::is(Bug::ObjectsUnprotected) {
            txn.require(MountTable::record_key(ctx.barrier), self.realm.table.revision());
            self.check_protection(&written, &lost)?;
        }

        for (before, after) in written {
            let mut history = History::of_object(ctx, self.realm, &after.object.path)?;
            match (before, revived.filter(|entry| entry.path == after.object.path)) {
                (Some(before), _) => history.catch_up(ctx, &before.object)?,
                (None, Some(entry)) => {
                    history.copy_from(ctx, &History::of_entry(ctx, self.realm, &entry.id)?)?
                }
                (None, None) => history.versions.clear(),
            }
            history.add(ctx, &after.object, self.authorship(ctx, self.cause))?;
            history.save(ctx, txn, &after.home, after.expires_at_ms)?;
        }

        if lost.is_empty() { Ok(None) } else { self.dispose(ctx, txn, &lost) }
    }

    /// Finds the objects that `txn` writes or loses, and makes it require that their records are unchanged.
    fn compare(&self, ctx: &mut Context<'_>, txn: &mut Txn) -> Result<Differences, Error> {
        let keys = txn
            .writes
            .iter()
            .map(|write| &write.key)
            .filter(|key| self.realm.object_type(ctx.barrier, key).is_some());
        let keys = BTreeSet::from_iter(keys.cloned());
        let mut differences = Differences::default();
        if keys.is_empty() {
            return Ok(differences);
        }

        for key in &keys {
            require_unchanged(ctx, txn, key)?;
        }

        let preview = Preview::new(ctx.view, &txn.writes, None);
        for key in &keys {
            let mut earlier = self.realm.read(ctx, key)?;
            for after in self.realm.read(&on_view(ctx, &preview), key)? {
                let at = earlier.iter().position(|before| before.object.path == after.object.path);
                let before = at.map(|at| earlier.swap_remove(at));

                let rotated = before.as_ref().and_then(|before| before.object.rotated_password);
                // A write to the object's own path has replaced a rotated password, which goes to the trash.
                // Rotations have paths of their own.
                if self.cause == VersionCause::Write
                    && after.is_at(self.path)
                    && rotated.is_some()
                    && rotated != after.object.rotated_password
                {
                    let before = self.realm.read_one(ctx, &after.home, &after.object.path)?;
                    if let Some(before) = before {
                        differences.lost.push((before, true));
                    }
                }

                // Keys have no history: a key that is lost goes to the trash.
                match before {
                    Some(before) if before.has_keys_beyond(&after) => differences.lost.push((before, true)),
                    Some(Found { object, .. })
                        if (&object.shown, object.version) == (&after.object.shown, after.object.version) => {
                    }
                    _ if after.has_keys() => {}
                    before => differences.written.push((before.filter(|before| !before.has_keys()), after)),
                }
            }

            // What is left of the earlier objects was deleted.
            differences.lost.extend(earlier.into_iter().map(|before| (before, false)));
        }
        Ok(differences)
    }

    fn check_protection(
        &self,
        written: &[(Option<Found>, Found)],
        lost: &[(Found, bool)],
    ) -> Result<(), Error> {
        // Protection never forbids replacing a password, because the password may have been changed in the other
        // system.
        for (found, _) in lost.iter().filter(|(found, stays)| !stays || found.has_keys()) {
            if found.has_secrets()
                && let Some(mount) = self.realm.mount
            {
                mount.check_keys_deletable(found.object.noun)?;
            }
            self.realm.check_deletable(found)?;
        }

        // For a protected object, bringing its expiry forward counts as a deletion.
        for (before, after) in written.iter().filter_map(|(before, after)| Some((before.as_ref()?, after))) {
            let ends_sooner = after.expires_at_ms != 0
                && (before.expires_at_ms == 0 || after.expires_at_ms < before.expires_at_ms);
            // A change after which the object is no longer protected, such as a new name, counts as a deletion too.
            if ends_sooner || self.realm.check_deletable(after).is_ok() {
                self.realm.check_deletable(before)?;
            }
        }
        Ok(())
    }

    /// Moves deleted objects to the trash, and also the earlier form of objects that lose a key or a rotated
    /// password. Keeps nothing if the trash is off or the client skips it. Returns the undo hint or a warning for
    /// the client, if there is one.
    fn dispose(
        &self,
        ctx: &mut Context<'_>,
        txn: &mut Txn,
        lost: &[(Found, bool)],
    ) -> Result<Option<String>, Error> {
        let deletion = Deletion::of(self.query, self.author)?;
        let purge_ms = deletion.purge_ms(ctx, self.realm.table.trash_retention_s);
        let deletion_id = new_uuid(ctx);
        for (found, was_overwritten) in lost {
            let object = &found.object;
            let history = History::of_object(ctx, self.realm, &object.path)?;
            if let Some(purge_ms) = purge_ms {
                let entry = Entry {
                    id: new_uuid(ctx),
                    noun: object.noun.to_owned(),
                    path: object.path.clone(),
                    aliases: object.aliases.clone(),
                    requires: object.requires.clone(),
                    home: found.home.clone(),
                    has_keys: found.has_keys(),
                    has_secrets: found.has_secrets(),
                    was_overwritten: *was_overwritten,
                    request_path: self.path.to_owned(),
                    deletion_id: deletion_id.clone(),
                    deletion: self.authorship(ctx, VersionCause::Delete),
                };
                entry.put(ctx, txn, self.realm, &object.whole, purge_ms)?;
                if !entry.has_keys {
                    let mut trashed = History::of_entry(ctx, self.realm, &entry.id)?;
                    trashed.copy_from(ctx, &history)?;
                    trashed.catch_up(ctx, object)?;
                    trashed.save(ctx, txn, &found.home, purge_ms)?;
                }
            }
            if !was_overwritten {
                history.delete(ctx, txn);
            }
        }

        let path = match lost {
            [(only, _)] if !only.is_at(self.path) => &only.object.path,
            _ => self.path,
        };
        let lead = match lost {
            [(only, true)] if only.has_keys() => "The earlier key is kept. ",
            [(_, true)] => "This has replaced a password that the cluster may have rotated. ",
            _ => "",
        };
        match purge_ms {
            Some(purge_ms) => Ok(Some([lead, &undo_hint(&self.realm.full_path(path), purge_ms)].concat())),
            None => Ok(deletion.trash_off_warning()),
        }
    }

    fn authorship(&self, ctx: &Context<'_>, cause: VersionCause) -> Authorship {
        Authorship {
            cause,
            at_ms: ctx.now_ms,
            by: self.author.name(),
            entity_id: self.author.entity_id.to_owned(),
        }
    }
}

/// Makes `txn` require that the record at `key` is unchanged. Handlers may write a record without reading it,
/// but the history and the trash must keep exactly what is replaced.
fn require_unchanged(ctx: &Context<'_>, txn: &mut Txn, key: &[u8]) -> Result<(), Error> {
    if !txn.preconditions.iter().any(|required| required.key == key) {
        let live = ctx.view.stamp(key)?.filter(|stamp| !stored::has_expired(stamp.expires_at_ms, ctx.now_ms));
        txn.require(key.to_vec(), live.map_or(0, |stamp| stamp.revision));
    }
    Ok(())
}
