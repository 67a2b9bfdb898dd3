//! Which data a stopped node has, in use or set aside, and which of it a recovery should take: `conclave doctor -data-dir`.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use conclave_api::cluster::offline::{DataExtent, DataInventory, DataSet, RecoveryAdvice};
use conclave_proto::peer::DataSummary;
use conclave_schema::Encode as _;
use conclave_storage::recover::OfflineStore;
use conclave_storage::{DirectoryLock, StorageError};
use conclave_system::doctor::{Finding, described, quoted, shown};
use serde_json::Value;

use crate::certificates::{Identity, IdentityStore, PeerIdentity};
use crate::cluster::history;
use crate::node::ballast;
use crate::raft::comparison::{recovery, timeline};
use crate::raft::roster::epoch;
use crate::recovery::aside::{self, Note};
use crate::recovery::loss::Loss;

/// A member's data directory, locked until this is dropped.
pub struct StoppedNode<'a> {
    pub data_dir: &'a Path,
    pub identity: Identity,
    pub peer: PeerIdentity,
    /// Why the node does not take part with its data.
    pub loss: Option<Loss>,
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
        let loss = Loss::pending(data_dir).map_err(|error| error.to_string())?;
        Ok(Self { data_dir, identity, peer, loss, _lock: lock })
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

        // In a folder that was set aside, the node may have an earlier ID, so its name counts too.
        let known_as = store.membership().nodes().find_map(|(id, node)| {
            let is_this_node =
                *id == self.peer.node_id || (folder.is_some() && node.name == self.identity.name());
            is_this_node.then_some(*id)
        });
        let removed = || "this node was no longer a member when it stopped: recover another node".to_owned();
        Ok(known_as.map(|known_as| (store, known_as)).ok_or_else(removed))
    }

    fn folders(&self) -> Result<Vec<String>, String> {
        aside::folders(self.data_dir)
            .map_err(|error| format!("{} cannot be listed: {error}", self.data_dir.display()))
    }

    /// Describes the data in use, and then each folder that was set aside, the newest first.
    fn data_sets(&self) -> Result<Vec<Examined>, String> {
        std::iter::once(None)
            .chain(self.folders()?.into_iter().map(Some))
            .map(|folder| self.examine(folder))
            .collect()
    }

    fn examine(&self, folder: Option<String>) -> Result<Examined, String> {
        let (summary, problem) = match self.open(folder.as_deref())? {
            Ok((store, _)) => {
                let source =
                    folder.as_ref().map_or_else(|| self.data_dir.to_owned(), |name| self.data_dir.join(name));
                let epoch = epoch::record_at(&source).map_err(|error| error.to_string())?;
                let opened = store.opened();
                let summary =
                    history::summarize(&opened.reader, &opened.log.reader(), store.membership(), &epoch);
                (summary.map_err(|error| error.to_string())?, store.damage().map(str::to_owned))
            }
            Err(reason) => (None, Some(reason)),
        };

        let standing = match (&folder, &self.loss) {
            (None, Some(loss)) if loss.is_outdated() => Standing::Outdated,
            (None, Some(loss)) if !loss.may_be_repaired(self.data_dir) => Standing::NeedsRecovery,
            (None, _) if problem.is_none() => Standing::Starts,
            (Some(name), _) if !Note::load(self.data_dir, name).is_damaged => Standing::Abandoned,
            _ => Standing::NeedsRecovery,
        };
        let set = DataSet {
            node: self.identity.name().to_owned(),
            data_dir: self.data_dir.display().to_string(),
            folder,
            extent: summary.as_ref().map(data_extent),
            problem,
        };
        Ok(Examined { set, summary, standing })
    }

    /// Returns the folder to recover from, if the data in use is unusable.
    pub fn fallback(&self) -> Result<Option<String>, String> {
        Ok(best(&self.data_sets()?).and_then(|(examined, _)| examined.set.folder.clone()))
    }
}

/// One set of a node's data.
struct Examined {
    set: DataSet,
    /// `None` if no recovery can use the data.
    summary: Option<DataSummary>,
    standing: Standing,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// The node takes part with this data when it is started.
    Starts,
    /// The node has learnt of newer or other data. When it is started, it compares its data with that again.
    Outdated,
    /// The data is damaged, so only a recovery of the stopped node can use it.
    NeedsRecovery,
    /// The data was set aside, and may belong to a history that the cluster has given up.
    Abandoned,
}

fn data_extent(summary: &DataSummary) -> DataExtent {
    let last = summary.last.unwrap_or_default();
    DataExtent { last_term: last.term, last_index: last.index, last_write: shown(summary.time_ms) }
}

/// Returns the best of one node's data sets: the data in use, or else the newest usable folder.
fn best(sets: &[Examined]) -> Option<(&Examined, &DataSummary)> {
    sets.iter().find_map(|examined| Some((examined, examined.summary.as_ref()?)))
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
        findings.extend(check_unusable_data(&node, &sets));
        nodes.push(sets);
    }

    let candidates: Vec<_> = nodes.iter().filter_map(|sets| best(sets)).collect();
    findings.extend(check_two_histories(&candidates));

    // Choose the newest data, preferring any that belongs to the present history.
    let chosen = candidates.iter().max_by_key(|(examined, summary)| {
        (examined.standing != Standing::Abandoned, recovery::recency(summary), examined.set.problem.is_none())
    });
    findings.extend(chosen.and_then(|(examined, _)| check_older_data(&examined.set)));

    // Running nodes choose among themselves, and keep the other data. So a stopped node is recovered only if
    // it cannot run with its data.
    let can_start = chosen
        .is_some_and(|(examined, _)| matches!(examined.standing, Standing::Starts | Standing::Outdated));
    let mut recovery = None;
    if !can_start && let Some((examined, summary)) = chosen {
        let is_examined = |name: &String| nodes.iter().flatten().any(|other| other.set.node == *name);
        let voters = summary.voters.last().map(|voters| voters.names.clone()).unwrap_or_default();
        let unexamined: Vec<_> = voters.into_iter().filter(|name| !is_examined(name)).collect();
        let command = recovery_command(&examined.set, unexamined.is_empty());
        recovery = Some(RecoveryAdvice { node: examined.set.node.clone(), command, unexamined });
    }

    let findings = findings.into_iter().map(described).collect();
    let data = nodes.into_iter().flatten().map(|examined| examined.set).collect();
    Ok(DataInventory { findings, data, can_start, recovery }.to_json())
}

fn check_unusable_data(node: &StoppedNode<'_>, sets: &[Examined]) -> Option<Finding> {
    let loss = node.loss.as_ref().filter(|loss| !loss.may_be_repaired(node.data_dir));
    let reason = loss.map(|loss| loss.reason().to_owned()).or_else(|| sets.first()?.set.problem.clone())?;
    let remedy = "If you can put the files back as they were, do so. Then start the node: if a majority of the \
        nodes works, the node gets its data back from them";
    let finding =
        Finding::new("data-unusable", format!("The node cannot serve with its data: {reason}"), remedy);
    Some(Finding { nodes: vec![node.identity.name().to_owned()], ..finding })
}

/// Reports the first two nodes that have each committed writes which the other lacks.
fn check_two_histories(candidates: &[(&Examined, &DataSummary)]) -> Option<Finding> {
    let mut pairs = candidates.iter().flat_map(|one| candidates.iter().map(move |other| (one, other)));
    let ((_, one), (_, other)) = pairs.find(|((_, one), (_, other))| {
        recovery::lacks_last_write(one, other) && recovery::lacks_last_write(other, one)
    })?;

    let describe = |history: &DataSummary| {
        let holders = candidates.iter().filter(|(_, summary)| !recovery::lacks_last_write(summary, history));
        let names: Vec<_> = holders.map(|(examined, _)| examined.set.node.as_str()).collect();
        format!(
            "{} wrote until entry {} ({})",
            names.join(" and "),
            history.last_write_index,
            shown(history.time_ms)
        )
    };
    let shared_index = timeline::shared_index(recovery::timeline_of(one), recovery::timeline_of(other));
    let parting =
        shared_index.map_or("at an unknown entry".to_owned(), |index| format!("after entry {index}"));

    let problem = format!(
        "There are two histories, which diverge {parting}. From there, {}, and {}. Each lacks the other's \
         writes",
        describe(one),
        describe(other)
    );
    let remedy = "Start all nodes. The cluster continues with the history that began later, and repeats the \
        revocations of the other one. This command lists the writes that are lost";
    Some(Finding::new("two-histories", problem, remedy).with_command("conclave operator lost"))
}

fn check_older_data(set: &DataSet) -> Option<Finding> {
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

/// Returns the command that recovers the cluster from `set`. Without `applies`, that command only reports.
fn recovery_command(set: &DataSet, applies: bool) -> String {
    // Run the command as the directory's owner, because the node could not write to files that another user
    // has created.
    let owner = std::fs::metadata(&set.data_dir).ok().map(|folder| folder.uid());
    let owner = owner.filter(|owner| *owner != rustix::process::geteuid().as_raw());
    let sudo = owner.map(|owner| format!("sudo -u '#{owner}' ")).unwrap_or_default();
    let from = set.folder.as_ref().map(|folder| format!(" -from={}", quoted(folder))).unwrap_or_default();
    let apply = if applies { " -apply" } else { "" };
    format!("{sudo}conclave operator recover -data-dir={}{from}{apply}", quoted(&set.data_dir))
}
