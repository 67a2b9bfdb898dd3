//! Markers: small files in a data directory that are in force until they are removed.
//!
//! If a data directory is copied over an older copy of itself, a marker that was removed in between is back. So
//! each removal is noted in a file that is never removed, and a marker that is noted there no longer counts. To
//! be recognised, each marker must begin with a random ID. The rest of its content may change. An empty marker
//! is never noted.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use crate::durable;

/// The name of the file that notes the removed markers of its folder. It has one line with a hash for each.
const ENDED_FILE: &str = "ended-markers";
/// The length of a marker's beginning, which has its ID.
const BEGINNING_BYTES: usize = 48;

/// Returns the content of the marker at `path`, or `None` if no marker is in force.
pub fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    let Some(content) = durable::read(path)? else { return Ok(None) };
    let ended = durable::read(&path.with_file_name(ENDED_FILE))?.unwrap_or_default();
    let has_ended = String::from_utf8_lossy(&ended).contains(&hash(&content));
    Ok((!has_ended).then_some(content))
}

/// Removes the marker at `path` for good, if it is there.
pub fn remove(path: &Path) -> io::Result<()> {
    // If the removal cannot be noted, the marker is removed anyway, because a full disk must not keep it in
    // force.
    if let Err(error) = note_end(path) {
        tracing::warn!(%error, file = %path.display(), "the removal of this file could not be recorded");
    }
    durable::remove(path)
}

/// Adds the marker at `path` to the file of ended markers, unless it is absent, empty or has ended already.
fn note_end(path: &Path) -> io::Result<()> {
    let Some(content) = read(path)?.filter(|content| !content.is_empty()) else { return Ok(()) };
    let mut ended = File::options().create(true).append(true).open(path.with_file_name(ENDED_FILE))?;
    ended.write_all(format!("{}\n", hash(&content)).as_bytes())?;
    ended.sync_all()
}

/// Identifies a marker by its beginning, which stays the same when the rest of its content changes.
fn hash(content: &[u8]) -> String {
    blake3::hash(&content[..content.len().min(BEGINNING_BYTES)]).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_marker_that_comes_back_does_not_count_but_a_new_one_does() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("marker");
        for content in [&b"first"[..], b"", b"second", b""] {
            durable::write(&path, content).unwrap();
            assert_eq!(read(&path).unwrap().as_deref(), Some(content));
            remove(&path).unwrap();
            assert!(!path.exists());
        }

        for content in [&b"first"[..], b"second"] {
            durable::write(&path, content).unwrap();
            assert_eq!(read(&path).unwrap(), None);
        }
    }
}
