//! Recovery from loss of quorum: makes a member the only voter, while Raft does not run.
//!
//! Raft cannot do that, because a change of membership requires the lost quorum. So an entry that makes this
//! node the only voter is appended to the log, in a term above all that this node has seen. Nothing is removed:
//! entries that are not known to be committed stay, since any of them may have been acknowledged. Writes that
//! only the lost nodes received are lost, and cannot be determined.

use std::collections::BTreeMap;
use std::path::Path;

use openraft::vote::RaftLeaderId as _;

use crate::error::StorageError;
use crate::files::{self, Directory, DirectoryLock};
use crate::log_store::READ_BYTES_MAX;
use crate::store::{OWN_NAMES, Opened, Options, Store};
use crate::types::{
    Entry, EntryPayload, LeaderId, LogId, Membership, Node, NodeId, StoredMembership, Suffrage, Vote,
};
use crate::{format, salvage};

const COPY_NAME: &str = "recovering";

/// The data directory of a stopped member, locked until this is dropped.
pub struct OfflineStore {
    opened: Opened,
    membership: StoredMembership,
    damage: Option<String>,
    // Dropped last: the files must be closed before they are removed.
    copy: Option<Directory>,
}

impl OfflineStore {
    /// Opens the directory with the same checks as the node itself. `None`: no node has ever used it.
    ///
    /// # Errors
    /// As [`Store::open`]: [`StorageError::InUse`] while the node runs.
    pub fn open(directory: &Path, options: &Options) -> Result<Option<Self>, StorageError> {
        if format::of(directory)?.is_none() {
            return Ok(None);
        }
        let opened = Store::open(directory, options)?;
        let membership = newest_membership(&opened)?;
        Ok(Some(Self { opened, membership, damage: None, copy: None }))
    }

    /// Copies the data in `source` into `data_dir`, and opens the copy. Reads all of the copy, and repairs it
    /// as far as possible. `source` is not changed.
    ///
    /// The caller must hold the lock of `data_dir`. The copy is removed when this store is dropped.
    pub fn open_copy(source: &Path, data_dir: &Path) -> Result<Self, StorageError> {
        let copy = Directory::temporary(data_dir.join(COPY_NAME));
        let (opened, damage) = salvage::open_copy(source, copy.path())?;
        let membership = newest_membership(&opened)?;
        Ok(Self { opened, membership, damage, copy: Some(copy) })
    }

    /// Describes the damage of the original, if this is a copy that had to be repaired.
    pub fn damage(&self) -> Option<&str> {
        self.damage.as_deref()
    }

    /// Moves the copy into `data_dir`, whose own data must have been set aside. Moves nothing if this store
    /// is not a copy.
    pub fn move_into(self, data_dir: &Path) -> Result<(), StorageError> {
        let Self { opened, copy, .. } = self;
        drop(opened);

        let Some(copy) = copy else { return Ok(()) };
        let _lock = DirectoryLock::take(data_dir)?;
        // The file `FORMAT` is moved last. If the move is interrupted, the next start finds that file missing,
        // and refuses the data.
        for name in OWN_NAMES.iter().rev().filter(|name| copy.path().join(name).exists()) {
            files::rename_durably(&copy.path().join(name), &data_dir.join(name), data_dir)?;
        }
        Ok(())
    }

    /// The newest membership in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.membership.membership()
    }

    pub fn opened(&self) -> &Opened {
        &self.opened
    }

    /// The last entry in the log.
    pub fn last(&self) -> Option<LogId> {
        self.opened.log.last()
    }

    /// The index of the last applied entry, up to which all entries are committed.
    pub fn applied_index(&self) -> u64 {
        self.opened.reader.applied_index()
    }

    /// The cluster's time at the last applied entry, in Unix milliseconds.
    pub fn applied_time_ms(&self) -> u64 {
        self.opened.reader.applied_time_ms()
    }

    /// Durably makes `node_id`, the owner of this directory, the only member and voter. Returns the ID of the
    /// new entry. `known_as` is the node's ID in this data, which is an earlier ID if the node has rejoined
    /// since.
    ///
    /// # Errors
    /// [`StorageError::Damaged`]: the node was not a member. Or the disk's error.
    pub fn make_sole_member(&self, node_id: NodeId, known_as: NodeId) -> Result<LogId, StorageError> {
        let node = self.membership().get_node(&known_as).cloned();
        let node = node.ok_or_else(|| {
            StorageError::damaged(format!("the log does not know node {known_as} as a member"))
        })?;

        let alone = BTreeMap::from([(node_id, Node { suffrage: Suffrage::Voter, ..node })]);
        make_sole_voter(&self.opened, node_id, alone, 0)
    }
}

/// Durably appends a membership of `nodes`, in which only `node_id` votes, and returns the new entry's ID. The
/// entry's term is higher than `after_term`, the term of the vote, and the terms of all other entries. The
/// store must be opened again to see the entry.
///
/// # Errors
/// [`StorageError::Damaged`]: `node_id` is not among the nodes. Or the disk's error.
pub fn make_sole_voter(
    opened: &Opened,
    node_id: NodeId,
    nodes: BTreeMap<NodeId, Node>,
    after_term: u64,
) -> Result<LogId, StorageError> {
    let membership = Membership::new(vec![[node_id].into()], nodes)
        .map_err(|_| StorageError::damaged(format!("the log does not know node {node_id} as a member")))?;

    let last = opened.log.last();
    let voted_term = opened.log.vote().map_or(0, |vote| vote.leader_id.term);
    let last_term = last.map_or(0, |last| last.committed_leader_id().term);
    let leader = LeaderId::new(after_term.max(voted_term).max(last_term) + 1, node_id);
    let log_id = LogId::new(leader, last.map_or(0, |last| last.index() + 1));

    let entry = Entry { log_id, payload: EntryPayload::Membership(membership) };
    opened.log.write_offline(&Vote { leader_id: leader, committed: false }, &entry)?;
    Ok(log_id)
}

/// The newest membership, from the unapplied entries of the log or else from the state.
pub fn newest_membership(opened: &Opened) -> Result<StoredMembership, StorageError> {
    let applied = opened.reader.applied_index();
    if opened.log.purged().is_some_and(|purged| purged.index() > applied) {
        let what = "a received snapshot is not installed yet: start the node once, stop it, and try again";
        return Err(StorageError::Snapshot(what.into()));
    }

    let mut newest = StoredMembership::clone(&opened.reader.membership());
    let Some(last) = opened.log.last() else { return Ok(newest) };

    // An empty state also reports 0 as its applied index, but has not applied entry 0.
    let mut next = if newest.log_id().is_some() { applied + 1 } else { 0 };
    while next <= last.index() {
        let entries = opened.log.read(next, last.index() + 1, READ_BYTES_MAX)?;
        let Some(end) = entries.last().map(|entry| entry.log_id.index()) else { break };
        for entry in entries {
            if let EntryPayload::Membership(membership) = entry.payload {
                newest = StoredMembership::new(Some(entry.log_id), membership);
            }
        }
        next = end + 1;
    }
    Ok(newest)
}
