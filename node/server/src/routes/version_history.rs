//! `sys/version-history`: the releases that have run on this node's data directory.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use conclave_api::cluster::node::InstalledVersion;
use conclave_kernel::time::time_text;
use conclave_runtime::clock::wall_clock_ns;
use conclave_schema::list::KeysWithInfo;

use crate::failure::Failure;
use crate::pipeline::Answer;
use crate::pipeline::envelope::Shape;
use crate::version;

/// The history file. It has a line for each release, with its version and the time of its first start.
const FILE: &str = "versions";

fn releases(data_dir: &Path) -> io::Result<Vec<(String, String)>> {
    let text = fs::read_to_string(data_dir.join(FILE))?;
    // A crash may have cut a line.
    let whole = text.lines().filter(|line| line.ends_with('Z')).filter_map(|line| line.split_once(' '));
    Ok(whole.map(|(version, time)| (version.to_owned(), time.to_owned())).collect())
}

/// Adds the running release to the history. A failure does not keep the node from starting.
pub fn note(data_dir: &Path) {
    let running = version::current();
    if releases(data_dir).is_ok_and(|known| known.iter().any(|(version, _)| version == running)) {
        return;
    }

    let line = format!("\n{running} {}", time_text((wall_clock_ns() / 1_000_000_000) as u64 * 1_000));
    let file = File::options().append(true).create(true).open(data_dir.join(FILE));
    if let Err(error) = file.and_then(|mut file| file.write_all(line.as_bytes())) {
        tracing::warn!(%error, "this release could not be added to the version history");
    }
}

pub async fn list(data_dir: PathBuf) -> Result<Answer<KeysWithInfo<InstalledVersion>>, Failure> {
    let read = tokio::task::spawn_blocking(move || releases(&data_dir)).await.map_err(Failure::internal)?;
    let mut previous = None;
    let describe = |(version, timestamp_installed): (String, String)| {
        let previous_version = previous.replace(version.clone());
        (version, InstalledVersion { build_date: String::new(), previous_version, timestamp_installed })
    };
    let history: KeysWithInfo<_> = read.map_err(Failure::internal)?.into_iter().map(describe).collect();
    Ok(Answer::data(&history, Shape::Envelope))
}
