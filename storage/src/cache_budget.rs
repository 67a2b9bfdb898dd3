//! Divides one amount of memory among the caches of a node.
//!
//! | part | share |
//! |---|---|
//! | RocksDB's blocks | 4/16 |
//! | RocksDB's memtables, not counting those that are being flushed | 2/16, but between 4 and 32 MiB |
//! | encrypted records | 4/16 |
//! | decoded records, such as tokens | 1/16 |
//! | changes that are kept for watchers | 1/16 |
//! | compiled policies, entities and groups | the rest, and at most 4/16 |

const MIB: usize = 1024 * 1024;
/// Maximum size of one memtable. It is small, because writing to a skip list that exceeds the CPU cache costs
/// several times as much. Also, purged entries occupy space in the memtable and the write-ahead log until the
/// memtable is flushed.
pub const MEMTABLE_BYTES_MAX: usize = 8 * MIB;
/// The estimated size of one entry, summed over all caches of decoded records. Those caches are limited by
/// their number of entries, not by bytes.
const DECODED_BYTES: usize = 1_650;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CacheBudget {
    bytes: usize,
    block_bytes: usize,
}

impl Default for CacheBudget {
    fn default() -> Self {
        Self::from_mib(256)
    }
}

impl CacheBudget {
    pub const MIB_MIN: usize = 16;
    pub const MIB_MAX: usize = 1024 * 1024;
    pub const SMALLEST: Self = Self::from_mib(Self::MIB_MIN);

    /// Creates a budget of `mib` MiB. Returns `None` if that is outside `MIB_MIN..=MIB_MAX`.
    pub fn new(mib: usize) -> Option<Self> {
        (Self::MIB_MIN..=Self::MIB_MAX).contains(&mib).then(|| Self::from_mib(mib))
    }

    const fn from_mib(mib: usize) -> Self {
        Self { bytes: mib * MIB, block_bytes: mib * MIB / 4 }
    }

    /// Sets the size of RocksDB's block cache, and leaves the other shares as they are.
    #[must_use]
    pub fn with_block_mib(self, mib: usize) -> Self {
        Self { block_bytes: mib.saturating_mul(MIB), ..self }
    }

    pub fn block_bytes(self) -> usize {
        self.block_bytes
    }

    /// The capacity of each cache of decoded records.
    pub fn decoded_entries(self) -> usize {
        self.bytes / 16 / DECODED_BYTES
    }

    /// The memory for compiled policies, entities and groups.
    pub fn rights_bytes(self) -> usize {
        // Blocks, records and changes take 10/16 of the budget. The rest is shared with the memtables.
        let shared_bytes = self.bytes / 16 * 6;
        let all_memtables_bytes = 4 * self.memtable_bytes();
        (shared_bytes - all_memtables_bytes).min(self.bytes / 4)
    }

    /// The size of one memtable. Log and state together write to three memtables of this size, and two of
    /// half this size.
    pub(crate) fn memtable_bytes(self) -> usize {
        (self.bytes / 32).clamp(MIB, MEMTABLE_BYTES_MAX)
    }

    pub(crate) fn record_bytes(self) -> usize {
        self.bytes / 4
    }

    pub(crate) fn change_feed_bytes(self) -> usize {
        self.bytes / 16
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_fit_into_the_budget() {
        for mib in [CacheBudget::MIB_MIN, 17, 256, CacheBudget::MIB_MAX] {
            let budget = CacheBudget::new(mib).unwrap();
            let rocksdb = budget.block_bytes() + 4 * budget.memtable_bytes();
            let records = budget.record_bytes() + budget.decoded_entries() * DECODED_BYTES;
            assert!(
                rocksdb + records + budget.rights_bytes() + budget.change_feed_bytes() <= mib * MIB,
                "{mib} MiB"
            );
        }
        assert_eq!(CacheBudget::new(CacheBudget::MIB_MIN - 1), None);
    }
}
