//! Compiles all policies of one caller into an ACL. `lookup.rs` finds the one rule in it that decides about a path.
//!
//! A pattern's *head* is its literal text before the first wildcard. A *grant* is what all rules with the same
//! pattern give or deny together. Grants are looked up by their *key*, which is a checksum of the head. The
//! heads that a path begins with are visited from the longest to the shortest.
//!
//! An ACL has two parts. Most rules are in a `RuleIndex`, which all callers with the same policies share. The
//! rules that depend on the caller or on the time are the ACL's own.

mod lookup;
#[cfg(test)]
mod lookup_tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use conclave_kernel::{Error, MountTable};

use super::capability::Capabilities;
use super::compiled::CompiledPolicy;
pub use super::grant::{Grant, Source};
use super::grant::{Position, UnitedGrant, head_key, unite};
use super::iam::Attached;
use super::name::ROOT;
use super::parse::Policy;
use super::rule_index::RuleIndex;
use super::template::Subject;
use crate::memory::Meter;

/// Maximum number of policies of one caller.
pub const POLICIES_MAX: usize = 1_000;
/// Maximum number of rules of one caller, over all policies: see [`Named::counted_rules`].
pub const CALLER_RULES_MAX: usize = 50_000;

/// A parsed policy with its name and expiry: the input of compilation.
#[derive(Clone)]
pub struct Named {
    pub name: Arc<str>,
    pub policy: Arc<Policy>,
    /// When the whole policy expires, in Unix milliseconds of the cluster's time.
    pub expires_ms: Option<u64>,
    /// The mounts, by which the policy's denials follow their secrets; `None`: they hold only as they are written.
    pub mounts: Option<Arc<MountTable>>,
}

impl Named {
    pub fn new(name: &str, policy: impl Into<Arc<Policy>>) -> Self {
        Self { name: name.into(), policy: policy.into(), expires_ms: None, mounts: None }
    }
}

/// A policy that a caller has until a time, in Unix milliseconds of the cluster's time.
pub(crate) type TimedPolicy = (Arc<CompiledPolicy>, u64);

/// The rights of a caller.
#[derive(Debug, Default)]
pub struct Acl {
    is_root: bool,
    /// Most callers have neither such rule, and their lookups end with the most specific one.
    has_denying_rule: bool,
    has_unlimited_rule: bool,
    pub(crate) index: Arc<RuleIndex>,
    /// The grants for each key at which a rule depends on the caller or on the time. They include the index's
    /// grants for that key.
    pub(super) own: BTreeMap<u32, Vec<UnitedGrant>>,
    /// The lengths of the heads of all patterns with wildcards, in ascending order.
    head_lengths: Vec<usize>,
    /// The rules that have no effect because a template has no value, for explanations.
    void: Vec<Source>,
    /// The policies in IAM's language.
    attached: Vec<Attached>,
    /// For a narrow token: the rights of its maker. Whatever these do not allow, the ACL does not allow either.
    pub(super) bound: Option<Box<Acl>>,
    expires_ms: Option<u64>,
}

impl Acl {
    /// Returns the ACL of root, which allows everything.
    pub fn root() -> Self {
        Self { is_root: true, ..Self::default() }
    }

    /// Compiles the policies of a caller, as of `now_ms`. Use it until [`Self::expires_ms`], and
    /// while the policies and the subject are those that it was made from.
    ///
    /// # Errors
    /// [`Error::Invalid`]: `root` is combined with others, or there are more policies or rules than
    /// one caller may have.
    pub fn compile(policies: &[Named], subject: &Subject, now_ms: u64) -> Result<Self, Error> {
        let meter = Meter::default();
        let compiled = policies.iter().map(|named| Arc::new(CompiledPolicy::new(named, &meter))).collect();
        Self::new(Arc::new(RuleIndex::new(compiled, &meter)), &[], subject, now_ms)
    }

    /// Like [`Acl::compile`], from policies that are compiled already.
    pub(crate) fn new(
        index: Arc<RuleIndex>,
        timed: &[TimedPolicy],
        subject: &Subject,
        now_ms: u64,
    ) -> Result<Self, Error> {
        let until = |policy: &CompiledPolicy, ends_ms: u64| policy.expires_ms.unwrap_or(ends_ms).min(ends_ms);
        let mut held: Vec<_> = index.policies.iter().map(|policy| (policy, policy.expires_ms)).collect();
        held.extend(timed.iter().map(|(policy, ends_ms)| (policy, Some(until(policy, *ends_ms)))));

        if held.iter().any(|(policy, _)| *policy.name == *ROOT) {
            return if held.len() == 1 {
                Ok(Self::root())
            } else {
                Err(Error::invalid("the root policy cannot be combined with other policies"))
            };
        }

        let in_force = held.iter().filter(|(_, expires_ms)| expires_ms.is_none_or(|at_ms| now_ms < at_ms));
        check_size(held.len(), in_force.map(|(policy, _)| policy.counted_rules).sum())?;

        let mut compiler = Compiler { acl: Self::default(), grants: Vec::new(), subject, now_ms };
        for (number, (policy, expires_ms)) in held.into_iter().enumerate() {
            compiler.add(number, policy, expires_ms);
        }
        Ok(compiler.finish(index))
    }

    /// Limits the ACL to what the policies in `bound` allow the same subject. Does nothing without a bound.
    pub(crate) fn bounded_by(
        self,
        bound: Option<Arc<RuleIndex>>,
        subject: &Subject,
        now_ms: u64,
    ) -> Result<Self, Error> {
        let Some(index) = bound else { return Ok(self) };
        let bound = Self::new(index, &[], subject, now_ms)?;
        let expires_ms = self.expires_ms.into_iter().chain(bound.expires_ms).min();
        Ok(Self { bound: Some(Box::new(bound)), expires_ms, ..self })
    }

    /// Estimates the memory of the ACL, without what it shares with others.
    pub(crate) fn own_bytes(&self) -> usize {
        size_of::<Self>()
            + size_of_val(&*self.head_lengths)
            + size_of_val(&*self.attached)
            + self.own.values().flatten().map(UnitedGrant::bytes).sum::<usize>()
            + self.void.iter().map(Source::bytes).sum::<usize>()
            + self.bound.as_deref().map_or(0, Self::own_bytes)
    }

    pub fn is_root(&self) -> bool {
        self.is_root
    }

    /// Returns when the first rule expires, in Unix milliseconds of the cluster's time. The ACL must then be
    /// compiled again.
    pub fn expires_ms(&self) -> Option<u64> {
        self.expires_ms
    }

    /// Returns all grants, in the order of the policies and their rules. A pattern has several grants only if
    /// they differ in `only_paths`. The grants stay in memory with the ACL, so prefer [`Acl::grants_near`] or
    /// [`Acl::each_grant`] for a request's caller.
    pub fn grants(&self) -> impl Iterator<Item = &Grant> {
        let mut all: Vec<_> = self.keys().flat_map(|key| self.grants_at(key)).collect();
        all.sort_unstable_by_key(|united| united.position);
        all.into_iter().map(|united| &united.grant)
    }

    pub fn has_grants(&self) -> bool {
        self.keys().next().is_some()
    }

    /// Calls `visit` with each grant, and keeps none in memory. Grants for the same pattern come in the order
    /// of their policies.
    pub fn each_grant(&self, mut visit: impl FnMut(&Grant)) {
        for key in self.keys() {
            let shared;
            let united = if let Some(own) = self.own.get(&key) {
                own
            } else {
                shared = unite(self.index.separate_grants(key));
                &shared
            };
            let mut ordered: Vec<_> = united.iter().collect();
            ordered.sort_unstable_by_key(|united| united.position);
            for united in ordered {
                visit(&united.grant);
            }
        }
    }

    /// Returns the grants that may match a path which begins with one of `prefixes`, and perhaps a few others.
    pub fn grants_near<'p>(
        &self,
        prefixes: impl IntoIterator<Item = &'p str>,
    ) -> impl Iterator<Item = &Grant> {
        // Sort the prefixes, and drop each that begins with another one, since it adds nothing. A head must
        // then be compared only with its two neighbours in the list: no other prefix can begin with the head,
        // or be the beginning of it.
        let mut prefixes: Vec<&str> = prefixes.into_iter().collect();
        prefixes.sort_unstable();
        prefixes.dedup_by(|longer, shorter| longer.starts_with(*shorter));
        let is_near = move |head: &str| {
            let (before, after) = prefixes.split_at(prefixes.partition_point(|prefix| *prefix < head));
            before.last().is_some_and(|prefix| head.starts_with(*prefix))
                || after.first().is_some_and(|prefix| prefix.starts_with(head))
        };

        self.grants_where(move |head, _| is_near(head))
    }

    /// Returns the grants that deny.
    pub fn denials(&self) -> impl Iterator<Item = &Grant> {
        let near = self.grants_where(|_, capabilities| capabilities.denies());
        near.filter(|grant| grant.capabilities.denies())
    }

    /// Finds the rules whose head and capabilities `is_wanted` accepts, and returns all grants with the same
    /// keys as these rules. No grants are built for other keys, which saves time and memory.
    fn grants_where(&self, is_wanted: impl Fn(&str, Capabilities) -> bool) -> impl Iterator<Item = &Grant> {
        let own = self.own.values().flatten();
        let own = own.map(|united| (head_key(&united.head), &*united.head, united.grant.capabilities));
        let fixed = self.index.lasting_policies().flat_map(|policy| &policy.fixed);
        let fixed = fixed.map(|grant| (grant.key, grant.head(), grant.capabilities));

        let mut seen = BTreeSet::new();
        fixed
            .chain(own)
            .filter(move |&(key, head, capabilities)| is_wanted(head, capabilities) && seen.insert(key))
            .flat_map(move |(key, ..)| self.grants_at(key))
            .map(|united| &united.grant)
    }

    /// Returns each key that has grants, once.
    fn keys(&self) -> impl Iterator<Item = u32> {
        self.own.keys().copied().chain(self.index.keys().filter(move |key| !self.own.contains_key(key)))
    }

    /// Returns the grants with this key, by descending priority.
    pub(super) fn grants_at(&self, key: u32) -> &[UnitedGrant] {
        match self.own.get(&key) {
            Some(own) => own,
            None => self.index.united_grants(key),
        }
    }

    /// Rules that grant nothing to this caller, because a template in them has no value that could be used.
    pub fn void(&self) -> &[Source] {
        &self.void
    }

    pub fn attached(&self) -> &[Attached] {
        &self.attached
    }

    pub fn has_statements(&self) -> bool {
        !self.attached.is_empty()
    }

    pub fn has_denying_rule(&self) -> bool {
        self.has_denying_rule
    }

    /// Whether the caller has a rule that grants everything, which neither projects nor the policy `default` narrow.
    pub fn is_unlimited(&self) -> bool {
        self.is_root || self.has_unlimited_rule
    }
}

/// Fails if the number of a caller's policies, or of their counted rules, is above its limit.
pub(crate) fn check_size(policies: usize, counted_rules: usize) -> Result<(), Error> {
    if policies > POLICIES_MAX {
        return Err(Error::invalid(format!("a caller has at most {POLICIES_MAX} policies")));
    }
    if counted_rules > CALLER_RULES_MAX {
        return Err(Error::invalid(format!("a caller has at most {CALLER_RULES_MAX} rules")));
    }
    Ok(())
}

/// Compiles the rules that depend on the caller or on the time.
struct Compiler<'a> {
    acl: Acl,
    grants: Vec<(Position, Grant)>,
    subject: &'a Subject,
    now_ms: u64,
}

impl Compiler<'_> {
    /// Adds the caller's policy with this number, which the caller has until `expires_ms`.
    fn add(&mut self, number: usize, policy: &CompiledPolicy, expires_ms: Option<u64>) {
        if !self.is_in_force(expires_ms) {
            return;
        }

        self.acl.has_denying_rule |= policy.has_denying_rule;
        self.acl.has_unlimited_rule |= policy.is_unlimited;

        // The shared index leaves out policies that expire, so all their grants are added to the caller's own.
        if expires_ms.is_some() {
            let fixed = (0..policy.fixed.len()).map(|at| (Position::new(number, at), policy.grant(at)));
            self.grants.extend(fixed);
        }

        let Policy { rules, only_paths, document } = &policy.varying;
        if let Some(document) = document {
            self.acl
                .attached
                .push(Attached { name: Arc::clone(&policy.name), document: Arc::clone(document) });
        }

        let mut grants = Vec::new();
        for rule in rules {
            if !self.is_in_force(rule.expires_ms) {
                continue;
            }
            match Grant::from_rule(
                &policy.name,
                only_paths.as_ref(),
                rule,
                self.subject,
                policy.mounts.as_deref(),
            ) {
                Ok(given) => grants.extend(given),
                Err(void) => self.acl.void.push(void),
            }
        }
        let numbered = grants.into_iter().zip(policy.fixed.len()..);
        self.grants.extend(numbered.map(|(grant, at)| (Position::new(number, at), grant)));
    }

    /// Whether a policy or rule with this expiry is still in force. If so, the ACL's own expiry is lowered to
    /// it.
    fn is_in_force(&mut self, expires_ms: Option<u64>) -> bool {
        let Some(expires_ms) = expires_ms else { return true };
        if expires_ms <= self.now_ms {
            return false;
        }
        self.acl.expires_ms = Some(self.acl.expires_ms.map_or(expires_ms, |first| first.min(expires_ms)));
        true
    }

    /// Unites the caller's own grants with those that the index has for the same heads.
    fn finish(self, index: Arc<RuleIndex>) -> Acl {
        let mut head_lengths = index.head_lengths.clone();
        let mut by_key = BTreeMap::new();
        for (position, grant) in self.grants {
            let head = grant.pattern.head();
            if !grant.pattern.is_exact() {
                head_lengths.push(head.len());
            }
            by_key
                .entry(head_key(&head))
                .or_insert_with_key(|key| index.separate_grants(*key))
                .push((position, grant));
        }

        head_lengths.sort_unstable();
        head_lengths.dedup();
        let own = by_key.into_iter().map(|(key, grants)| (key, unite(grants))).collect();
        Acl { index, own, head_lengths, ..self.acl }
    }
}

#[cfg(test)]
mod tests;
