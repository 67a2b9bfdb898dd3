//! Finds the fixed grants of several policies by the heads of their patterns. Callers with the same policies
//! share one index.
//!
//! The index holds twelve bytes for each grant, and refers to the policies for the rest. The grants for a head
//! are united when a request first needs them. So a new index is quickly built when one of many policies
//! changes, and a request pays only for the rules that concern its path.

use std::sync::{Arc, OnceLock};

use super::compiled::CompiledPolicy;
use super::grant::{Grant, Position, UnitedGrant, unite};
use crate::memory::{Charge, Meter};

/// The slots that cache united grants are allocated in pages. This is the number of slots in a page.
const PAGE_POSITIONS: usize = 16;

type Page = [OnceLock<Vec<UnitedGrant>>; PAGE_POSITIONS];

#[derive(Debug, Default)]
pub(crate) struct RuleIndex {
    pub(super) policies: Vec<Arc<CompiledPolicy>>,
    /// The key and the position of each fixed grant, sorted by key. Policies that expire are left out, so that
    /// the index does not depend on the time.
    positions: Vec<(u32, Position)>,
    /// The lengths of the heads of the patterns with wildcards, in ascending order.
    pub(super) head_lengths: Vec<usize>,
    /// The united grants of each key that was looked up, at the key's first place in `positions`.
    pages: Vec<OnceLock<Box<Page>>>,
    charge: Charge,
}

impl RuleIndex {
    /// Builds the index, and charges its present and future memory to `meter`.
    pub fn new(policies: Vec<Arc<CompiledPolicy>>, meter: &Meter) -> Self {
        let mut positions = Vec::with_capacity(policies.iter().map(|policy| policy.fixed.len()).sum());
        let mut head_lengths: Vec<usize> = Vec::new();
        for (number, policy) in policies.iter().enumerate().filter(|(_, policy)| policy.expires_ms.is_none())
        {
            let grants = policy.fixed.iter().enumerate();
            positions.extend(grants.map(|(at, grant)| (grant.key, Position::new(number, at))));
            head_lengths.extend(&policy.head_lengths);
        }

        positions.sort_unstable_by_key(|(key, _)| *key);
        head_lengths.sort_unstable();
        head_lengths.dedup();
        head_lengths.shrink_to_fit();

        let pages: Vec<_> = positions.chunks(PAGE_POSITIONS).map(|_| OnceLock::new()).collect();
        let bytes = size_of_val(&*policies) + size_of_val(&*positions) + size_of_val(&*pages);
        Self { policies, positions, head_lengths, pages, charge: meter.charge(bytes) }
    }

    /// Returns the policies whose fixed grants the index has.
    pub(super) fn lasting_policies(&self) -> impl Iterator<Item = &CompiledPolicy> {
        self.policies.iter().map(Arc::as_ref).filter(|policy| policy.expires_ms.is_none())
    }

    /// Returns each key that has grants, once.
    pub(super) fn keys(&self) -> impl Iterator<Item = u32> {
        self.positions.chunk_by(|one, other| one.0 == other.0).map(|run| run[0].0)
    }

    /// Returns the united grants with this key, by descending priority.
    pub(super) fn united_grants(&self, key: u32) -> &[UnitedGrant] {
        let first = self.positions.partition_point(|(other, _)| *other < key);
        if self.positions.get(first).is_none_or(|(other, _)| *other != key) {
            return &[];
        }

        let page = self.pages[first / PAGE_POSITIONS].get_or_init(|| {
            self.charge.add(size_of::<Page>());
            Box::default()
        });
        page[first % PAGE_POSITIONS].get_or_init(|| {
            let united = unite(self.separate_grants(key));
            self.charge.add(united.iter().map(UnitedGrant::bytes).sum());
            united
        })
    }

    /// Returns the grants with this key as their rules give them, in arbitrary order.
    pub(super) fn separate_grants(&self, key: u32) -> Vec<(Position, Grant)> {
        let first = self.positions.partition_point(|(other, _)| *other < key);
        let run = self.positions[first..].iter().take_while(|(other, _)| *other == key);
        let grant = |at: Position| self.policies[usize::from(at.policy)].grant(at.grant as usize);
        run.map(|&(_, position)| (position, grant(position))).collect()
    }
}
