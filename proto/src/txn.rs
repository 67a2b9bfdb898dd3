//! Building transactions, and their outcomes.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::log::{Limit, Precondition, Txn, Write};

/// The outcome of a transaction, which is the same on every replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// All writes are in the state, at this revision (the log index of the entry).
    Applied { revision: u64 },
    /// A precondition did not hold; nothing was written. Plan again from the current state.
    Conflict {
        /// Which of the transaction's preconditions failed first; limits come after them.
        precondition: usize,
    },
}

impl Txn {
    /// Requires that `key` still has this revision (0: it does not exist).
    pub fn require(&mut self, key: impl Into<Bytes>, revision: u64) {
        self.preconditions.push(Precondition { key: key.into(), revision });
    }

    /// Requires that the count at `count_key` is less than `fewer_than` ([`crate::counted`]).
    pub fn limit(&mut self, count_key: impl Into<Bytes>, fewer_than: u64) {
        self.limits.push(Limit { count_key: count_key.into(), fewer_than });
    }

    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.put_until(key, value, 0);
    }

    /// Writes a record that expires at `expires_at_ms` (Unix milliseconds of the cluster's time; 0: never).
    pub fn put_until(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>, expires_at_ms: u64) {
        self.writes.push(Write { key: key.into(), value: Some(value.into()), expires_at_ms });
    }

    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.writes.push(Write { key: key.into(), value: None, expires_at_ms: 0 });
    }

    /// Adds the preconditions, limits and writes of another transaction.
    pub fn append(&mut self, other: Self) {
        let Self { preconditions, writes, limits, proposer: _, number: _ } = other;
        self.preconditions.extend(preconditions);
        self.writes.extend(writes);
        self.limits.extend(limits);
    }

    /// The number of writes that store a value. Deletions are not counted.
    pub fn values(&self) -> usize {
        self.writes.iter().filter(|write| write.value.is_some()).count()
    }

    pub fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// The approximate number of bytes that this transaction adds to a log entry.
    pub fn size_bytes(&self) -> usize {
        use prost::Message as _;
        self.encoded_len()
    }
}
