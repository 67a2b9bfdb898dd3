//! The backups that every node keeps in its data directory, without being asked to. They undo a mistake. Only a
//! schedule to another place protects from the loss of all disks.
//!
//! Their names tell all that is known of them, so they need no record in the state, which a restore would replace:
//! `conclave-20261223T184500Z-1a2b3c4d-daily.snap`. All functions that touch the folder block.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::time::DAY_MS;
use conclave_system::backup_schedule::Retention;
use conclave_system::backup_schedule::file::Series;
use serde::{Deserialize, Serialize};

/// The folder in the data directory.
pub const FOLDER: &str = "backups";
const PREFIX: &str = "conclave";
const BEFORE_RESTORE: &str = "before-restore-";
const DAILY: Retention = Retention { interval_ms: DAY_MS, count: None };
/// Daily backups take at most this part of the disk, but `DAILY_MIN` of them stay whatever their size.
const DISK_PART: u64 = 8;
const DAILY_MIN: usize = 2;
/// How long a backup from before an upgrade is kept.
const UPGRADE_MS: u64 = 28 * DAY_MS;

/// Why a node makes a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reason {
    Daily,
    BeforeUpgrade,
    /// With the log index up to which the replaced state was served.
    BeforeRestore(u64),
}

impl Reason {
    fn label(self) -> String {
        match self {
            Self::Daily => "daily".to_owned(),
            Self::BeforeUpgrade => "before-upgrade".to_owned(),
            Self::BeforeRestore(index) => format!("{BEFORE_RESTORE}{index}"),
        }
    }

    fn from_label(label: &str) -> Option<Self> {
        match label.strip_prefix(BEFORE_RESTORE) {
            Some(index) => index.parse().ok().map(Self::BeforeRestore),
            None => [Self::Daily, Self::BeforeUpgrade].into_iter().find(|reason| reason.label() == label),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalBackup {
    pub name: String,
    pub reason: Reason,
    /// The second in which the backup began, in Unix milliseconds of the cluster's time.
    pub at_ms: u64,
    pub bytes: u64,
}

impl LocalBackup {
    /// Reads the name of a file. Returns `None` for one that no node has named.
    fn parse(name: String, bytes: u64) -> Option<Self> {
        let [_, _, cluster_id, label] = name.strip_suffix(".snap")?.splitn(4, '-').collect::<Vec<_>>()[..]
        else {
            return None;
        };
        let reason = Reason::from_label(label)?;
        let at_ms = Series::new(PREFIX, cluster_id, label).time_of(&name)?;
        Some(Self { name, reason, at_ms, bytes })
    }
}

/// A node's folder of backups.
pub struct LocalBackups {
    pub data_dir: PathBuf,
    pub folder: PathBuf,
    cluster_id: String,
    /// Held while a file is written or deleted.
    pub changing: parking_lot::Mutex<()>,
}

impl LocalBackups {
    pub fn new(data_dir: &Path, cluster_id: String) -> Self {
        let folder = data_dir.join(FOLDER);
        Self { data_dir: data_dir.to_owned(), folder, cluster_id, changing: parking_lot::Mutex::default() }
    }

    pub fn series(&self, reason: Reason) -> Series {
        Series::new(PREFIX, &self.cluster_id, &reason.label())
    }

    /// Lists the backups, the oldest first. They include those of a cluster that this node was a member of before.
    pub fn all(&self) -> io::Result<Vec<LocalBackup>> {
        let mut backups = Vec::new();
        if !self.folder.try_exists()? {
            return Ok(backups);
        }
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            // A file may be deleted meanwhile.
            if let (Ok(name), Ok(metadata)) = (entry.file_name().into_string(), entry.metadata()) {
                backups.extend(LocalBackup::parse(name, metadata.len()));
            }
        }
        backups.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(backups)
    }

    /// Lists the backups of this cluster, the oldest first. No others are ever changed.
    pub fn own(&self) -> io::Result<Vec<LocalBackup>> {
        let is_own = |backup: &LocalBackup| self.series(backup.reason).time_of(&backup.name).is_some();
        Ok(self.all()?.into_iter().filter(is_own).collect())
    }

    pub fn delete(&self, backup: &LocalBackup) -> io::Result<()> {
        fs::remove_file(self.folder.join(&backup.name))
    }

    /// Deletes the unfinished files that a crash has left. The caller holds `changing`.
    pub fn delete_unfinished(&self) -> io::Result<()> {
        for entry in fs::read_dir(&self.folder).into_iter().flatten() {
            let path = entry?.path();
            if path.extension().is_some_and(|extension| extension == "part") {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }
}

/// What decides how long local backups are kept.
pub struct Circumstances {
    pub now_ms: u64,
    pub disk_bytes: u64,
    /// How long the state that a restore replaces is kept.
    pub replaced_ms: u64,
    /// The log index of the restore that can be undone, and those of the restores whose replaced state was dropped.
    pub undoable: Option<u64>,
    pub dropped: BTreeSet<u64>,
}

/// Returns the key of the record which says that the state from before the restore at this log index was dropped.
pub fn dropped_key(restored_at: u64) -> Vec<u8> {
    [&plain_key(Kind::RestoreMarker)[..], b"dropped", &restored_at.to_be_bytes()].concat()
}

impl Circumstances {
    /// Returns those of `backups` that are no longer needed.
    pub fn surplus<'b>(&self, backups: &'b [LocalBackup]) -> Vec<&'b LocalBackup> {
        let daily = || backups.iter().filter(|backup| backup.reason == Reason::Daily);
        let largest = daily().map(|backup| backup.bytes).fold(1, u64::max);
        let fitting = DAILY_MIN.max((self.disk_bytes / DISK_PART / largest) as usize);
        let old_daily: BTreeSet<u64> = DAILY.surplus(&daily().map(|backup| backup.at_ms).collect(), fitting);

        let is_surplus = |backup: &&LocalBackup| {
            let age_ms = self.now_ms.saturating_sub(backup.at_ms);
            match backup.reason {
                Reason::Daily => old_daily.contains(&backup.at_ms),
                Reason::BeforeUpgrade => age_ms > UPGRADE_MS,
                Reason::BeforeRestore(index) if self.undoable == Some(index) => false,
                Reason::BeforeRestore(index) => age_ms > self.replaced_ms || self.dropped.contains(&index),
            }
        };
        backups.iter().filter(is_surplus).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup(reason: Reason, day: u64) -> LocalBackup {
        let name =
            LocalBackups::new(Path::new("/"), "1a2b3c4d5e".to_owned()).series(reason).name_at(day * DAY_MS);
        let parsed = LocalBackup::parse(name, 100).unwrap();
        assert_eq!((parsed.reason, parsed.at_ms), (reason, day * DAY_MS));
        parsed
    }

    #[test]
    fn a_file_that_somebody_has_put_there_is_no_backup_of_the_node() {
        let own = backup(Reason::Daily, 1).name;
        for name in
            ["mine.snap".to_owned(), format!("{own}.old"), own.replace("daily", "keep"), format!("x{own}")]
        {
            assert_eq!(LocalBackup::parse(name, 1), None);
        }
    }

    #[test]
    fn a_small_disk_keeps_two_days_and_what_an_undo_needs() {
        let others = [Reason::BeforeUpgrade, Reason::BeforeRestore(5), Reason::BeforeRestore(9)];
        let backups: Vec<_> = (7..10)
            .map(|day| backup(Reason::Daily, day))
            .chain(others.map(|reason| backup(reason, 1)))
            .collect();
        let mut now = Circumstances {
            now_ms: 9 * DAY_MS,
            disk_bytes: 100,
            replaced_ms: 7 * DAY_MS,
            undoable: Some(9),
            dropped: BTreeSet::new(),
        };
        assert_eq!(now.surplus(&backups), [&backups[0], &backups[4]]);

        now = Circumstances {
            disk_bytes: 2_400,
            replaced_ms: 30 * DAY_MS,
            undoable: None,
            dropped: [9].into(),
            ..now
        };
        assert_eq!(now.surplus(&backups), [&backups[5]]);
    }
}
