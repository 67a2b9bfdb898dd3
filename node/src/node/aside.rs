//! The folders of a data directory that hold data which the node has set aside. Each name is a prefix and a time.

use std::io;
use std::path::Path;

use conclave_kernel::time::time_text;
use conclave_runtime::clock::wall_clock_ms;

/// Data that the cluster has replaced. Only these folders are deleted without an operator.
pub const DAMAGED_PREFIX: &str = "damaged-";
/// Data that contradicts the cluster's. It may have the only copy of some writes.
pub const DIVERGED_PREFIX: &str = "diverged-";
/// The data that was in use before a recovery from other or repaired data.
pub const REPLACED_PREFIX: &str = "replaced-";
/// Data that a promotion has left behind. It may have the only copy of some writes.
pub const SUPERSEDED_PREFIX: &str = "superseded-";
/// Data of a promotion that was given up.
pub const WITHDRAWN_PREFIX: &str = "withdrawn-";
const PREFIXES: [&str; 5] =
    [DAMAGED_PREFIX, DIVERGED_PREFIX, REPLACED_PREFIX, SUPERSEDED_PREFIX, WITHDRAWN_PREFIX];

/// Returns a folder name that is not in use yet. It must be new, because data that is moved to an existing
/// folder is taken for a leftover.
pub fn new_name(data_dir: &Path, prefix: &str) -> String {
    let mut time_ms = wall_clock_ms();
    loop {
        // Letters and digits only, for a name that every tool takes.
        let time: String = time_text(time_ms).chars().take("2026-01-01T00:00:00".len()).collect();
        let name = format!("{prefix}{}Z", time.replace(['-', ':'], ""));
        if !data_dir.join(&name).exists() {
            return name;
        }
        time_ms += 1_000;
    }
}

/// Lists the folders of data that was set aside, the newest first.
pub fn folders(data_dir: &Path) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(data_dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if let Some(time) =
            PREFIXES.iter().find_map(|prefix| name.strip_prefix(prefix)).filter(|_| entry.path().is_dir())
        {
            found.push((time.to_owned(), name));
        }
    }
    found.sort();
    Ok(found.into_iter().rev().map(|(_, name)| name).collect())
}
