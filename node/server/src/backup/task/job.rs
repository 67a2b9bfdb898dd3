//! One scheduled backup, from the state to a verified file. Only then may older ones go.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use conclave_system::backup_schedule::file::Series;
use conclave_system::backup_schedule::status::{Files, Outcome};
use conclave_system::backup_schedule::{Destination, Run, Schedule, Status};
use tokio::runtime::Handle;

use crate::backup::store::{self, Stop, Store};
use crate::backup::{FormatError, room};
use crate::cluster::Cluster;

/// The most backups that stay recorded although the store does not list them. They may be in the folder of another
/// node, or on a share that is not mounted now.
const UNLISTED_MAX: usize = 1_000;

/// Everything that a thread needs to make a backup.
pub struct Job {
    pub cluster: Arc<Cluster>,
    /// Where the state is copied to first.
    pub scratch: PathBuf,
    pub schedule: Schedule,
    pub series: Series,
    pub run: Run,
    /// The schedule's status when the run began.
    pub status: Status,
    pub stop: Stop,
    pub runtime: Handle,
}

impl Job {
    /// Makes the backup. Blocks on the disk and on the store until it is done.
    pub fn make(&self) -> io::Result<Outcome> {
        let mut store = store::open(&self.schedule, self.series.clone(), self.runtime.clone())?;
        if self.shares_disk() {
            room::check(&self.cluster.reader, &self.scratch, room::COPIES_FOR_BACKUP)?;
        }

        let draft = self.cluster.draft_backup(&self.scratch).map_err(io::Error::other)?;
        let index = draft.meta().index;
        let bytes = store::save(&mut *store, &self.series.name_at(self.run.began_ms), draft, &self.stop)?;

        let mut files = self.status.files.clone();
        let rotation_error = self.rotate(&mut *store, &mut files, bytes).err().map(|error| error.to_string());
        if let Some(verified) = &mut files.verified {
            verified.insert(self.run.second_ms());
        }
        Ok(Outcome::Good { bytes, index, files, rotation_error: rotation_error.unwrap_or_default() })
    }

    /// Whether the backup is stored on the same disk as the scratch copy of the state.
    fn shares_disk(&self) -> bool {
        let disk_of = |path: &Path| std::fs::metadata(path).ok().map(|folder| folder.dev());
        matches!(self.schedule.place, Destination::Local { .. })
            && disk_of(Path::new(&self.schedule.path_prefix)) == disk_of(&self.scratch)
    }

    /// Deletes the backups that the schedule no longer retains, now that this run has made one of `bytes`. Keeps
    /// `files` true at every step.
    fn rotate(&self, store: &mut dyn Store, files: &mut Files, bytes: u64) -> io::Result<()> {
        let listed: BTreeSet<u64> =
            store.names()?.iter().filter_map(|name| self.series.time_of(name)).collect();
        let verified = files.verified.get_or_insert_with(|| match &self.status.last {
            Some(last) => listed.range(..=last.began_ms).copied().collect(),
            None => BTreeSet::new(),
        });
        verified.insert(self.run.second_ms());

        while let Some(&at_ms) = files.unverified.first() {
            if listed.contains(&at_ms) && !verified.contains(&at_ms) && self.keep_if_whole(store, at_ms)? {
                verified.insert(at_ms);
            }
            files.unverified.pop_first();
        }

        for at_ms in self.schedule.retention().surplus(&(&*verified & &listed), self.fitting(bytes)) {
            self.stop.check()?;
            store.delete(&self.series.name_at(at_ms))?;
            verified.remove(&at_ms);
        }
        for at_ms in (&*verified - &listed).iter().rev().skip(UNLISTED_MAX) {
            verified.remove(at_ms);
        }
        Ok(())
    }

    /// Returns how many backups of `bytes` leave room within `local_max_space` for one more, which may be larger.
    fn fitting(&self, bytes: u64) -> usize {
        match self.schedule.place {
            Destination::Local { max_bytes: max_bytes @ 1.. } => {
                (max_bytes / (bytes + bytes / 8)).saturating_sub(1) as usize
            }
            _ => usize::MAX,
        }
    }

    /// Verifies the file of an interrupted run, and deletes it if it is damaged. Returns whether it stays.
    fn keep_if_whole(&self, store: &mut dyn Store, at_ms: u64) -> io::Result<bool> {
        let name = self.series.name_at(at_ms);
        let verdict = store.open_unverified(&name)?.map(|file| self.stop.verify(file));
        match verdict {
            // Another release can read a backup of another format.
            None | Some(Ok(_) | Err(FormatError::Version(_))) => Ok(true),
            Some(Err(FormatError::Disk(error))) => Err(error),
            Some(Err(_)) => {
                store.delete(&name)?;
                tracing::warn!(name, "deleted a damaged backup that was never verified");
                Ok(false)
            }
        }
    }
}
