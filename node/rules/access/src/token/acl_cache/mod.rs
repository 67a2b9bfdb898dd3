//! Caches compiled ACLs: the combined rights of a token's own policies and those of its entity.
//!
//! ```text
//! policy       compiled once for each revision of its record
//! combination  the index of the rules of some policies, shared by all callers who have just these
//! caller       a combination, with the rules that depend on the entity or on the time
//! ```
//!
//! While no policy changes, a request checks one revision: that of the policy epoch, a record that is rewritten
//! whenever any policy changes. After a change, each combination checks the revisions of its own policies once,
//! and keeps what has not changed. Whatever has a rule that denies also checks the revision of the mount table, by
//! which denials follow their secrets.
//!
//! Nothing is cached under an epoch if the view has changed while it was read (`View::is_consistent`). The
//! caches are limited in bytes. If policies and indexes together outgrow their share, all indexes are
//! dropped, and built again on demand.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use conclave_faults::{Bug, planted};
use conclave_kernel::{Barrier, Context, Error, Message, MountTable, View};
use conclave_proto::log::Precondition;
use quick_cache::Equivalent;
use sha2::{Digest as _, Sha256};

use super::entry::TokenEntry;
use super::limits::Limits;
use crate::identity::ResolvedEntity;
use crate::memory::{ByteCache, Meter, text_bytes};
use crate::policy::acl::TimedPolicy;
use crate::policy::name::{HELD_BACK, is_counted};
use crate::policy::{
    Acl, CALLER_RULES_MAX, CompiledPolicy, RULES_MAX, RuleIndex, Subject, store as policies,
};

/// How long the refusal of a caller with too many rules is cached. The rules are then counted again, because a
/// timed policy may have expired.
const REFUSED_MS: u64 = 10_000;

/// Recently used ACLs and policies.
pub struct AclCache {
    /// Keyed by the names of the token's own policies, its limits, and the ID of its entity.
    callers: ByteCache<(Vec<String>, Limits, String), Arc<CallerAcl>>,
    /// Keyed by the hash of the policies' names.
    combinations: ByteCache<[u8; 32], Arc<Combination>>,
    policies: ByteCache<String, Arc<LoadedPolicy>>,
    /// The memory of all compiled policies and indexes. Callers and combinations keep these alive.
    shared: Meter,
    shared_bytes_max: usize,
    /// The size of `shared` at which all callers and combinations are dropped.
    clear_at_bytes: AtomicUsize,
}

/// The borrowed form of a key of `AclCache::callers`, so that a lookup allocates nothing.
#[derive(Hash)]
struct CallerKey<'a>(&'a [String], &'a Limits, &'a str);

impl Equivalent<(Vec<String>, Limits, String)> for CallerKey<'_> {
    fn equivalent(&self, (own, limits, entity): &(Vec<String>, Limits, String)) -> bool {
        self.0 == own && self.1 == limits && self.2 == entity
    }
}

/// The revision of the mount table that something was compiled for; `None`: it does not depend on the table.
#[derive(Clone, Copy)]
struct MountsRevision(Option<u64>);

impl MountsRevision {
    fn is_current(self, view: &dyn View, barrier: &Barrier) -> Result<bool, Error> {
        let Some(revision) = self.0 else { return Ok(true) };
        Ok(view.stamp(&MountTable::record_key(barrier))?.map_or(0, |stamp| stamp.revision) == revision)
    }
}

/// The names of a token's policies, including those of its entity.
struct Held<'a> {
    whole: BTreeSet<&'a str>,
    /// The policies of which only the denials count.
    denying: BTreeSet<&'a str>,
}

impl<'a> Held<'a> {
    /// # Errors
    /// [`Error::Invalid`]: the policies include `held back`, by which an import blocks a person.
    fn new(own: &'a [String], limits: &'a Limits, entity: Option<&'a ResolvedEntity>) -> Result<Self, Error> {
        refuse_held_back(own, entity.map_or(&[], |entity| &entity.policies))?;
        refuse_held_back(&limits.denying, &[])?;
        let whole = own.iter().chain(limits.identity_policies(entity)).map(String::as_str).collect();
        Ok(Self { whole, denying: limits.denying_policies(own, entity) })
    }

    /// Returns the policies that bound the rights of a narrow token, or `None` for any other token.
    fn bounding(limits: &'a Limits, entity: Option<&'a ResolvedEntity>) -> Result<Option<Self>, Error> {
        let Some(narrow) = &limits.narrow else { return Ok(None) };
        refuse_held_back(&narrow.maker_policies, &[])?;
        Ok(Some(Self { whole: narrow.bounding_policies(entity), denying: BTreeSet::new() }))
    }

    fn names(&self) -> impl Iterator<Item = &'a str> {
        self.whole.iter().chain(&self.denying).copied()
    }

    /// Returns what counts of the policies, which are given in the order of [`Self::names`].
    fn select(
        &self,
        policies: impl IntoIterator<Item = Option<Arc<CompiledPolicy>>>,
    ) -> Vec<Arc<CompiledPolicy>> {
        let part = |(at, policy): (usize, Option<Arc<CompiledPolicy>>)| {
            if at < self.whole.len() { policy } else { policy?.denials.clone() }
        };
        policies.into_iter().enumerate().filter_map(part).collect()
    }

    /// Hashes the names, each with its length, so that no two sets give the same bytes.
    fn key(&self) -> [u8; 32] {
        let mut hash = Sha256::new_with_prefix(self.whole.len().to_be_bytes());
        for name in self.names() {
            hash.update(name.len().to_be_bytes());
            hash.update(name);
        }
        hash.finalize().into()
    }
}

struct CallerAcl {
    /// The epoch of all policies: see [`policies::epoch_key`].
    epoch: u64,
    mounts: MountsRevision,
    /// The resolved entity that the ACL was compiled for, which is compared by its address. The weak pointer keeps
    /// that address from being reused for another revision of the entity.
    resolved: Option<Weak<ResolvedEntity>>,
    /// Whether the ACL was compiled while a clock jump was pending. If so, it lacks the rules that have expired
    /// by the nodes' clocks. These rules apply again if the clocks are set back.
    during_clock_jump: bool,
    /// The ACL, or the error message and the time until which that is cached.
    acl: Result<Arc<Acl>, (Message, u64)>,
}

impl CallerAcl {
    /// Whether this entry is still valid: the policies and the entity are unchanged, and nothing has expired.
    fn is_valid(&self, epoch: u64, resolved: Option<&Arc<ResolvedEntity>>, now_ms: u64) -> bool {
        let ends_ms = match &self.acl {
            Ok(acl) => acl.expires_ms(),
            Err((_, ends_ms)) => Some(*ends_ms),
        };
        (self.epoch == epoch || planted::is(Bug::PolicyRemembered))
            && self.resolved.as_ref().map(Weak::as_ptr) == resolved.map(Arc::as_ptr)
            && ends_ms.is_none_or(|ends_ms| now_ms < ends_ms)
    }

    fn acl(&self) -> Result<Arc<Acl>, Error> {
        self.acl.clone().map_err(|(why, _)| Error::Invalid(why))
    }
}

struct Combination {
    /// The epoch in which all policies had these revisions.
    epoch: u64,
    mounts: MountsRevision,
    /// One entry for each name, in the order of the names.
    policies: Vec<Arc<LoadedPolicy>>,
    index: Arc<RuleIndex>,
}

/// One revision of a policy's record.
struct LoadedPolicy {
    key: Vec<u8>,
    /// The revision, or 0 if there is no record.
    revision: u64,
    mounts: MountsRevision,
    compiled: Option<Arc<CompiledPolicy>>,
}

impl LoadedPolicy {
    fn is_current(&self, view: &dyn View, barrier: &Barrier) -> Result<bool, Error> {
        let is_same = view.stamp(&self.key)?.map_or(0, |stamp| stamp.revision) == self.revision;
        Ok(is_same && self.mounts.is_current(view, barrier)?)
    }
}

impl AclCache {
    /// Creates a cache that takes about `bytes` of memory at most, unless one caller's rules need more.
    pub fn new(bytes: usize) -> Self {
        let twelfth = bytes / 12;
        Self {
            callers: ByteCache::new(2 * twelfth),
            combinations: ByteCache::new(twelfth / 2),
            // The policies in this cache are a part of `shared`.
            policies: ByteCache::new(6 * twelfth),
            shared: Meter::default(),
            shared_bytes_max: 9 * twelfth,
            clear_at_bytes: AtomicUsize::new(9 * twelfth),
        }
    }

    /// Returns the ACL for a token's `own` policies, its limits and its entity, and the precondition that no policy has
    /// changed since.
    pub fn acl(
        &self,
        view: &dyn View,
        barrier: &Barrier,
        now_ms: u64,
        (own, limits): (&[String], &Limits),
        resolved: Option<&Arc<ResolvedEntity>>,
    ) -> Result<(Arc<Acl>, Precondition), Error> {
        let epoch_key = policies::epoch_key();
        let epoch = view.stamp(&epoch_key)?.map_or(0, |stamp| stamp.revision);
        let precondition = Precondition { key: epoch_key.into(), revision: epoch };

        // Indexes grow with use, so the memory is also checked when nothing is added.
        self.make_room();

        let key = CallerKey(own, limits, resolved.map_or("", |resolved| &resolved.entity.id));
        let jump = view.clock_jump();
        let now_ms = now_ms.saturating_add(jump.ahead_ms);
        if let Some(cached) = self.callers.get(&key)
            && cached.during_clock_jump == jump.is_pending()
            && cached.is_valid(epoch, resolved, now_ms)
            && cached.mounts.is_current(view, barrier)?
        {
            return Ok((cached.acl()?, precondition));
        }

        let entity = resolved.map(Arc::as_ref);
        let (index, mounts) = self.index(view, barrier, epoch, &Held::new(own, limits, entity)?)?;
        let timed = timed_policies(view, barrier, limits, entity, |name| {
            Ok(self.policy(view, barrier, name)?.compiled.clone())
        })?;
        // The bounding policies are among the denying ones, so `mounts` covers them too.
        let bound = match Held::bounding(limits, entity)? {
            Some(held) => Some(self.index(view, barrier, epoch, &held)?.0),
            None => None,
        };
        let acl = match compile(index, bound, &timed, entity, now_ms) {
            Err(Error::Invalid(why)) => Err((why, now_ms.saturating_add(REFUSED_MS))),
            acl => Ok(Arc::new(acl?)),
        };

        let bytes = text_bytes(own.iter().chain(&limits.denying).chain(&limits.denied_names))
            + acl.as_ref().map_or(0, |acl| acl.own_bytes());
        let compiled = Arc::new(CallerAcl {
            epoch,
            mounts,
            resolved: resolved.map(Arc::downgrade),
            during_clock_jump: jump.is_pending(),
            acl,
        });
        // A view that has changed meanwhile may have shown a new epoch together with an old policy, so cache
        // only what a consistent view has shown.
        if view.is_consistent() {
            self.callers.insert(
                (own.to_vec(), limits.clone(), key.2.to_owned()),
                Arc::clone(&compiled),
                bytes,
            );
        }
        Ok((compiled.acl()?, precondition))
    }

    /// Returns the index of the rules of these policies.
    fn index(
        &self,
        view: &dyn View,
        barrier: &Barrier,
        epoch: u64,
        held: &Held<'_>,
    ) -> Result<(Arc<RuleIndex>, MountsRevision), Error> {
        let key = held.key();
        let cached = self.combinations.get(&key);
        if let Some(cached) = &cached
            && cached.epoch == epoch
            && cached.mounts.is_current(view, barrier)?
        {
            return Ok((Arc::clone(&cached.index), cached.mounts));
        }

        // Some policy has changed, but most likely none or few of these.
        let mut policies = Vec::with_capacity(held.whole.len() + held.denying.len());
        let mut is_unchanged = true;
        for (at, name) in held.names().enumerate() {
            match cached.as_ref().map(|cached| &cached.policies[at]) {
                Some(known) if known.is_current(view, barrier)? => policies.push(Arc::clone(known)),
                _ => {
                    is_unchanged = false;
                    policies.push(self.policy(view, barrier, name)?);
                }
            }
        }

        let index = match cached {
            Some(cached) if is_unchanged => Arc::clone(&cached.index),
            _ => {
                let compiled = held.select(policies.iter().map(|policy| policy.compiled.clone()));
                Arc::new(RuleIndex::new(compiled, &self.shared))
            }
        };
        let mounts = MountsRevision(policies.iter().find_map(|policy| policy.mounts.0));

        self.make_room();
        if view.is_consistent() {
            let bytes = size_of_val(&*policies);
            let combination = Combination { epoch, mounts, policies, index: Arc::clone(&index) };
            self.combinations.insert(key, Arc::new(combination), bytes);
        }
        Ok((index, mounts))
    }

    /// Returns the policy with this name, and compiles it only if its record has changed.
    fn policy(&self, view: &dyn View, barrier: &Barrier, name: &str) -> Result<Arc<LoadedPolicy>, Error> {
        if let Some(cached) = self.policies.get(name)
            && cached.is_current(view, barrier)?
        {
            return Ok(cached);
        }

        let (named, revision) = policies::named_with_revision(view, barrier, name)?;
        let mounts = MountsRevision(named.as_ref().and_then(|named| Some(named.mounts.as_ref()?.revision())));
        let compiled = named.map(|named| Arc::new(CompiledPolicy::new(&named, &self.shared)));
        let bytes = text_bytes([name]) + compiled.as_ref().map_or(0, |compiled| compiled.bytes());
        let loaded = Arc::new(LoadedPolicy { key: policies::key(barrier, name), revision, mounts, compiled });
        self.policies.insert(name.to_owned(), Arc::clone(&loaded), bytes);
        Ok(loaded)
    }

    /// Drops all callers and combinations if the policies and indexes take too much memory. They are cheap to
    /// make again, because the policies that are used most stay compiled.
    fn make_room(&self) {
        if self.shared.bytes() <= self.clear_at_bytes.load(Ordering::Relaxed) {
            return;
        }
        self.callers.clear();
        self.combinations.clear();

        // Running requests may still hold more memory than the limit. Raise the threshold above that, or else
        // the caches would be cleared at every request.
        let with_room = self.shared.bytes() + self.shared_bytes_max / 4;
        self.clear_at_bytes.store(with_room.max(self.shared_bytes_max), Ordering::Relaxed);
    }
}

/// Compiles a token's ACL without the cache. Returns `None` if the token's entity is disabled or deleted.
pub fn acl_of(
    view: &dyn View,
    barrier: &Barrier,
    now_ms: u64,
    entry: &TokenEntry,
) -> Result<Option<Arc<Acl>>, Error> {
    let resolved = match entry.entity_id.as_str() {
        "" => None,
        id => match ResolvedEntity::load(view, barrier, id)? {
            Some(resolved) if !resolved.entity.disabled => Some(resolved),
            _ => return Ok(None),
        },
    };
    if entry.is_root() {
        return Ok(Some(Arc::new(Acl::root())));
    }

    let meter = Meter::default();
    let load = |name: &str| -> Result<Option<Arc<CompiledPolicy>>, Error> {
        Ok(policies::named(view, barrier, name)?.map(|named| Arc::new(CompiledPolicy::new(&named, &meter))))
    };
    let index_of = |held: Held<'_>| -> Result<Arc<RuleIndex>, Error> {
        let policies = held.select(held.names().map(load).collect::<Result<Vec<_>, _>>()?);
        Ok(Arc::new(RuleIndex::new(policies, &meter)))
    };
    let index = index_of(Held::new(&entry.policies, &entry.limits, resolved.as_ref())?)?;
    let bound = Held::bounding(&entry.limits, resolved.as_ref())?.map(index_of).transpose()?;
    let timed = timed_policies(view, barrier, &entry.limits, resolved.as_ref(), load)?;

    let now_ms = now_ms.saturating_add(view.clock_jump().ahead_ms);
    Ok(Some(Arc::new(compile(index, bound, &timed, resolved.as_ref(), now_ms)?)))
}

/// Checks that a new token's policies do not have more rules than a caller can have: such a token
/// would be refused at each use.
///
/// # Errors
/// [`Error::Invalid`]: the policies have too many rules, or include `held back`, by which an import blocks a person.
pub fn check_rules(ctx: &Context<'_>, own: &[String], from_entity: &[String]) -> Result<(), Error> {
    refuse_held_back(own, from_entity)?;

    // A few policies cannot exceed the limit together, so they need not be loaded.
    let names: BTreeSet<_> = own.iter().chain(from_entity).filter(|name| is_counted(name)).collect();
    if names.len() * RULES_MAX <= CALLER_RULES_MAX {
        return Ok(());
    }

    let mut rules = 0;
    for name in names {
        rules += policies::named(ctx.view, ctx.barrier, name)?.map_or(0, |named| named.policy.size());
    }
    if rules <= CALLER_RULES_MAX {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "a token's policies can have at most {CALLER_RULES_MAX} rules, and these have {rules}"
    )))
}

fn refuse_held_back(own: &[String], from_entity: &[String]) -> Result<(), Error> {
    if own.iter().chain(from_entity).any(|name| name == HELD_BACK) {
        return Err(Error::invalid(format!(
            "this user, or one of their groups, was imported without a restriction, and so has the policy \
             {HELD_BACK:?}: ask an operator to correct the problems that the import reported, and to import \
             again"
        )));
    }
    Ok(())
}

/// Loads the policies that a token has from its entity for a limited time. A missing policy is skipped.
fn timed_policies(
    view: &dyn View,
    barrier: &Barrier,
    limits: &Limits,
    resolved: Option<&ResolvedEntity>,
    load: impl Fn(&str) -> Result<Option<Arc<CompiledPolicy>>, Error>,
) -> Result<Vec<TimedPolicy>, Error> {
    if limits.has_ceiling() {
        return Ok(Vec::new());
    }

    let mut timed = Vec::new();
    for access in resolved.iter().flat_map(|resolved| &resolved.timed) {
        let access = access.adjust_for_clock_jump(view, barrier)?;
        timed.extend(load(&access.policy)?.map(|policy| (policy, access.ends_ms)));
    }
    Ok(timed)
}

fn compile(
    index: Arc<RuleIndex>,
    bound: Option<Arc<RuleIndex>>,
    timed: &[TimedPolicy],
    resolved: Option<&ResolvedEntity>,
    now_ms: u64,
) -> Result<Acl, Error> {
    let nobody = Subject::default();
    let subject = resolved.map_or(&nobody, |resolved| &resolved.subject);
    Acl::new(index, timed, subject, now_ms)?.bounded_by(bound, subject, now_ms)
}

#[cfg(test)]
mod tests;
