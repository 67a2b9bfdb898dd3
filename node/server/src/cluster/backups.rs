//! Makes this node's [local backups](crate::backup::local) from its state. These functions block on the disk.
//! Also finds the schedules that the node knows.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::sync::Arc;

use conclave_kernel::restore;
use conclave_kernel::time::DAY_MS;
use conclave_kernel::{Barrier, Context, Error, MountTable};
use conclave_storage::durable;
use conclave_system::backup_schedule::{CONFIGURED, Schedule, Schedules};
use sha2::{Digest as _, Sha256};

use super::Cluster;
use crate::backup::local::{Circumstances, LocalBackup, LocalBackups, Reason, dropped_key};
use crate::backup::store::{self, Folder, Stop};
use crate::backup::{Draft, DraftError, room, verify};

/// The state that a restore replaces is kept as long as the trash keeps things, but at least this long.
const REPLACED_MS_MIN: u64 = 7 * DAY_MS;
/// A file beside the backups, with the hash of the seal that they all have.
const SEAL_FILE: &str = "seal-sha256";

/// Returns the schedules in the replicated state, and the schedule in this node's configuration.
pub fn schedules(cluster: &Cluster) -> Result<Vec<(String, Schedule)>, Error> {
    cluster.refresh_keys()?;
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(Vec::new()) };
    let written = cluster.view(|view| Schedules::load(view, &unsealed.barrier))?.by_name;
    let configured = cluster.backup.iter().map(|schedule| (CONFIGURED.to_owned(), schedule.clone()));
    Ok(written.into_iter().chain(configured).collect())
}

/// Returns for how long the state that a restore replaces is kept.
pub fn replaced_state_ms(ctx: &Context<'_>) -> Result<u64, Error> {
    Ok(REPLACED_MS_MIN.max(MountTable::load(ctx.view, ctx.barrier)?.trash_retention_s * 1_000))
}

impl Cluster {
    /// # Errors
    /// The node is simulated, and so has no real disk.
    pub fn local_backups(&self) -> io::Result<&LocalBackups> {
        self.local_backups.as_ref().ok_or_else(|| io::Error::other("this node keeps no backups"))
    }

    /// Saves the present state, and returns the name of the file.
    pub fn save_present(&self, reason: Reason) -> io::Result<String> {
        self.save_local(reason, |local| self.draft_backup(&local.data_dir))
    }

    /// Saves the state that the restore at the log index `restored_at` has replaced, unless that is done.
    pub fn save_replaced(&self, restored_at: u64) -> io::Result<String> {
        self.save_local(Reason::BeforeRestore(restored_at), |local| {
            let id = || self.cluster_id.to_string();
            self.draft_with(|barrier| {
                Draft::take_replaced(&self.reader, barrier, id(), &local.data_dir, restored_at)
            })
        })
    }

    fn save_local(
        &self,
        reason: Reason,
        take: impl FnOnce(&LocalBackups) -> Result<Draft, DraftError>,
    ) -> io::Result<String> {
        let local = self.local_backups()?;
        let _changing = local.changing.lock();
        local.delete_unfinished()?;
        let existing = local.own()?;
        if let Reason::BeforeRestore(_) = reason
            && let Some(saved) = existing.iter().find(|backup| backup.reason == reason)
        {
            return Ok(saved.name.clone());
        }

        // On a disk that has filled up, older daily backups give way. The newest one never does.
        let mut giving_way = existing.iter().filter(|backup| backup.reason == Reason::Daily);
        giving_way.next_back();
        while let Err(shortage) = room::check(&self.reader, &local.data_dir, room::COPIES_FOR_BACKUP) {
            local.delete(giving_way.next().ok_or(shortage)?)?;
        }

        let series = local.series(reason);
        let name = series.name_at(self.now_ms());
        if !existing.iter().any(|backup| backup.name == name) {
            let draft = take(local).map_err(io::Error::other)?;
            let bytes = store::save(
                &mut Folder::new(local.folder.clone(), series, 0),
                &name,
                draft,
                &Stop::default(),
            )?;
            tracing::info!(name, bytes, "made a local backup and verified it");
        }
        Ok(name)
    }

    /// Deletes the local backups that are no longer needed.
    pub fn tidy_local_backups(&self) -> io::Result<()> {
        let local = self.local_backups()?;
        let Some(unsealed) = self.seal.unsealed() else { return Ok(()) };
        let disk = rustix::fs::statvfs(&local.data_dir)?;

        // The files are listed first, so that the state knows of each restore that they are from.
        let _changing = local.changing.lock();
        let backups = local.own()?;
        let circumstances = self.plan(&unsealed, |ctx| {
            let mut dropped = BTreeSet::new();
            for backup in &backups {
                if let Reason::BeforeRestore(index) = backup.reason {
                    dropped.extend(ctx.view.stamp(&dropped_key(index))?.map(|_| index));
                }
            }
            Ok::<_, Error>(Circumstances {
                now_ms: ctx.now_ms,
                disk_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
                replaced_ms: replaced_state_ms(ctx)?,
                undoable: restore::can_be_undone(ctx)?.then_some(restore::marker(ctx)?),
                dropped,
            })
        });
        circumstances
            .map_err(io::Error::other)?
            .surplus(&backups)
            .into_iter()
            .try_for_each(|old| local.delete(old))
    }

    /// Gives the local backups the present keyring and seal, once either was replaced. Otherwise the key shares, the seal
    /// or the root key that was given up would still open what is on this disk.
    pub fn reseal_local_backups(&self) -> io::Result<()> {
        let local = self.local_backups()?;
        let seal = self.seal_config();
        self.refresh_keys().map_err(io::Error::other)?;
        let Some((seal, unsealed)) = seal.zip(self.seal.unsealed()) else { return Ok(()) };

        let _changing = local.changing.lock();
        let done = local.folder.join(SEAL_FILE);
        let hash = hex::encode(Sha256::digest(seal.to_bytes()));
        if !local.folder.try_exists()? || fs::read_to_string(&done).is_ok_and(|done| done == hash) {
            return Ok(());
        }

        for backup in local.own()? {
            let open = || File::open(local.folder.join(&backup.name));
            // A damaged file stays as it is, like one from before a restore with other keys.
            let Ok(contents) = verify(BufReader::new(open()?)) else { continue };
            let theirs = unsealed.backup_barrier(contents.keyring.as_deref());
            if contents.seal.as_ref() != Some(&seal) && theirs.is_some_and(|theirs| contents.is_by(&theirs)) {
                let take = |barrier: Arc<Barrier>| {
                    let source = (open()?, &contents.meta);
                    self.view(|keys| {
                        Draft::with_other_keys(&self.reader, barrier, source, &local.data_dir, keys)
                    })
                };
                replace(local, &backup, self.draft_with(take).map_err(io::Error::other)?)?;
            }
        }
        durable::write(&done, hash.as_bytes())
    }
}

/// Replaces the file of `backup` by that of `draft`, once that is verified.
fn replace(local: &LocalBackups, backup: &LocalBackup, draft: Draft) -> io::Result<()> {
    local.delete_unfinished()?;
    let unfinished = format!("{}.part", backup.name);
    let mut folder = Folder::new(local.folder.clone(), local.series(backup.reason), 0);
    store::save(&mut folder, &unfinished, draft, &Stop::default())?;
    fs::rename(local.folder.join(unfinished), local.folder.join(&backup.name))
}
