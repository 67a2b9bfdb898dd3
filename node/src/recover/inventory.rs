//! Which data a stopped node has, in use or set aside, and which of it a recovery should take: `conclave doctor -data-dir`.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use conclave_api::cluster::offline::{DataExtent, DataInventory, DataSet, RecoveryAdvice};
use conclave_core::doctor::{Finding, described, quoted, shown};
use conclave_schema::Encode as _;
use conclave_storage::recover::OfflineStore;
use conclave_storage::{DirectoryLock, StorageError};
use serde_json::Value;

use crate::certificates::{Identity, IdentityStore, PeerIdentity};
use crate::node::{Loss, aside, ballast};

/// A member's data directory, locked until this is dropped.
pub struct StoppedNode<'a> {
    pub data_dir: &'a Path,
    pub identity: Identity,
    pub peer: PeerIdentity,
    _lock: DirectoryLock,
}

impl<'a> StoppedNode<'a> {
    pub fn lock(data_dir: &'a Path) -> Result<Self, String> {
        let identity = IdentityStore::peek(data_dir).map_err(|error| error.to_string())?;
        let Some((peer, identity)) = identity.and_then(|identity| Some((identity.peer()?, identity))) else {
            return Err(format!("{} is not the data directory of a cluster member", data_dir.display()));
        };
        let lock = DirectoryLock::take(data_dir).map_err(|error| error.to_string())?;
        ballast::release_for_start(data_dir).map_err(|error| error.to_string())?;
        Ok(Self { data_dir, identity, peer, _lock: lock })
    }

    /// Opens a copy of the data in use, or of a folder that was set aside. Also returns the node's id in that data.
    /// The inner error says why the data is unusable. The outer error says why it could not be examined.
    pub fn open(&self, folder: Option<&str>) -> Result<Result<(OfflineStore, u64), String>, String> {
        if let Some(folder) = folder
            && !self.folders()?.iter().any(|known| known == folder)
        {
            return Err(format!(
                "this node has not set aside a folder {folder}: 'conclave doctor -data-dir=DIR' lists them"
            ));
        }

        let source = folder.map_or_else(|| self.data_dir.to_owned(), |folder| self.data_dir.join(folder));
        let store = match OfflineStore::open_copy(&source, self.data_dir) {
            Ok(store) if store.last().is_some() => store,
            Ok(_) => return Ok(Err("this node has no data: recover another node".to_owned())),
            Err(error) if error.is_damage() || matches!(error, StorageError::Snapshot(_)) => {
                return Ok(Err(error.to_string()));
            }
            Err(error) => return Err(format!("{} cannot be examined: {error}", source.display())),
        };

        let known_as = store.membership().nodes().find_map(|(id, node)| {
            (*id == self.peer.node_id || (folder.is_some() && node.name == self.identity.name()))
                .then_some(*id)
        });
        let removed = || "this node was no longer a member when it stopped: recover another node".to_owned();
        Ok(known_as.map(|known_as| (store, known_as)).ok_or_else(removed))
    }

    fn folders(&self) -> Result<Vec<String>, String> {
        aside::folders(self.data_dir)
            .map_err(|error| format!("{} cannot be listed: {error}", self.data_dir.display()))
    }

    /// Describes the data in use, and then each folder that was set aside, the newest first.
    fn data_sets(&self) -> Result<Vec<DataSet>, String> {
        let examine = |folder: Option<String>| {
            let (extent, problem) = match self.open(folder.as_deref())? {
                Ok((store, _)) => (extent_of(&store), store.damage().map(str::to_owned)),
                Err(reason) => (None, Some(reason)),
            };
            Ok(DataSet {
                node: self.identity.name().to_owned(),
                data_dir: self.data_dir.display().to_string(),
                folder,
                extent,
                problem,
            })
        };
        std::iter::once(None).chain(self.folders()?.into_iter().map(Some)).map(examine).collect()
    }

    /// Returns the folder to recover from, if the data in use is unusable.
    pub fn fallback(&self) -> Result<Option<String>, String> {
        Ok(best(&self.data_sets()?).and_then(|set| set.folder.clone()))
    }
}

fn extent_of(store: &OfflineStore) -> Option<DataExtent> {
    let last = store.last()?;
    Some(DataExtent {
        last_term: last.leader_id.term,
        last_index: last.index(),
        last_write: shown(store.applied_time_ms()),
    })
}

/// Returns the best of one node's data sets: the data in use, or else the newest usable folder. Terms are not
/// compared, because data that was set aside may belong to an abandoned history.
fn best(sets: &[DataSet]) -> Option<&DataSet> {
    sets.iter().find(|set| set.extent.is_some())
}

/// The report of `doctor` on the data directories of stopped nodes. Changes none of their data.
pub fn examine(data_dirs: &[PathBuf]) -> Result<Value, String> {
    let mut findings = Vec::new();
    let mut nodes = Vec::new();
    let mut cluster_id = None;
    for data_dir in data_dirs {
        let node = StoppedNode::lock(data_dir)?;
        if *cluster_id.get_or_insert(node.peer.cluster_id) != node.peer.cluster_id {
            return Err(format!(
                "{} belongs to another cluster than the first directory",
                data_dir.display()
            ));
        }

        let sets = node.data_sets()?;
        let loss = Loss::pending(data_dir).map_err(|error| error.to_string())?;
        let waits = loss.filter(|loss| !loss.may_be_repaired(data_dir)).map(|loss| loss.reason().to_owned());
        if let Some(reason) = waits.or_else(|| sets.first()?.problem.clone()) {
            let remedy = "If you can put the files back as they were, do so. Then start the node: if a majority of the nodes \
                          works, it heals from them";
            let finding = Finding::new(
                "data-unusable",
                format!("The node cannot serve with its data: {reason}"),
                remedy,
            );
            findings.push(Finding { nodes: vec![node.identity.name().to_owned()], ..finding });
        }
        nodes.push(sets);
    }

    // Recommend the most advanced data, preferring any that belongs to the present history.
    let is_of_present_history =
        |set: &DataSet| set.folder.as_ref().is_none_or(|name| name.starts_with(aside::DAMAGED_PREFIX));
    let chosen = nodes
        .iter()
        .filter_map(|sets| best(sets))
        .max_by_key(|set| (is_of_present_history(set), &set.extent, set.problem.is_none()));
    findings.extend(chosen.and_then(of_older_data));
    let recovery = chosen.map(|set| RecoveryAdvice { node: set.node.clone(), command: command(set) });
    let findings = findings.into_iter().map(described).collect();
    Ok(DataInventory { findings, data: nodes.into_iter().flatten().collect(), recovery }.to_json())
}

fn of_older_data(set: &DataSet) -> Option<Finding> {
    let folder = set.folder.as_ref()?;
    let problem = format!(
        "Only {folder} is left, which was set aside earlier. A recovery from it loses all later writes, and revives what was revoked since"
    );
    let finding = Finding::new(
        "older-data",
        problem,
        "Restore a backup into a new cluster instead, if you have a newer one",
    );
    Some(Finding { nodes: vec![set.node.clone()], ..finding })
}

fn command(set: &DataSet) -> String {
    // Run the command as the directory's owner, because the node could not write to files that another user
    // has created.
    let owner = std::fs::metadata(&set.data_dir).ok().map(|folder| folder.uid());
    let owner = owner.filter(|owner| *owner != rustix::process::geteuid().as_raw());
    let sudo = owner.map(|owner| format!("sudo -u '#{owner}' ")).unwrap_or_default();
    let from = set.folder.as_ref().map(|folder| format!(" -from={}", quoted(folder))).unwrap_or_default();
    format!("{sudo}conclave operator recover -data-dir={}{from} -apply", quoted(&set.data_dir))
}
