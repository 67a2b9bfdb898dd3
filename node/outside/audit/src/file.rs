//! The `file` device, which appends lines to one file, by default in the audit folder. Only the file's owner may
//! read it, and its group if so configured. The file is rotated between two writes, so the lines that share a hash
//! are in one file.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write as _};
use std::num::NonZeroU64;
use std::os::unix::fs::{
    DirBuilderExt as _, FileExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _,
};
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use conclave_runtime::clock::wall_clock_ns;
use conclave_system::audit::{Head, newest};
use jiff::Timestamp;
use rustix::fs::{Access, Advice, OFlags, fadvise};

use super::lines::{self, Lines, Stamp};
use super::rotation::{self, Surplus};
use super::sink::Sink;
use crate::settings::{FILE_MODE, Rotation};

const FOLDER_MODE: u32 = 0o700;
/// The flag for opening a file without following a symbolic link, which could lead out of the audit folder.
pub const NO_LINKS: i32 = OFlags::NOFOLLOW.bits() as i32;
/// How many bytes at the end of a file are searched for the newest lines: twice the maximum size of one
/// request's records.
const END_BYTES: u64 = 16 * 1024 * 1024;
/// The page cache of a file is released in parts of this size. Each release interrupts all processors.
const RELEASED_BYTES: u64 = 8 * 1024 * 1024;
/// How many times each part is released. Once is not enough: releasing a part that is not on disk yet only
/// starts its write-back.
const RELEASES: u64 = 3;
/// How long a file goes on growing after its rotation has failed.
const ROTATION_RETRY_PAUSE: Duration = Duration::from_secs(10);

pub struct FileSink {
    path: PathBuf,
    mode: u32,
    sync: bool,
    rotation: Rotation,
    file: File,
    length: u64,
    /// When the file's first line was written, in Unix nanoseconds.
    begun_ns: Option<i128>,
    rotation_failed_at: Option<Instant>,
    /// The length of the complete lines, if a failed write left an incomplete line after them that could not
    /// be removed.
    torn_at: Option<u64>,
    /// Whether a sync has failed. The unsynced writes may be lost, and no later sync would report that.
    lost: bool,
    /// Whether the last failed write left nothing in the file.
    undone: bool,
    /// The thread that released the page cache last.
    releasing: Option<JoinHandle<()>>,
    /// The thread that synced the file in the background last, and the file's length then.
    syncing: Option<(JoinHandle<()>, u64)>,
}

impl FileSink {
    /// Opens or creates the file. A line that a crash left incomplete is removed later, by `head`.
    pub fn open(path: PathBuf, mode: u32, sync: bool, rotation: Rotation) -> io::Result<Self> {
        let file = open_file(&path, mode)?;
        let length = file.metadata()?.len();
        // If the first line cannot be read, the file's age counts from the next write.
        let begun_ns = Stamp::first_in(&file).ok().flatten().map(|first| first.time.as_nanosecond());
        Ok(Self {
            path,
            mode,
            sync,
            rotation,
            file,
            length,
            begun_ns,
            rotation_failed_at: None,
            torn_at: None,
            lost: false,
            undone: true,
            releasing: None,
            syncing: None,
        })
    }

    /// Reads the head of the audit log from the file's newest lines, or returns `None` if the file is empty.
    /// First removes the incomplete records that a crash left, which were never acknowledged.
    ///
    /// # Errors
    /// The file cannot be read, or its newest lines are not valid lines of an audit log.
    pub fn head(&mut self) -> io::Result<Option<Head>> {
        let length = self.file.metadata()?.len();
        let begin = length.saturating_sub(END_BYTES);
        let mut end = vec![0; usize::try_from(length - begin).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut end, begin)?;

        let (complete_end, newest_start) = newest(&end);
        if complete_end < end.len() {
            tracing::warn!(
                bytes = end.len() - complete_end,
                "removed incomplete audit records, which were never acknowledged"
            );
            self.length = begin + complete_end as u64;
            self.file.set_len(self.length)?;
        }

        if complete_end == 0 {
            return Ok(None);
        }
        Head::of_lines(&end[newest_start..complete_end])
            .map(Some)
            .ok_or_else(|| io::Error::other("the newest lines in the file were changed"))
    }

    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        let mut status = self.file.metadata()?;
        if status.nlink() == 0 {
            tracing::error!("the file of an audit device was removed: writing to a new one");
            self.file = open_file(&self.path, self.mode)?;
            status = self.file.metadata()?;
            self.torn_at = None;
            self.begun_ns = None;
        }

        // Remove the incomplete line that an earlier failed write left.
        let mut length = status.len();
        if let Some(whole) = self.torn_at {
            self.file.set_len(whole)?;
            self.torn_at = None;
            length = whole;
        }

        // A partial write is cut off again, so that the file has only complete lines.
        if let Err(error) = self.file.write_all(lines) {
            if self.file.set_len(length).is_err() {
                self.torn_at = Some(length);
            }
            return Err(error);
        }

        if self.sync
            && let Err(error) = self.file.sync_data()
        {
            // It is unknown whether the lines are on disk, so their numbers in the hash chain are not used
            // again.
            self.lost = true;
            self.undone = false;
            return Err(error);
        }

        self.length = length + lines.len() as u64;
        self.begun_ns.get_or_insert_with(wall_clock_ns);
        self.release_cache(length, self.length);
        Ok(())
    }

    /// Renames the file to its rotated name, and opens a new file at the path. A crash between the two steps
    /// leaves no file at the path, and the next start creates one.
    fn rename_and_reopen(&mut self) -> io::Result<()> {
        let now = Timestamp::from_nanosecond(wall_clock_ns()).unwrap_or_default();
        let rotated = rotation::next_path(&self.path, now)?;
        match fs::rename(&self.path, &rotated) {
            // Another program has just rotated it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return self.reopen(),
            renamed => renamed?,
        }

        // If no new file can be opened, writing continues in the old file. Rename it back, so that the next
        // start finds its lines.
        if let Err(error) = self.reopen() {
            fs::rename(&rotated, &self.path)?;
            return Err(error);
        }
        Ok(())
    }

    /// Drops older lines from the page cache after the file has grown from `before` to `after` bytes.
    /// Otherwise a busy audit log would displace the state's files from the cache. The call may wait for the
    /// disk, so it runs on a separate thread, and only one such thread runs at a time.
    fn release_cache(&mut self, before: u64, after: u64) {
        let end = after - after % RELEASED_BYTES;
        if end <= before || self.releasing.as_ref().is_some_and(|thread| !thread.is_finished()) {
            return;
        }

        let Ok(file) = self.file.try_clone() else { return };
        let begin = end.saturating_sub(RELEASES * RELEASED_BYTES);
        let release = move || {
            let _only_advice = fadvise(&file, begin, NonZeroU64::new(end - begin), Advice::DontNeed);
        };
        self.releasing = thread::Builder::new().name("audit-cache".to_owned()).spawn(release).ok();
    }
}

impl Sink for FileSink {
    fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        self.undone = true;
        if self.lost {
            return Err(io::Error::other(
                "an earlier sync failed: rotate the file and send SIGHUP, or restart",
            ));
        }
        self.append(lines)
    }

    fn undoes(&self) -> bool {
        self.undone
    }

    fn sync_in_background(&mut self) {
        let is_needless =
            |(thread, length): &(JoinHandle<()>, u64)| !thread.is_finished() || *length == self.length;
        if self.sync || self.syncing.as_ref().is_some_and(is_needless) {
            return;
        }

        let Ok(file) = self.file.try_clone() else { return };
        let sync = move || {
            if let Err(error) = file.sync_data() {
                tracing::warn!(%error, "an audit file cannot be synced");
            }
        };
        let thread = thread::Builder::new().name("audit-sync".to_owned()).spawn(sync);
        self.syncing = thread.ok().map(|thread| (thread, self.length));
    }

    fn is_rotation_due(&self) -> bool {
        let Rotation { bytes, age, .. } = self.rotation;
        let is_large = bytes.is_some_and(|bytes| self.length >= bytes);
        let is_old = || match (age, self.begun_ns) {
            (Some(age), Some(begun_ns)) => wall_clock_ns() - begun_ns >= age.as_nanos() as i128,
            _ => false,
        };
        (is_large || is_old()) && self.can_rotate()
    }

    fn can_rotate(&self) -> bool {
        self.length > 0
            && !self.lost
            && self.torn_at.is_none()
            && self.rotation_failed_at.is_none_or(|at| at.elapsed() >= ROTATION_RETRY_PAUSE)
    }

    fn rotate(&mut self, save_head: &dyn Fn() -> io::Result<()>) -> io::Result<Option<Surplus>> {
        // Assume failure. A successful rotation replaces the whole sink, which clears this field.
        self.rotation_failed_at = Some(Instant::now());
        save_head()?;
        self.rename_and_reopen()?;

        let Some(files_max) = self.rotation.files_max else { return Ok(None) };
        Surplus::find(&self.path, files_max)
    }

    fn reopen(&mut self) -> io::Result<()> {
        *self = Self::open(self.path.clone(), self.mode, self.sync, self.rotation)?;
        Ok(())
    }
}

/// Opens or creates a regular file for appending, and sets its permissions to `mode`.
fn open_file(path: &Path, mode: u32) -> io::Result<File> {
    let file = File::options()
        .read(true)
        .append(true)
        .create(true)
        .mode(FILE_MODE)
        // Opening a pipe without a reader would block forever.
        .custom_flags(NO_LINKS | OFlags::NONBLOCK.bits() as i32)
        .open(path)?;

    let status = file.metadata()?;
    if !status.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if status.permissions().mode() & 0o777 != mode {
        file.set_permissions(Permissions::from_mode(mode))?;
    }

    // Sync the folder, so that a new file's name survives a power loss.
    if let Some(folder) = path.parent() {
        File::open(folder)?.sync_all()?;
    }
    Ok(file)
}

/// Makes the audit folder, if it is not there.
pub fn make_folder(folder: &Path) -> io::Result<()> {
    if fs::symlink_metadata(folder).is_ok() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(FOLDER_MODE).create(folder)
}

/// Checks that the server's user can write to `folder`. If the folder is missing, checks its nearest existing
/// ancestor, in which the server creates it at startup.
///
/// # Errors
/// A message that says why this user cannot write there, and how to fix it.
pub fn writable_folder(folder: &Path) -> Result<(), String> {
    let folder = std::path::absolute(folder).map_err(|error| error.to_string())?;
    let nearest = folder.ancestors().find(|path| path.symlink_metadata().is_ok()).unwrap_or(&folder);
    let shown = nearest.display();
    let status = nearest.metadata().ok().filter(fs::Metadata::is_dir);
    let owner = status.ok_or_else(|| format!("{shown} is not a directory"))?.uid();

    let user = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    rustix::fs::access(nearest, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| match error {
        rustix::io::Errno::ACCESS if owner != user => format!(
            "cannot write to {shown}: it belongs to user {owner}, and the server runs as user {user}. Run \
             'mkdir -p {0} && chown -R {user}:{group} {0}' as root; for a container, do so with the folder that is \
             mounted there, or start it with --user 0",
            folder.display()
        ),
        _ => format!("cannot write to {shown}: {error}"),
    })
}

/// Renames the file at `path` if it is an audit log of Vault. A node that replaces Vault finds such a log
/// under its own file name, and records appended after Vault's could be neither searched nor verified.
pub fn set_vaults_log_aside(path: &Path) -> io::Result<()> {
    let is_vault_record = |line: &[u8]| {
        let record: serde_json::Value = serde_json::from_slice(line).unwrap_or_default();
        record["request"].is_object() && record["chain"].is_null()
    };
    let begins_with_vault_record =
        || io::Result::Ok(Lines::new(lines::open(path)?)?.read()?.is_some_and(is_vault_record));
    // Errors are ignored here, because opening the file for writing reports them.
    if !begins_with_vault_record().unwrap_or(false) {
        return Ok(());
    }

    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let aside = path.with_file_name(format!("before-{}-{name}", wall_clock_ns() / 1_000_000));
    tracing::warn!(file = %aside.display(), "an audit file has another server's records, and is renamed");
    fs::rename(path, aside)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_refused_after_a_failed_sync_uses_up_no_number() {
        let folder = tempfile::tempdir().unwrap();
        let mut sink =
            FileSink::open(folder.path().join("a.log"), FILE_MODE, true, Rotation::default()).unwrap();
        // As a sync leaves it that fails.
        (sink.lost, sink.undone) = (true, false);
        assert!(!sink.undoes());
        assert!(sink.write(b"{}\n").is_err() && sink.undoes());
        sink.reopen().unwrap();
        sink.write(b"{}\n").unwrap();
    }
}
