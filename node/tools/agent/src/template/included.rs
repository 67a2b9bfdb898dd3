//! The function `file PATH`, which includes a local file, and the check whether that file has changed since.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use gotmpl::Value;
use parking_lot::Mutex;

use super::plain::{FuncResult, exec_error, text, texts};
use super::{SideEffects, bytes};

/// A file that a template has included, with its state at that time.
pub struct Included {
    path: PathBuf,
    stamp: Option<Stamp>,
}

/// A file's inode, its size, and the time of its last change in seconds and nanoseconds.
type Stamp = (u64, u64, i64, i64);

impl Included {
    pub fn has_changed(&self) -> bool {
        stamp(&self.path) != self.stamp
    }
}

fn stamp(path: &Path) -> Option<Stamp> {
    path.metadata().ok().map(|found| (found.ino(), found.size(), found.ctime(), found.ctime_nsec()))
}

pub fn read(args: &[Value], sandbox: Option<&Path>, effects: &Mutex<SideEffects>) -> FuncResult {
    let [path] = texts(args)?;
    if path.is_empty() {
        return Ok(text(""));
    }

    let path = PathBuf::from(path.trim());
    let unreadable = |error: std::io::Error| {
        // The message omits the path, which may come from a secret.
        effects.lock().unreadable = Some(format!("a file that it includes cannot be read: {error}"));
        exec_error("a file cannot be read")
    };

    // The stamp is taken first, so that a change during the read is noticed later.
    let stamp = stamp(&path);
    let real = path.canonicalize().map_err(unreadable)?;
    if let Some(sandbox) = sandbox
        && !sandbox.canonicalize().is_ok_and(|sandbox| real.starts_with(sandbox))
    {
        return Err(exec_error("a file is outside of sandbox_path"));
    }

    let content = std::fs::read(real).map_err(unreadable)?;
    effects.lock().included.push(Included { path, stamp });
    Ok(text(bytes::to_text(&content)))
}
