//! The epoch that a node is in. Each promotion of a site begins a new epoch, and so does a recovery by running
//! nodes. Raft's messages never pass from one epoch to another (I16).
//!
//! The epoch's number is also the high bits of Raft's terms, so it orders votes and log ids.

use conclave_faults::plant;
use conclave_proto::log::LogId;
use conclave_proto::peer::{Epoch, EpochRecord};

/// The number of low bits in a term that count the elections within an epoch.
const ELECTION_BITS: u32 = 40;
/// The highest number of an epoch. Beyond it, terms would be too large for programs that read JSON's numbers
/// as doubles.
pub const NUMBER_MAX: u64 = (1 << (f64::MANTISSA_DIGITS - ELECTION_BITS)) - 1;

/// The number of the epoch that a term belongs to.
pub const fn number_of(term: u64) -> u64 {
    term >> ELECTION_BITS
}

/// Returns the lowest term of the epoch with this number.
pub const fn first_term(number: u64) -> u64 {
    number << ELECTION_BITS
}

/// What a node's disk says about its epoch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct EpochState {
    pub record: EpochRecord,
    /// The epoch number in the term of Raft's vote. While it is above the number in `record`, the node has left
    /// its epoch and has not entered another one.
    pub ballot: u64,
}

impl EpochState {
    pub fn epoch(&self) -> Epoch {
        self.record.epoch.unwrap_or_default()
    }

    /// Returns the highest epoch number that the node has entered or voted in.
    pub fn highest_ballot(&self) -> u64 {
        self.ballot.max(self.epoch().number)
    }

    /// Whether the epoch is known to be final, so that it can no longer be given up. A cluster's first epoch is
    /// always final, because it needs no promotion.
    pub fn is_committed(&self) -> bool {
        self.record.committed || self.epoch().number == 0
    }

    /// Returns the epoch in which the node sends and accepts messages, or `None` if the node has left it.
    pub fn active(&self) -> Option<Epoch> {
        let epoch = self.epoch();
        let has_left = self.ballot > epoch.number || self.record.departure.is_some();
        if has_left { None } else { Some(epoch) }
    }

    /// Whether the node's epoch is committed, and the node has not left it.
    pub fn is_settled(&self) -> bool {
        self.is_committed() && self.active().is_some()
    }

    /// Whether the node has left its epoch for a promotion that may still fail.
    pub fn is_in_promotion(&self) -> bool {
        // A node that joined the cluster in this epoch takes no part in the promotion that began the epoch.
        let is_newcomer = self.active().is_some() && self.record.promotion.is_none();
        !self.is_settled() && !is_newcomer
    }

    /// Whether this node, as a leader, may accept writes. It must first have recorded that its epoch is
    /// committed. Until a node has recorded that, the promotion can be given up, which would lose the writes.
    pub fn takes_writes(&self) -> bool {
        plant!(WriteBeforeEpochRecord => return true);
        self.is_settled()
    }

    /// Whether this node answers a caller that is in the epoch `theirs`.
    pub fn admits(&self, theirs: Option<Epoch>) -> bool {
        plant!(EpochsMixed => return true);
        theirs.is_some() && theirs == self.active()
    }

    /// Whether Raft may see a message with this term.
    pub fn is_own_term(&self, term: u64) -> bool {
        plant!(EpochsMixed => return true);
        self.active().is_some_and(|epoch| epoch.number == number_of(term))
    }

    /// Whether a node whose log ends with `last` may be elected. It needs an entry of this epoch, or it would
    /// count the voters of an earlier epoch.
    pub fn is_eligible(&self, last: Option<LogId>) -> bool {
        self.is_own_term(last.map_or(0, |last| last.term))
    }
}
