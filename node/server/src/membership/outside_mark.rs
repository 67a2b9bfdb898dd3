//! Files outside the data directory, in which a node notes its cluster and how far that has got. They tell an empty
//! volume from a first start, and older data from the newest.
//!
//! One is in the audit folder. Nodes that found their cluster by themselves keep another beside their key file, if they
//! may write there. These functions block on the disk.

use std::io;
use std::path::PathBuf;

use conclave_storage::durable;
use serde::{Deserialize, Serialize};

use crate::certificates::ClusterId;
use crate::config::Config;

#[derive(Serialize, Deserialize)]
struct OutsideMark {
    cluster_id: ClusterId,
    /// A log index that was committed.
    index: u64,
    /// Tells the nodes of different clusters apart that share a name and a folder.
    data_dir: PathBuf,
}

fn paths(config: &Config) -> Vec<PathBuf> {
    let key_files = config.seals.iter().filter_map(|seal| seal.key_path()?.parent());
    let folders =
        key_files.filter(|_| !config.formation.listed.is_empty()).chain([config.audit.folder.as_path()]);
    let outside = folders.filter(|folder| !folder.starts_with(&config.data_dir));
    outside.map(|folder| folder.join(format!(".conclave-cluster-of-{}", config.node_name))).collect()
}

fn load(config: &Config) -> impl Iterator<Item = (PathBuf, OutsideMark)> {
    let read = |path: PathBuf| {
        let mark: OutsideMark = serde_json::from_slice(&std::fs::read(&path).ok()?).ok()?;
        (mark.data_dir == config.data_dir).then_some((path, mark))
    };
    paths(config).into_iter().filter_map(read)
}

/// Writes the marks where that is possible: a key is often on a volume that is mounted read-only.
pub fn save(config: &Config, cluster_id: ClusterId, index: u64) {
    let mark = OutsideMark { cluster_id, index, data_dir: config.data_dir.clone() };
    for path in paths(config) {
        let content = serde_json::to_vec(&mark).map_err(io::Error::from);
        if let Err(error) = content.and_then(|content| durable::write(&path, &content)) {
            tracing::debug!(%error, path = %path.display(), "the cluster's mark was not written");
        }
    }
}

/// Returns the highest log index that this cluster is known to have reached, or 0.
pub fn index(config: &Config, cluster_id: ClusterId) -> u64 {
    load(config)
        .filter(|(_, mark)| mark.cluster_id == cluster_id)
        .map(|(_, mark)| mark.index)
        .fold(0, u64::max)
}

/// Fails if this node has been a member of any cluster but `own`, so that its emptiness must be an accident.
pub fn check_is_first_start(config: &Config, own: Option<ClusterId>) -> Result<(), String> {
    let marks = Vec::from_iter(load(config).filter(|(_, mark)| Some(mark.cluster_id) != own));
    let Some((_, first)) = marks.first() else { return Ok(()) };
    Err(format!(
        "{} was a member of cluster {}, and its data directory is empty now, so no new cluster is founded. Bring its \
         volume back. Or delete {} at each node, which starts an empty cluster, and restore a backup there",
        config.node_name,
        first.cluster_id,
        Vec::from_iter(marks.iter().map(|(path, _)| path.display().to_string())).join(" and ")
    ))
}

pub fn remove(config: &Config) -> io::Result<()> {
    load(config).try_for_each(|(path, _)| durable::remove(&path))
}
