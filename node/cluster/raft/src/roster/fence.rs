//! Fences this node once it was removed from its cluster: it must not serve any requests, not even stale
//! reads.
//!
//! The node learns of its removal in one of two ways. Either it applies a committed membership without itself,
//! or members refuse it and name a membership newer than any that it knows. The second way is needed because
//! the entry that removes the node may never reach it. It is enough that the leader refuses the node, or that a
//! quorum of the voters that the node last knew do so.
//!
//! A fenced node stays fenced across restarts, until it leaves and joins anew ([`Fence::lift`]).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use conclave_faults::failpoint::{Point, hit};
use conclave_faults::plant;
use conclave_runtime::blocking::run_blocking;
use conclave_storage::durable;
use conclave_storage::types::StoredMembership;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::roster::{contains, log_index};

pub const FENCE_FILE: &str = "fence.json";

/// The fence file cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[error("the fence file {path}: {reason}")]
pub struct FenceError {
    pub path: PathBuf,
    pub reason: String,
}

/// The record that survives a restart.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    /// The log index of the first committed membership that included this node. A node that joins replays
    /// older memberships, and its absence from those is no removal.
    member_since: Option<u64>,
    fenced: bool,
}

struct State {
    record: Record,
    /// The voters that have refused this node as a non-member, each judging by a newer membership than this
    /// node knows.
    refused_by: BTreeSet<u64>,
}

/// Whether this node has been removed from its cluster.
pub struct Fence {
    node_id: u64,
    path: PathBuf,
    state: Mutex<State>,
    fenced: watch::Sender<bool>,
}

impl Fence {
    /// Reads the fence of the node in `data_dir`.
    ///
    /// # Errors
    /// [`FenceError`] if the file is there but cannot be read: the node must not start then.
    pub fn open(data_dir: &Path, node_id: u64) -> Result<Self, FenceError> {
        let path = data_dir.join(FENCE_FILE);
        let error = |reason: String| FenceError { path: path.clone(), reason };
        let record = match durable::read(&path).map_err(|cause| error(cause.to_string()))? {
            Some(bytes) => serde_json::from_slice(&bytes).map_err(|cause| error(cause.to_string()))?,
            None => Record::default(),
        };
        let (fenced, _) = watch::channel(record.fenced);
        Ok(Self { node_id, path, state: Mutex::new(State { record, refused_by: BTreeSet::new() }), fenced })
    }

    pub fn is_fenced(&self) -> bool {
        *self.fenced.borrow()
    }

    /// Whether this node has been a member since its data directory was made.
    pub fn was_member(&self) -> bool {
        self.state.lock().record.member_since.is_some()
    }

    /// Returns a receiver whose value turns true when this node is fenced.
    pub fn watch(&self) -> watch::Receiver<bool> {
        self.fenced.subscribe()
    }

    /// Fences this node because it has left its cluster on purpose.
    pub fn fence(&self) {
        self.fence_durably(&mut self.state.lock(), "it left");
    }

    /// Fences this node without writing the fence file. The caller keeps the reason on disk itself.
    pub(crate) fn fence_in_memory(&self) {
        self.fenced.send_replace(true);
    }

    /// Records when this node becomes a member, and fences it once it is removed.
    ///
    /// `committed` is the newest membership that this node knows to be committed, and `applied` is the log
    /// index up to which it has stored the state. The node counts as a member only once its state includes that
    /// membership. The reason is that a membership from a snapshot is known before the snapshot is stored, and
    /// a crash in between would lose it again.
    pub fn observe_membership(&self, committed: &StoredMembership, applied: u64) {
        let Some(index) = log_index(committed) else { return };
        let present = committed.membership().get_node(&self.node_id).is_some();

        let mut state = self.state.lock();
        match (present, state.record.member_since) {
            // This node was added, but its state does not have that membership yet.
            (true, None) if index > applied => {}
            (true, None) => {
                state.record.member_since = Some(index);
                self.save(&state.record);
            }
            // This node is still a member, so the refusals that were collected so far are dropped.
            (true, Some(_)) => state.refused_by.clear(),
            (false, Some(since)) if index > since => {
                self.fence_durably(&mut state, "it applied a membership that does not include it")
            }
            // The membership is from before this node joined.
            (false, _) => {}
        }
    }

    /// Records that `peer` refused this node by the membership at `membership_index`, and fences this node if
    /// that proves its removal.
    ///
    /// `known` is the newest committed membership this node knows, and `leader` is the leader it believes in.
    pub fn observe_refusal(
        &self,
        peer: u64,
        membership_index: u64,
        known: &StoredMembership,
        leader: Option<u64>,
    ) {
        let mut state = self.state.lock();
        // A node that has never been a member is merely not added yet.
        let Some(member_since) = state.record.member_since else { return };
        let Some(known_index) = log_index(known) else { return };

        // A refusal counts only if it rests on a newer membership than the known one, or if the known
        // membership already lacks this node. The node can have learnt that membership from the answer to a
        // call that was admitted just before its removal.
        let knows_removal = known_index > member_since && !contains(known, self.node_id);
        if membership_index <= known_index && !knows_removal {
            return;
        }

        state.refused_by.insert(peer);
        if leader == Some(peer) {
            self.fence_durably(&mut state, "the leader reports that it is not a member");
        } else if quorum_refused(self.node_id, known, &state.refused_by) {
            self.fence_durably(&mut state, "a quorum of the voters reports that it is not a member");
        }
    }

    /// Forgets the fence: this data directory starts anew, as another node.
    ///
    /// # Errors
    /// [`FenceError`] if the file cannot be removed.
    pub fn lift(&self) -> Result<(), FenceError> {
        let mut state = self.state.lock();
        durable::remove(&self.path)
            .map_err(|error| FenceError { path: self.path.clone(), reason: error.to_string() })?;
        *state = State { record: Record::default(), refused_by: BTreeSet::new() };
        self.fenced.send_replace(false);
        Ok(())
    }

    /// Fences this node, on disk and in memory. `reason` is logged.
    fn fence_durably(&self, state: &mut State, reason: &str) {
        plant!(RemovedNodeNotFenced => return);
        if state.record.fenced {
            return;
        }

        tracing::error!(
            node_id = self.node_id,
            reason,
            "this node was removed from its cluster and is fenced"
        );
        state.record.fenced = true;
        self.save(&state.record);
        self.fenced.send_replace(true);
    }

    /// Writes the fence file. A failure is only logged, because fencing in memory must not depend on the
    /// disk. After a restart, the peers still refuse a removed node.
    fn save(&self, record: &Record) {
        hit(Point::FenceSave);
        let written = serde_json::to_vec(record)
            .map_err(std::io::Error::other)
            .and_then(|record| run_blocking(|| durable::write(&self.path, &record)));
        hit(Point::FenceSaved);
        if let Err(error) = written {
            tracing::error!(%error, path = %self.path.display(), "the fence file could not be written");
        }
    }
}

/// Whether a majority of each set of voters has refused this node. If the other voters are too few for a
/// majority, as in a cluster of two, it is enough that all of them have refused.
fn quorum_refused(node_id: u64, known: &StoredMembership, refused_by: &BTreeSet<u64>) -> bool {
    let configs = known.membership().get_joint_config();
    let has_refused = |voters: &BTreeSet<u64>| {
        let others = voters.iter().filter(|voter| **voter != node_id).count();
        let quorum = (voters.len() / 2 + 1).min(others);
        let refusals = voters.iter().filter(|voter| refused_by.contains(voter)).count();
        quorum > 0 && refusals >= quorum
    };
    !configs.is_empty() && configs.iter().all(has_refused)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use conclave_proto::log;
    use conclave_storage::convert::stored_membership_from_proto;

    use super::*;

    /// Every membership is stored.
    const STORED: u64 = u64::MAX;

    fn membership(index: u64, voters: &[u64]) -> StoredMembership {
        let nodes: BTreeMap<u64, log::Node> = voters.iter().map(|id| (*id, log::Node::default())).collect();
        let config = log::membership::Config { voters: voters.to_vec() };
        stored_membership_from_proto(log::StoredMembership {
            log_id: Some(log::LogId { term: 1, node_id: 1, index }),
            membership: Some(log::Membership { configs: vec![config], nodes }),
        })
        .unwrap()
    }

    fn fence(dir: &tempfile::TempDir) -> Fence {
        Fence::open(dir.path(), 3).unwrap()
    }

    #[test]
    fn a_committed_membership_without_the_node_fences_it_for_good() {
        let dir = tempfile::tempdir().unwrap();
        let before = fence(&dir);
        before.observe_membership(&membership(5, &[1, 2, 3]), STORED);
        assert!(!before.is_fenced());
        before.observe_membership(&membership(9, &[1, 2]), STORED);
        assert!(before.is_fenced());
        assert!(fence(&dir).is_fenced(), "a restart lifted the fence");
    }

    #[test]
    fn a_joining_node_is_not_fenced_by_the_memberships_before_its_own() {
        let dir = tempfile::tempdir().unwrap();
        let joining = fence(&dir);
        joining.observe_membership(&membership(1, &[1]), STORED);
        joining.observe_membership(&membership(2, &[1, 2]), STORED);
        assert!(!joining.is_fenced());
    }

    /// Else a crash before its first snapshot is installed would look as if it had lost its log.
    #[test]
    fn a_node_is_a_member_once_it_has_stored_that() {
        let dir = tempfile::tempdir().unwrap();
        let joining = fence(&dir);
        joining.observe_membership(&membership(5, &[1, 2, 3]), 4);
        assert!(!joining.was_member() && !fence(&dir).was_member());
        joining.observe_membership(&membership(5, &[1, 2, 3]), 5);
        assert!(joining.was_member() && fence(&dir).was_member());
    }

    #[test]
    fn a_removal_that_was_applied_before_a_crash_fences_after_it() {
        let dir = tempfile::tempdir().unwrap();
        fence(&dir).observe_membership(&membership(5, &[1, 2, 3]), STORED);
        let restarted = fence(&dir);
        restarted.observe_membership(&membership(9, &[1, 2]), STORED);
        assert!(restarted.is_fenced());
    }

    #[test]
    fn the_leaders_refusal_fences_and_another_nodes_does_not() {
        let dir = tempfile::tempdir().unwrap();
        let node = fence(&dir);
        let known = membership(5, &[1, 2, 3]);
        node.observe_membership(&known, STORED);
        node.observe_refusal(2, 9, &known, Some(1));
        assert!(!node.is_fenced());
        node.observe_refusal(1, 9, &known, Some(1));
        assert!(node.is_fenced());
    }

    #[test]
    fn without_a_leader_a_quorum_of_the_voters_must_refuse() {
        let dir = tempfile::tempdir().unwrap();
        let node = fence(&dir);
        let known = membership(5, &[1, 2, 3, 4, 5]);
        node.observe_membership(&known, STORED);
        node.observe_refusal(1, 9, &known, None);
        node.observe_refusal(1, 9, &known, None);
        node.observe_refusal(9, 9, &known, None);
        node.observe_refusal(2, 9, &known, None);
        assert!(!node.is_fenced());
        node.observe_refusal(4, 9, &known, None);
        assert!(node.is_fenced());
    }

    #[test]
    fn in_a_cluster_of_two_the_other_voter_is_enough() {
        let dir = tempfile::tempdir().unwrap();
        let node = fence(&dir);
        let known = membership(5, &[1, 3]);
        node.observe_membership(&known, STORED);
        node.observe_refusal(1, 9, &known, None);
        assert!(node.is_fenced());
    }

    #[test]
    fn a_refusal_by_an_old_membership_proves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let node = fence(&dir);
        let known = membership(5, &[1, 2, 3]);
        node.observe_membership(&known, STORED);
        for index in [0, 4, 5] {
            node.observe_refusal(1, index, &known, Some(1));
            node.observe_refusal(2, index, &known, Some(1));
        }
        assert!(!node.is_fenced());
    }

    #[test]
    fn a_node_that_has_heard_of_its_removal_is_fenced_by_a_refusal_that_brings_no_news() {
        let dir = tempfile::tempdir().unwrap();
        let node = fence(&dir);
        node.observe_membership(&membership(5, &[1, 2, 3]), STORED);
        node.observe_refusal(1, 4, &membership(4, &[1, 2]), Some(1));
        assert!(!node.is_fenced(), "that membership is from before it joined");
        node.observe_refusal(1, 9, &membership(9, &[1, 2]), Some(1));
        assert!(node.is_fenced());
    }

    #[test]
    fn a_fence_file_that_cannot_be_read_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(FENCE_FILE), "{").unwrap();
        assert!(Fence::open(dir.path(), 3).is_err());
    }

    #[test]
    fn a_lifted_fence_is_forgotten() {
        let dir = tempfile::tempdir().unwrap();
        let node = fence(&dir);
        node.observe_membership(&membership(5, &[1, 2, 3]), STORED);
        node.observe_membership(&membership(9, &[1, 2]), STORED);
        node.lift().unwrap();
        assert!(!node.is_fenced() && !fence(&dir).is_fenced());
    }
}
