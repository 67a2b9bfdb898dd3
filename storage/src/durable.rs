//! Small files beside the storage that are replaced atomically: after a crash they have the old or the new content.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use conclave_faults::failpoint::{Point, hit};

/// Replaces `path`. The temporary file has a fixed name, so there must be only one writer.
///
/// # Errors
/// The disk's error; the old content is then unchanged, unless only the last sync failed.
pub fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut draft = path.as_os_str().to_owned();
    draft.push(".next");
    let draft = Path::new(&draft);

    write_draft(draft, content)?;
    hit(Point::DraftWritten);
    fs::rename(draft, path)?;
    sync_parent(path)
}

/// Writes and syncs a new file, to be renamed afterwards.
pub(crate) fn write_draft(draft: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = File::create(draft)?;
    file.write_all(content)?;
    file.sync_all()
}

/// Reads a file. Returns `None` if there is no such file.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Ok(content) => Ok(Some(content)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Removes `path`, if it is there.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
        Ok(()) => sync_parent(path),
    }
}

/// Makes the creation, renaming or removal of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(folder) => File::open(folder)?.sync_all(),
        None => Ok(()),
    }
}
