//! Builds the mount table after a restore. It has the backup's mounts. It also keeps each newer mount that holds
//! keys, that an administrator needs, or that is protected.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::token::{mount_root, token_key};
use conclave_kernel::backend::{Class, RecordRange};
use conclave_kernel::context::new_uuid;
use conclave_kernel::credential::ENDED_MAX;
use conclave_kernel::crypto::Kind;
use conclave_kernel::mount::auth::AUTH_PREFIX;
use conclave_kernel::restore::{Outcome, rolled_back_key};
use conclave_kernel::view::Record;
use conclave_kernel::{Barrier, Context, Error, Harm, HarmKind, Mount, MountTable, View, due};
use conclave_proto::log::Txn;

use super::views::WITHHELD;
use super::{Merger, Present, Report, Task, on_view};
use crate::mount::purged;

/// What a restore does with a mount.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// Both states know the mount.
    Shared,
    /// Only the backup knows the mount, so the absence of its records at present proves nothing.
    Purged,
    /// Only the present state has the mount, and the restore removes it.
    Newer,
    /// The mount stays as it is at present.
    Kept,
}

pub struct Mounts {
    /// The backup's mount table.
    table: MountTable,
    /// The uuids of the mounts that stay as they are at present.
    pub kept: BTreeSet<String>,
}

impl Mounts {
    pub fn new(table: MountTable) -> Self {
        Self { table, kept: BTreeSet::new() }
    }

    /// Returns the mounts of both states, and their fates by uuid.
    pub fn survey(
        &self,
        barrier: &Barrier,
        present: &dyn View,
        present_table: &MountTable,
    ) -> Result<(Vec<Mount>, BTreeMap<String, Fate>), Error> {
        let mut mounts = Vec::new();
        let mut fates = BTreeMap::new();

        // A mount of the backup counts as purged, unless an earlier restore removed it or the present table
        // has it.
        for mount in with_trashed(&self.table) {
            let is_rolled_back = present.stamp(&rolled_back_key(&note_key(barrier, mount.uuid())))?.is_some();
            fates.insert(mount.uuid().to_owned(), if is_rolled_back { Fate::Shared } else { Fate::Purged });
            mounts.push(mount);
        }
        for mount in with_trashed(present_table) {
            if let Some(fate) = fates.get_mut(mount.uuid()) {
                *fate = Fate::Shared;
            } else {
                fates.insert(mount.uuid().to_owned(), Fate::Newer);
                mounts.push(mount);
            }
        }
        Ok((mounts, fates))
    }
}

impl Merger {
    pub(super) fn write_mount_table(
        &mut self,
        ctx: &mut Context<'_>,
        present: &Present<'_>,
    ) -> Result<(), Error> {
        // A newer mount with protected paths is kept. Its records are merged first, and then this task runs
        // again.
        let is_protected = |mount: &&Mount| {
            !mount.record.protected.is_empty() && self.fate(present, Some(mount)) == Fate::Newer
        };
        if !self.mode.is_exact
            && let Some(mount) = present.table.iter().find(is_protected)
        {
            self.tasks.push_front(Task::MountTable);
            self.keep_mount(ctx, mount);
            return Ok(());
        }

        if self.mode.is_known && !self.mode.is_exact {
            self.update_trash(ctx, present)?;
        }
        self.renew_mount_roots(ctx, present)?;

        let mut table = self.mounts.table.clone();
        if !self.mode.is_exact {
            keep_safeguards(&mut table, present.table, &mut self.report);
        }

        // Add the newer mounts that are kept, and note the others as rolled back.
        let mut kept = Vec::new();
        let mut removed = Vec::new();
        for mount in with_trashed(present.table) {
            let uuid = mount.uuid();
            if present.fates.get(uuid) != Some(&Fate::Newer) {
                continue;
            }

            let is_kept = self.mounts.kept.contains(uuid);
            let note = Record { revision: 1, expires_at_ms: 0, sealed: WITHHELD.into() };
            self.note_rolled_back(ctx, &note_key(ctx.barrier, uuid), (!is_kept).then_some(note))?;
            let trashed = present.table.trashed.iter().find(|trashed| trashed.record.uuid == uuid);
            if !is_kept {
                if trashed.is_none() {
                    removed.push(mount.path().to_owned());
                }
                continue;
            }

            // The backup may have been made while an earlier copy of this mount was being deleted or
            // imported.
            table.dropped.retain(|dropped| dropped != uuid);
            table.trashed.retain(|trashed| trashed.record.uuid != uuid);
            match trashed {
                Some(trashed) => table.trashed.push(trashed.clone()),
                None => kept.push(self.mount_at_free_path(&mut table, mount.clone())),
            }
            if mount.is_auth() {
                self.pin(root_key(ctx.barrier, &mount));
            }
        }

        // Kept mounts that were purged during the restore, after their records had been copied, must be
        // deleted here too.
        table
            .dropped
            .extend(self.mounts.kept.iter().filter(|uuid| !present.fates.contains_key(*uuid)).cloned());

        // No mount of the final table counts as rolled back.
        for mount in with_trashed(&table) {
            self.note_rolled_back(ctx, &note_key(ctx.barrier, mount.uuid()), None)?;
            if self.mode.is_known && self.fate(present, Some(&mount)) == Fate::Purged {
                let comes_back =
                    format!("{} was deleted for good after the backup, and comes back", mount.path());
                self.report.warn(format!(
                    "{comes_back}. The restore may undo revocations, replacements and destructions in it since the \
                     backup: repeat them"
                ));
                let harm = Harm::new(HarmKind::LiftedSafeguard, format!("{comes_back} with its secrets"));
                if mount.is_kv() && !self.report.harms.contains(&harm) {
                    self.report.harms.push(harm);
                }
            }
        }

        self.report.kept_mounts = kept;
        self.report.removed_mounts = removed;
        self.pending.add(table.into_txn(ctx)?);
        Ok(())
    }

    /// Queues the tasks that keep purged mounts of the backup from reviving credentials.
    pub(super) fn queue_purged(&mut self, present: &Present<'_>) {
        if self.mode.is_exact {
            return;
        }

        for mount in with_trashed(&self.mounts.table) {
            if self.mode.is_known && self.fate(present, Some(&mount)) == Fate::Purged {
                self.tasks.push_front(Task::Leavers(Box::new(mount)));
            }
        }

        for range in
            present.index.ranges.iter().filter(|range| matches!(range.row.class, Class::Revocation(_)))
        {
            if self.fate(present, range.mount) == Fate::Purged {
                self.tasks.push_front(Task::Purged(range.prefix.clone(), None));
            }
        }
    }

    /// Merges one batch of the revocations below `prefix` that have outlived their purged mount.
    pub(super) fn merge_purged(
        &mut self,
        ctx: &mut Context<'_>,
        present: &Present<'_>,
        prefix: Vec<u8>,
        from: Option<&[u8]>,
    ) -> Result<(), Error> {
        let Some(&RecordRange { mount: Some(mount), row, .. }) = present.index.find(&prefix) else {
            return Ok(());
        };
        let mut txn = Txn::default();
        let restored = self.pending.over(ctx.view);
        if let Some(next) = purged::merge_batch(&mut on_view(ctx, &restored), &mut txn, mount, row, from)? {
            self.tasks.push_front(Task::Purged(prefix, Some(next)));
        }
        self.pending.add(txn);
        Ok(())
    }

    /// Ends one batch of a purged mount's credentials whose holders were offboarded since.
    pub(super) fn end_leavers(&mut self, ctx: &mut Context<'_>, mount: Box<Mount>) -> Result<(), Error> {
        let types = match self.administrators.methods.of(&mount) {
            Some(method) => method.credential_types(),
            None => self.types.engines.of(&mount).map_or(&[][..], |engine| engine.credential_types()),
        };

        let mut has_more = false;
        for kind in types {
            let mut txn = Txn::default();
            let restored = self.pending.over(ctx.view);
            let count = purged::end_revoked(&mut on_view(ctx, &restored), &mut txn, &mount, kind)?;
            self.pending.add(txn);
            self.report.add(Outcome::StaysEnded, "credentials of offboarded people", count as u64);
            has_more |= count >= ENDED_MAX;
        }

        if has_more && !self.is_approximate {
            self.tasks.push_front(Task::Leavers(mount));
        }
        Ok(())
    }

    /// Updates the backup's trash. A mount in it may have been purged since. Or it may have been taken out of
    /// the trash, and then its keys must not expire with the trash.
    fn update_trash(&mut self, ctx: &mut Context<'_>, present: &Present<'_>) -> Result<(), Error> {
        let mut table = self.mounts.table.clone();
        for trashed in std::mem::take(&mut table.trashed) {
            let uuid = &trashed.record.uuid;
            let types = self.types;
            let has_keys = |mount: &&Mount| {
                types.rows(Some(mount)).any(|row| matches!(row.class, Class::KeyMaterial(..)))
            };
            if present.fates.get(uuid) == Some(&Fate::Purged) && self.mode.is_undo {
                table.dropped.push(uuid.clone());
            } else if !trashed.is_incomplete
                && let Some(mount) = find_mounted(present.table, uuid).filter(has_keys)
            {
                let mut txn = Txn::default();
                let restored = self.pending.over(ctx.view);
                due::unpark(&mut on_view(ctx, &restored), &mut txn, uuid)?;
                self.pending.add(txn);
                let path = self.mount_at_free_path(&mut table, mount.clone());
                self.report.warn(format!("{path} does not go back into the trash, since it may hold keys"));
            } else {
                table.trashed.push(trashed);
            }
        }
        self.mounts.table = table;
        Ok(())
    }

    /// Replaces the mount root of each login mount of the backup that was disabled or moved since, which revoked
    /// its root. With the old root, the mount's batch tokens would be valid again.
    fn renew_mount_roots(&mut self, ctx: &mut Context<'_>, present: &Present<'_>) -> Result<(), Error> {
        for mount in self.mounts.table.mounts.values_mut().filter(|mount| mount.is_auth()) {
            if self.pending.over(ctx.view).get(&root_key(ctx.barrier, mount))?.is_some() {
                continue;
            }

            let present_mount = find_mounted(present.table, mount.uuid())
                .filter(|present_mount| present_mount.path() == mount.path());
            mount.record.token_root_id = present_mount
                .map_or_else(|| new_uuid(ctx), |present_mount| present_mount.token_root_id().to_owned());
            let mut txn = Txn::default();
            mount_root::put(ctx, &mut txn, mount.token_root_id())?;
            txn.delete(rolled_back_key(&root_key(ctx.barrier, mount)));
            self.pending.add(txn);
        }
        Ok(())
    }

    /// Inserts a mount into `table`, below `kept-N/` if its own path is taken. Returns the path that it gets.
    fn mount_at_free_path(&mut self, table: &mut MountTable, mut mount: Mount) -> String {
        let own = mount.path().to_owned();
        let (top, rest) =
            own.strip_prefix(AUTH_PREFIX).map_or(("", own.as_str()), |rest| (AUTH_PREFIX, rest));
        let mut number = 0;
        while table.conflict(mount.path()).is_some() {
            number += 1;
            mount.record.path = format!("{top}kept-{number}/{rest}");
        }

        let path = mount.path().to_owned();
        if path != own {
            self.report
                .warn(format!("The backup has another mount at {own}, so the present one moves to {path}"));
        }
        table.mounts.insert(path.clone(), mount);
        path
    }
}

/// Whether the purge of a mount has noted which of its credentials were valid.
pub fn is_purge_known(barrier: &Barrier, present: &Present<'_>, mount: &Mount) -> Result<bool, Error> {
    let is_under_way = present.table.dropped.iter().any(|uuid| uuid == mount.uuid());
    Ok(is_under_way || present.view.stamp(&barrier.key(Kind::PurgedRecord, [mount.uuid()]))?.is_some())
}

/// Carries the present safeguards over into the restored table: the trash's retention, protected paths and
/// approvals. Nobody would notice that a restore has turned one off, until it is needed.
fn keep_safeguards(table: &mut MountTable, present: &MountTable, report: &mut Report) {
    let mut unite = |top: &str, own: &mut Vec<String>, other: &[String]| {
        for path in other.iter().filter(|path| !path.is_empty() && !own.contains(path)) {
            report.warn(format!(
                "{top}{path} stays protected, but is restored like all other data: if it is newer than the \
                 backup, it is removed"
            ));
        }
        own.extend_from_slice(other);
        own.sort_unstable();
        own.dedup();
    };

    table.trash_retention_s = table.trash_retention_s.max(present.trash_retention_s);
    unite("", &mut table.protected, &present.protected);
    for mount in table.mounts.values_mut() {
        if let Some(present_mount) = find_mounted(present, mount.uuid()) {
            unite(present_mount.path(), &mut mount.record.protected, &present_mount.record.protected);
        }
    }

    for mount in table.mounts.values_mut() {
        let Some(present_mount) = find_mounted(present, mount.uuid()) else { continue };
        for folder in &present_mount.record.approval_folders {
            if let Err(at) = mount.record.approval_folders.binary_search(folder) {
                mount.record.approval_folders.insert(at, folder.clone());
                report.warn(format!(
                    "Changes in {}{folder} still need approval. If its project is newer than the backup, create or adopt it again",
                    mount.path()
                ));
            }
        }
    }
}

fn find_mounted<'t>(table: &'t MountTable, uuid: &str) -> Option<&'t Mount> {
    table.iter().find(|mount| mount.uuid() == uuid)
}

/// Returns the mounts of a table, followed by the complete mounts in its trash.
fn with_trashed(table: &MountTable) -> impl Iterator<Item = Mount> {
    let complete = table.trashed.iter().filter(|trashed| !trashed.is_incomplete);
    table.iter().cloned().chain(complete.map(|trashed| table.mount_of(trashed.record.clone())))
}

pub fn root_key(barrier: &Barrier, mount: &Mount) -> Vec<u8> {
    token_key(barrier, &mount_root::hash(barrier, mount.token_root_id()))
}

/// Returns the key that stands for a mount among the rolled-back records.
fn note_key(barrier: &Barrier, uuid: &str) -> Vec<u8> {
    barrier.key(Kind::Mounts, [uuid])
}
