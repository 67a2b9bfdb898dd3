//! Saves the *head* of an audit log, which is the newest link of its hash chain, in a file. So the chain
//! continues after a restart, even if the log's lines were sent to another machine.

use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use conclave_system::audit::Head;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::settings::FILE_MODE;

/// The fixed length of the file, which is overwritten in place. It leaves room for the head to grow.
const HEAD_BYTES: usize = 512;

/// How long the previous writer of the audit log may take to release its lock.
const LOCK_TIMEOUT: Duration = Duration::from_secs(5);
const LOCK_PAUSE: Duration = Duration::from_millis(20);

/// Locks the head file exclusively, because two nodes that wrote to one audit log would break its hash chain.
fn lock(file: &File) -> io::Result<()> {
    let began = Instant::now();
    loop {
        match flock(file, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) if began.elapsed() < LOCK_TIMEOUT => std::thread::sleep(LOCK_PAUSE),
            Err(Errno::WOULDBLOCK) => return Err(io::Error::other("another node writes to this audit log")),
            locked => return Ok(locked?),
        }
    }
}

/// The file that holds one device's head. The lock on this file protects the whole audit log.
///
/// The file is synced only before a rotation. So after a power loss the chain may restart from an earlier
/// head, which verification then reports.
pub struct HeadFile {
    file: File,
}

impl HeadFile {
    pub fn open(folder: &Path, device: &str) -> io::Result<Self> {
        let path: PathBuf = folder.join(format!("{device}.head"));
        let file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .mode(FILE_MODE)
            .custom_flags(super::file::NO_LINKS)
            .open(path)?;
        lock(&file)?;
        Ok(Self { file })
    }

    /// Returns the saved head, or `None` if no head was saved or it cannot be read.
    pub fn read(&self) -> Option<Head> {
        let mut text = [0; HEAD_BYTES];
        self.file.read_exact_at(&mut text, 0).ok()?;
        serde_json::from_slice(text.trim_ascii()).ok()
    }

    pub fn write(&self, head: &Head) -> io::Result<()> {
        let mut text = serde_json::to_vec(head)?;
        if text.len() > HEAD_BYTES {
            return Err(io::Error::other("the head does not fit its file"));
        }
        text.resize(HEAD_BYTES, b' ');
        self.file.write_all_at(&text, 0)
    }

    /// Like [`HeadFile::write`], but syncs the file, so that the head survives a power loss.
    pub fn write_synced(&self, head: &Head) -> io::Result<()> {
        self.write(head)?;
        self.file.sync_data()
    }
}
