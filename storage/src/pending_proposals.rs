//! Reports the outcomes of the transactions that this node proposed, from its own state machine.
//!
//! So a proposer does not depend on a response of the leader, which may be lost. The proposer's node applies
//! the log like any replica, and sooner or later meets either the transaction or an entry of a later leader. If
//! the later leader's entry comes first, the transaction can no longer be committed, because the log is ordered
//! by leaders. It then certainly had no effect.
//!
//! This holds because only the leader that a transaction was registered for may append it.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::types::{Entry, EntryPayload, LeaderId};

/// The outcome of a proposed transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProposalOutcome {
    /// The transaction was committed, and applied on this node with this result.
    Applied(Outcome),
    /// The transaction was not committed, and never will be.
    Discarded,
    /// The transaction may have been committed: this node received a snapshot instead of the
    /// relevant entries, or the deadline passed.
    Unknown,
}

/// The transactions whose outcomes this node waits for.
pub struct PendingProposals {
    /// Identifies this run of this node as the proposer.
    proposer: u64,
    waiting: Mutex<Waiters>,
}

#[derive(Default)]
struct Waiters {
    /// The number that was last given to a transaction.
    last_number: u64,
    /// The waiting callers, by the numbers of their transactions.
    handles: HashMap<u64, Waiter>,
    /// The leader of the last entry that was applied.
    applied: Rank,
}

struct Waiter {
    /// The rank of the leader that may append the transaction.
    rank: Rank,
    sender: oneshot::Sender<ProposalOutcome>,
    /// Whether the transaction was sent. If so, a caller that stops waiting can no longer withdraw it.
    claimed: bool,
}

/// The position of a leader in the order of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
struct Rank {
    term: u64,
    node_id: u64,
}

impl From<LeaderId> for Rank {
    fn from(leader: LeaderId) -> Self {
        Self { term: leader.term, node_id: leader.node_id }
    }
}

/// Waits for the outcome of one transaction, until it is dropped.
pub struct ProposalHandle<'a> {
    pending: &'a PendingProposals,
    number: u64,
    outcome: oneshot::Receiver<ProposalOutcome>,
}

impl ProposalHandle<'_> {
    /// Waits for the outcome. Can be cancelled, and then be followed by [`ProposalHandle::give_up`].
    pub async fn outcome(&mut self) -> ProposalOutcome {
        // The sender is dropped only together with the whole node.
        (&mut self.outcome).await.unwrap_or(ProposalOutcome::Unknown)
    }

    /// Stops waiting, and returns the outcome as far as it is known now. A transaction that was not sent yet is
    /// withdrawn.
    pub fn give_up(mut self) -> ProposalOutcome {
        match self.pending.waiting.lock().handles.remove(&self.number) {
            Some(Waiter { claimed: false, .. }) => ProposalOutcome::Discarded,
            Some(_) => ProposalOutcome::Unknown,
            // The outcome may have arrived at the last moment.
            None => self.outcome.try_recv().unwrap_or(ProposalOutcome::Unknown),
        }
    }
}

impl Drop for ProposalHandle<'_> {
    fn drop(&mut self) {
        self.pending.waiting.lock().handles.remove(&self.number);
    }
}

/// The transactions of one entry that this node proposed: their positions in the entry, and their numbers.
pub(crate) type OwnTxns = Vec<(usize, u64)>;

impl PendingProposals {
    pub(crate) fn new(applied: Option<LeaderId>) -> Self {
        let waiting = Waiters { applied: applied.map(Rank::from).unwrap_or_default(), ..Waiters::default() };
        // The standard hasher has random keys, so each run of a node gets another ID.
        Self { proposer: RandomState::new().hash_one(0), waiting: Mutex::new(waiting) }
    }

    /// Gives `txn` its ID before it is registered, for a caller that may have to ask another node about it.
    pub fn assign_id(&self, txn: &mut Txn) -> TxnId {
        let mut waiting = self.waiting.lock();
        waiting.last_number += 1;
        txn.proposer = self.proposer;
        txn.number = waiting.last_number;
        TxnId::from(&*txn)
    }

    /// Returns the only term in which a transaction of this node may be appended, or `None` if no caller
    /// waits for the transaction.
    pub fn term(&self, txn: &TxnId) -> Option<u64> {
        self.waiting.lock().handles.get(&txn.number).map(|waiter| waiter.rank.term)
    }

    /// Registers `txn` for `leader`, which alone may append it, and returns a handle for its
    /// outcome. `None`: an entry of a later leader has already been applied.
    pub fn register(&self, txn: &mut Txn, leader: LeaderId) -> Option<ProposalHandle<'_>> {
        if txn.proposer != self.proposer {
            self.assign_id(txn);
        }

        let (sender, outcome) = oneshot::channel();
        let mut waiting = self.waiting.lock();
        let rank = Rank::from(leader);
        if waiting.applied > rank {
            return None;
        }

        let number = txn.number;
        waiting.handles.insert(number, Waiter { rank, sender, claimed: false });
        Some(ProposalHandle { pending: self, number, outcome })
    }

    /// Marks a transaction as sent, and must be called before sending it. Returns `false` if its caller has
    /// stopped waiting and was told that the transaction had no effect: it must then not be sent.
    /// Transactions of other nodes are always sent.
    pub fn claim(&self, txn: &Txn) -> bool {
        if txn.proposer != self.proposer {
            return true;
        }
        let mut waiting = self.waiting.lock();
        let Some(waiter) = waiting.handles.get_mut(&txn.number) else { return false };
        waiter.claimed = true;
        true
    }

    /// Reports that a transaction was certainly not appended. Has no effect for transactions of other nodes.
    pub fn refuse(&self, txn: &TxnId) {
        if txn.proposer == self.proposer {
            self.resolve(txn.number, ProposalOutcome::Discarded);
        }
    }

    /// Whether a caller at this node still waits for the outcome of a transaction.
    pub fn is_awaited(&self, txn: &TxnId) -> bool {
        txn.proposer == self.proposer && self.waiting.lock().handles.contains_key(&txn.number)
    }

    /// Returns the transactions of `entry` that this node proposed.
    pub(crate) fn own_txns(&self, entry: &Entry) -> OwnTxns {
        let EntryPayload::Normal(batch) = &entry.payload else { return OwnTxns::new() };
        let is_own = |(_, txn): &(usize, &Txn)| txn.proposer == self.proposer;
        batch.txns().iter().enumerate().filter(is_own).map(|(position, txn)| (position, txn.number)).collect()
    }

    /// Reports an applied entry. To be called in the order of the log, once readers can see its effect.
    pub(crate) fn report_applied(&self, leader: LeaderId, own: &OwnTxns, outcomes: &[Outcome]) {
        for (position, number) in own {
            if let Some(outcome) = outcomes.get(*position) {
                self.resolve(*number, ProposalOutcome::Applied(outcome.clone()));
            }
        }

        // Once an entry of a later leader is applied, transactions for earlier leaders can no longer commit.
        let rank = Rank::from(leader);
        let mut waiting = self.waiting.lock();
        if rank > waiting.applied {
            waiting.applied = rank;
            for (_, waiter) in waiting.handles.extract_if(|_, waiter| waiter.rank < rank) {
                let _gone = waiter.sender.send(ProposalOutcome::Discarded);
            }
        }
    }

    /// Reports that this node has skipped entries by installing a snapshot. All waiting callers are told that
    /// their outcome is unknown.
    pub(crate) fn report_skipped(&self, applied: Option<LeaderId>) {
        let mut waiting = self.waiting.lock();
        waiting.applied = waiting.applied.max(applied.map(Rank::from).unwrap_or_default());
        for (_, waiter) in waiting.handles.drain() {
            let _gone = waiter.sender.send(ProposalOutcome::Unknown);
        }
    }

    fn resolve(&self, number: u64, outcome: ProposalOutcome) {
        let handle = self.waiting.lock().handles.remove(&number);
        if let Some(Waiter { sender, .. }) = handle {
            let _gone = sender.send(outcome);
        }
    }
}

/// Identifies a transaction in the whole cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnId {
    proposer: u64,
    number: u64,
}

impl From<&Txn> for TxnId {
    fn from(txn: &Txn) -> Self {
        Self { proposer: txn.proposer, number: txn.number }
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::log;
    use openraft::vote::RaftLeaderId as _;

    use super::*;
    use crate::types::{Batch, LogId};

    fn leader(term: u64) -> LeaderId {
        LeaderId::new(term, 1)
    }

    fn entry(term: u64, txns: Vec<Txn>) -> Entry {
        let payload = EntryPayload::Normal(Batch::from(log::Batch { time_ms: 0, txns }));
        Entry { log_id: LogId::new(leader(term), 7), payload }
    }

    fn apply(pending: &PendingProposals, entry: &Entry, outcomes: &[Outcome]) {
        let own = pending.own_txns(entry);
        pending.report_applied(*entry.log_id.committed_leader_id(), &own, outcomes);
    }

    const DONE: Outcome = Outcome::Applied { revision: 7 };
    const CONFLICT: Outcome = Outcome::Conflict { precondition: 0 };

    #[test]
    fn each_proposer_learns_its_own_outcomes() {
        let (here, there) = (PendingProposals::new(None), PendingProposals::new(None));
        let mut txns = [Txn::default(), Txn::default(), Txn::default()];
        let first = here.register(&mut txns[0], leader(1)).unwrap();
        let second = there.register(&mut txns[1], leader(1)).unwrap();
        let third = here.register(&mut txns[2], leader(1)).unwrap();
        let entry = entry(1, txns.to_vec());
        for pending in [&here, &there] {
            apply(pending, &entry, &[DONE, CONFLICT, CONFLICT]);
        }
        assert_eq!(first.give_up(), ProposalOutcome::Applied(DONE));
        assert_eq!(second.give_up(), ProposalOutcome::Applied(CONFLICT));
        assert_eq!(third.give_up(), ProposalOutcome::Applied(CONFLICT));
    }

    #[tokio::test]
    async fn what_an_earlier_leader_did_not_commit_was_never_made() {
        let pending = PendingProposals::new(None);
        let (mut old, mut new) = (Txn::default(), Txn::default());
        let mut old_handle = pending.register(&mut old, leader(1)).unwrap();
        let new_handle = pending.register(&mut new, leader(2)).unwrap();
        apply(&pending, &entry(2, Vec::new()), &[]);
        assert_eq!(old_handle.outcome().await, ProposalOutcome::Discarded);
        assert!(pending.claim(&new), "the present leader may still append it");
        assert!(pending.register(&mut Txn::default(), leader(1)).is_none(), "too late for the old leader");
        apply(&pending, &entry(2, vec![new]), &[DONE]);
        assert_eq!(new_handle.give_up(), ProposalOutcome::Applied(DONE));
    }

    #[test]
    fn an_entry_that_its_leader_left_behind_and_the_next_committed_was_made() {
        let pending = PendingProposals::new(None);
        let mut txn = Txn::default();
        let handle = pending.register(&mut txn, leader(1)).unwrap();
        // The new leader has the entry of the old one before its own first one.
        apply(&pending, &entry(1, vec![txn]), &[DONE]);
        apply(&pending, &entry(2, Vec::new()), &[]);
        assert_eq!(handle.give_up(), ProposalOutcome::Applied(DONE));
    }

    #[test]
    fn a_snapshot_leaves_the_fate_open() {
        let pending = PendingProposals::new(None);
        let handle = pending.register(&mut Txn::default(), leader(1)).unwrap();
        pending.report_skipped(Some(leader(3)));
        assert_eq!(handle.give_up(), ProposalOutcome::Unknown);
        assert!(pending.register(&mut Txn::default(), leader(2)).is_none());
    }

    #[test]
    fn a_caller_that_stops_waiting_before_the_transaction_was_sent_withdraws_it() {
        let pending = PendingProposals::new(None);
        let (mut queued, mut sent) = (Txn::default(), Txn::default());
        let queued_handle = pending.register(&mut queued, leader(1)).unwrap();
        let sent_handle = pending.register(&mut sent, leader(1)).unwrap();
        assert!(pending.claim(&sent));
        assert_eq!(queued_handle.give_up(), ProposalOutcome::Discarded);
        assert!(!pending.claim(&queued), "it was said not to be made");
        assert_eq!(sent_handle.give_up(), ProposalOutcome::Unknown);
    }

    #[test]
    fn a_dropped_handle_is_forgotten() {
        let pending = PendingProposals::new(None);
        let mut txn = Txn::default();
        let handle = pending.register(&mut txn, leader(1)).unwrap();
        assert!(pending.claim(&txn));
        drop(handle);
        assert!(!pending.claim(&txn));
        pending.refuse(&TxnId::from(&txn));
    }
}
