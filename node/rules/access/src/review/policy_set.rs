//! Compiles the rights of many principals. Most of them have the same policies, so each combination is judged once.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Barrier, Context, Error, MountTable, View};

use super::Review;
use super::principal::{Principal, Subjects};
use crate::identity::ResolvedEntity;
use crate::memory::Meter;
use crate::policy::acl::{TimedPolicy, check_size};
use crate::policy::{Acl, Caller, CompiledPolicy, Named, Policy, RuleIndex, Subject, name, store};

/// Maximum number of results that a `Memo` keeps.
const REMEMBERED_MAX: usize = 20_000;

/// The compiled policies that matter to a question.
#[derive(Clone, Default)]
pub struct PolicySet {
    compiled: HashMap<String, Arc<CompiledPolicy>>,
    /// The number of counted rules of each policy. It includes the policies that are not in `compiled`, because
    /// they still count towards a caller's limits.
    sizes: HashMap<String, usize>,
}

impl Review<'_> {
    /// Returns each way in which a person may act: each of their known logins, and the entity with its rights alone.
    pub fn principals_of(
        &self,
        ctx: &Context<'_>,
        subjects: &mut Subjects,
        person: &Arc<ResolvedEntity>,
    ) -> Result<Vec<Principal>, Error> {
        let mut principals = self.logins_among(ctx, subjects, person, &mut Vec::new())?;
        principals.push(Principal::from_entity(Arc::clone(person)));
        Ok(principals)
    }

    /// Returns a caller for each of [`Self::principals_of`].
    pub fn callers_of(&self, ctx: &Context<'_>, person: &Arc<ResolvedEntity>) -> Result<Vec<Caller>, Error> {
        let principals = self.principals_of(ctx, &mut Subjects::default(), person)?;

        let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
        let mut policies = PolicySet::default();
        let mut callers = Vec::new();
        for principal in &principals {
            policies.add_for(ctx, principal)?;
            callers.push(policies.caller(ctx, principal, (self.mounts, &settings))?);
        }
        Ok(callers)
    }
}

impl PolicySet {
    pub(super) fn load(ctx: &Context<'_>, matters: impl Fn(&Policy) -> bool) -> Result<Self, Error> {
        let mut set = Self::default();
        for name in store::names(ctx.view, ctx.barrier, ctx.now_ms)? {
            let Some(named) = store::named(ctx.view, ctx.barrier, &name)? else { continue };
            if name == name::ROOT || matters(&named.policy) {
                set.insert(&named);
            } else {
                set.sizes.insert(name, named.counted_rules());
            }
        }
        Ok(set)
    }

    /// Loads the policies of `principal` on demand, for a search that may end early and so need only a few
    /// policies.
    pub(super) fn add_for(&mut self, ctx: &Context<'_>, principal: &Principal) -> Result<(), Error> {
        self.add(ctx.view, ctx.barrier, principal.policies().into_iter().chain(principal.denying_policies()))
    }

    /// Loads those of the named policies that the set lacks.
    pub(super) fn add<'n>(
        &mut self,
        view: &dyn View,
        barrier: &Barrier,
        names: impl IntoIterator<Item = &'n str>,
    ) -> Result<(), Error> {
        for name in names {
            if !self.compiled.contains_key(name)
                && let Some(named) = store::named(view, barrier, name)?
            {
                self.insert(&named);
            }
        }
        Ok(())
    }

    pub(super) fn insert(&mut self, named: &Named) {
        self.sizes.insert(named.name.to_string(), named.counted_rules());
        self.compiled.insert(named.name.to_string(), Arc::new(CompiledPolicy::new(named, &Meter::default())));
    }

    /// Lets `stand_in` take the place of a policy. Principals with the same stand-ins have the same fingerprint.
    pub(super) fn substitute(&mut self, named: &Named, stand_in: Arc<CompiledPolicy>) {
        self.sizes.insert(named.name.to_string(), named.counted_rules());
        self.compiled.insert(named.name.to_string(), stand_in);
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.sizes.remove(name);
        self.compiled.remove(name);
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.compiled.contains_key(name)
    }

    /// Whether the set has this policy, and it denies anything.
    pub(super) fn denies(&self, name: &str) -> bool {
        self.compiled.get(name).is_some_and(|policy| policy.denials.is_some())
    }

    /// Returns the denials that a principal has from policies that grant it nothing.
    fn further_denials<'a>(&'a self, principal: &'a Principal) -> impl Iterator<Item = Arc<CompiledPolicy>> {
        principal.denying_policies().into_iter().filter_map(|name| self.compiled.get(name)?.denials.clone())
    }

    pub(super) fn has_statements(&self) -> bool {
        self.compiled.values().any(|policy| policy.varying.document.is_some())
    }

    /// Like [`Acl::compile`], for policies by their names. Each policy is parsed once, so a set must be used
    /// on one view only.
    pub fn acl(&mut self, ctx: &Context<'_>, names: &[&str], subject: &Subject) -> Result<Acl, Error> {
        self.add(ctx.view, ctx.barrier, names.iter().copied())?;
        Acl::new(index(self.distinct(names.iter().copied())), &[], subject, ctx.now_ms)
    }

    /// Returns the compiled policies for these names, each once.
    fn distinct<'n>(&self, names: impl IntoIterator<Item = &'n str>) -> Vec<Arc<CompiledPolicy>> {
        let mut held: Vec<_> =
            names.into_iter().filter_map(|name| self.compiled.get(name).cloned()).collect();
        held.sort_by(|one, other| one.name.cmp(&other.name));
        held.dedup_by(|one, other| one.name == other.name);
        held
    }

    /// Compiles the ACL of a principal. One with more policies or rules than a caller may have is refused
    /// everywhere, so it gets no rights.
    pub(super) fn compile(&self, principal: &Principal, now_ms: u64) -> Acl {
        let names = principal.policies();
        if self.are_too_many(&names) {
            return Acl::default();
        }

        let nobody = Subject::default();
        let subject = principal.identity.as_ref().map_or(&nobody, |identity| &identity.subject);
        let timed: Vec<_> = self.timed_policies(principal).collect();
        let mut policies = self.distinct(names);
        policies.extend(self.further_denials(principal));
        let bound = principal.bounding_policies().map(|names| index(self.distinct(names)));
        let acl = Acl::new(index(policies), &timed, subject, now_ms);
        acl.and_then(|acl| acl.bounded_by(bound, subject, now_ms)).unwrap_or_default()
    }

    /// Whether these policies exceed the limits of a caller. Policies that the set has not compiled count too.
    fn are_too_many(&self, names: &BTreeSet<&str>) -> bool {
        let rules: Vec<usize> = names.iter().filter_map(|name| self.sizes.get(*name).copied()).collect();
        check_size(rules.len(), rules.iter().sum()).is_err()
    }

    /// Returns the policies that the principal has for a limited time. A root token has no other policy than
    /// `root`, and a token with a ceiling none of its entity's.
    fn timed_policies<'a>(&'a self, principal: &'a Principal) -> impl Iterator<Item = TimedPolicy> + 'a {
        let mut timed = principal.identity.as_ref().map_or(&[][..], |identity| &identity.timed);
        if !timed.is_empty() && (principal.has_ceiling() || principal.policies().contains(name::ROOT)) {
            timed = &[];
        }
        timed
            .iter()
            .filter_map(|access| Some((Arc::clone(self.compiled.get(&access.policy)?), access.ends_ms)))
    }

    /// Like [`PolicySet::compile`], with the facts about the principal that statements can test.
    pub(super) fn caller(
        &self,
        ctx: &Context<'_>,
        principal: &Principal,
        (mounts, settings): (&MountTable, &Arc<CloudApis>),
    ) -> Result<Caller, Error> {
        let acl = Arc::new(self.compile(principal, ctx.now_ms));
        Ok(Caller::new(acl, principal.profile(ctx, mounts, settings)?, Arc::clone(settings), ctx.now_ms))
    }

    /// Returns a text that is equal for principals to whom rules give the same rights.
    pub(super) fn fingerprint(&self, principal: &Principal) -> String {
        let names = principal.policies();
        if self.are_too_many(&names) {
            return "too many,".to_owned();
        }

        let mut fingerprint = String::new();
        let mut is_templated = false;
        for policy in self.distinct(names) {
            fingerprint.extend([&*policy.name, "\n"]);
            is_templated |= policy.varying.is_templated();
        }

        for policy in self.further_denials(principal) {
            fingerprint.extend([&*policy.name, "*\n"]);
            is_templated |= policy.varying.is_templated();
        }

        for policy in self.distinct(principal.bounding_policies().unwrap_or_default()) {
            fingerprint.extend([&*policy.name, ",\n"]);
            is_templated |= policy.varying.is_templated();
        }

        // Templates and timed access make the rights depend on who the principal is.
        if is_templated || self.timed_policies(principal).next().is_some() {
            fingerprint.push_str(&match (&principal.token, &principal.identity) {
                (Some(_), identity) => {
                    identity.as_ref().map_or("", |identity| &identity.entity.id).to_owned()
                }
                (None, _) => principal.key(),
            });
        }
        fingerprint
    }
}

fn index(policies: Vec<Arc<CompiledPolicy>>) -> Arc<RuleIndex> {
    Arc::new(RuleIndex::new(policies, &Meter::default()))
}

/// Caches results by [`PolicySet::fingerprint`].
pub(super) struct Memo<T>(HashMap<String, T>);

impl<T> Memo<T> {
    pub(super) fn new() -> Self {
        Self(HashMap::new())
    }

    pub(super) fn get_or_compute(&mut self, fingerprint: String, compute: impl FnOnce() -> T) -> &T {
        if self.0.len() >= REMEMBERED_MAX {
            self.0.clear();
        }
        self.0.entry(fingerprint).or_insert_with(compute)
    }
}
