//! The outcomes of the last transactions that this node has applied, also those of other nodes.
//!
//! A proposer that gets a snapshot instead of the log cannot see the outcomes of its own transactions, and asks
//! another node, which looks them up here.

use std::collections::VecDeque;

use conclave_proto::txn::Outcome;
use serde::{Deserialize, Serialize};

use crate::pending_proposals::{ProposalOutcome, TxnId};

/// Maximum number of outcomes that are kept. They cover some seconds of a busy cluster, and take 640 KiB.
const KEPT_MAX: usize = 16_384;

/// What a proposer knows of its transaction.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Proposal {
    pub id: TxnId,
    /// The index of an entry that was applied before the transaction was proposed.
    pub after_index: u64,
    /// The only term in which the transaction may be appended.
    pub term: Option<u64>,
}

pub struct AppliedTxn {
    pub index: u64,
    pub id: TxnId,
    pub outcome: Outcome,
}

pub struct RecentOutcomes {
    kept: VecDeque<AppliedTxn>,
    /// The outcomes of all transactions after this index are kept.
    complete_after: u64,
    /// The term of the last entry that was added.
    term: u64,
}

impl RecentOutcomes {
    /// Creates an empty list that begins after the entry at `index`.
    pub fn new(index: u64) -> Self {
        Self { kept: VecDeque::new(), complete_after: index, term: 0 }
    }

    /// Adds all transactions of newly applied entries. `term` is the term of the last of these entries.
    pub fn add(&mut self, applied: Vec<AppliedTxn>, term: u64) {
        for txn in applied {
            if self.kept.len() == KEPT_MAX
                && let Some(oldest) = self.kept.pop_front()
            {
                self.complete_after = oldest.index;
            }
            self.kept.push_back(txn);
        }
        self.term = term;
    }

    pub fn find(&self, proposal: &Proposal) -> ProposalOutcome {
        if let Some(txn) = self.kept.iter().rfind(|txn| txn.id == proposal.id) {
            return ProposalOutcome::Applied(txn.outcome.clone());
        }

        // The transaction was discarded only if its term is over, and no outcome since its proposal has been
        // forgotten.
        let is_too_late = proposal.term.is_some_and(|term| term < self.term);
        if is_too_late && self.complete_after <= proposal.after_index {
            return ProposalOutcome::Discarded;
        }
        ProposalOutcome::Unknown
    }
}

#[cfg(test)]
mod tests {
    use conclave_proto::log::Txn;

    use super::*;

    fn applied(index: u64) -> AppliedTxn {
        let id = TxnId::from(&Txn { number: index, ..Txn::default() });
        AppliedTxn { index, id, outcome: Outcome::Applied { revision: index } }
    }

    #[test]
    fn a_missing_transaction_is_discarded_only_after_its_term_and_if_nothing_was_forgotten() {
        let made = Proposal { id: applied(11).id, after_index: 10, term: Some(1) };
        let lost = Proposal { id: applied(0).id, ..made };
        let mut recent = RecentOutcomes::new(10);
        recent.add(vec![applied(11)], 1);
        assert_eq!(recent.find(&lost), ProposalOutcome::Unknown);

        recent.add(Vec::new(), 2);
        assert_eq!(recent.find(&made), ProposalOutcome::Applied(applied(11).outcome));
        assert_eq!(recent.find(&lost), ProposalOutcome::Discarded);
        assert_eq!(recent.find(&Proposal { after_index: 9, ..lost }), ProposalOutcome::Unknown);
        assert_eq!(recent.find(&Proposal { term: None, ..lost }), ProposalOutcome::Unknown);

        recent.add((12..).take(KEPT_MAX).map(applied).collect(), 2);
        assert_eq!(recent.find(&made), ProposalOutcome::Unknown);
    }
}
