//! Finds who has rights in one state that they lack in another, by the rules that decide requests.
//!
//! There are too many tokens to compare. A token has the rights of its entity and of its own policies, so
//! entities and policies are compared instead.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error};

use super::Review;
use super::dry_run::change_at;
use super::overlap::PathSet;
use super::policy_set::PolicySet;
use super::principal::{Principal, PrincipalKind};
use super::who::Probe;
use crate::person::display_name;
use crate::policy::iam::{Effect, Statement};
use crate::policy::{Acl, Caller, Grant, Subject, name, store};

/// Maximum number of principals that a report names, and of paths for each.
const PRINCIPALS_MAX: usize = 100;
const PATHS_MAX: usize = 3;

/// The rights in the first state, with which another state is compared.
pub struct Baseline {
    principals: HashMap<String, Principal>,
    policies: PolicySet,
    texts: BTreeMap<String, Option<String>>,
}

impl Baseline {
    pub fn of(ctx: &Context<'_>, review: Review<'_>) -> Result<Self, Error> {
        let mut principals = HashMap::new();
        let mut policies = PolicySet::default();
        let texts = policy_texts(ctx)?;
        let mut add = |principal: Principal| {
            policies.add_of(ctx, &principal)?;
            principals.insert(principal.key(), principal);
            Ok(())
        };
        review.each_principal(ctx, &PrincipalKind::NAMED, &mut add)?;
        texts.keys().try_for_each(|name| add(holder_of(name)))?;
        Ok(Self { principals, policies, texts })
    }

    /// Returns one warning for each principal that has more rights in the state of `ctx`. If `with_new`,
    /// principals that the first state lacks are reported too.
    pub fn gains(&self, ctx: &Context<'_>, review: Review<'_>, with_new: bool) -> Result<Vec<String>, Error> {
        let texts = policy_texts(ctx)?;
        let is_changed = |name: &str| texts.get(name) != self.texts.get(name);
        let mut policies = PolicySet::default();
        let mut warnings = BTreeSet::new();
        let mut uncompared = 0_u64;

        let mut compare = |after: Principal| {
            let known = self.principals.get(&after.key());
            let before = known.filter(|before| !before.is_disabled());
            let held = after.policies();
            let is_same =
                before.is_some_and(|before| before.policies() == held && subject(before) == subject(&after));
            if after.is_disabled()
                || (known.is_none() && !with_new)
                || (is_same && !held.iter().any(|name| is_changed(name)))
            {
                return Ok(());
            }
            if warnings.len() == PRINCIPALS_MAX {
                uncompared += 1;
                return Ok(());
            }

            policies.add_of(ctx, &after)?;
            let old = before.map(|before| self.policies.compile(before, ctx.now_ms)).unwrap_or_default();
            let new = policies.compile(&after, ctx.now_ms);
            let gained = gained(review, &old, &new, after.stands_for_many());

            // An entity's rights may all come from the roles that it logs in with.
            let has_logins =
                after.identity.as_ref().is_some_and(|identity| !identity.entity.aliases.is_empty());
            let is_back = after.kind == PrincipalKind::Entity && before.is_none() && has_logins;
            let is_less_denied = after.used_roles().next().is_some() && has_denial_beyond(&old, &new);
            let gained = gained
                .or_else(|| is_back.then(|| "what its logins give".to_owned()))
                .or_else(|| is_less_denied.then(|| "what its logins give, where that was denied".to_owned()));
            warnings
                .extend(gained.map(|rights| format!("Access is gained by {}: {rights}", describe(&after))));
            Ok(())
        };

        let hidden = review.each_principal(ctx, &PrincipalKind::NAMED, &mut compare)?;
        texts.keys().try_for_each(|name| compare(holder_of(name)))?;
        let more = (uncompared > 0)
            .then(|| format!("The rights of {uncompared} more users, roles, groups and entities change too"));
        let hidden = hidden.map(|_| {
            "Users, roles, groups and entities that you may not list may gain access too".to_owned()
        });
        Ok(warnings.into_iter().chain(more).chain(hidden).collect())
    }
}

/// The same requests to a secret, under two resource policies.
pub struct SecretChange<'a> {
    pub path: &'a str,
    pub before: Vec<Probe>,
    pub after: Vec<Probe>,
}

impl SecretChange<'_> {
    fn gained_by(&self, caller: &Caller) -> Option<String> {
        let allowed = |probe: &Probe| caller.decide(&probe.right.access(), &probe.scope).allowed();
        let gained =
            self.before.iter().zip(&self.after).filter(|(before, after)| allowed(after) > allowed(before));
        let mut verbs = Vec::from_iter(gained.map(|(_, after)| after.verb));
        verbs.dedup();
        (!verbs.is_empty()).then(|| format!("{} on {}", verbs.join(", "), self.path))
    }
}

/// Returns one warning for each principal that may do more with one of these secrets.
pub fn gains_at_secrets(
    ctx: &Context<'_>,
    review: Review<'_>,
    changes: &[SecretChange<'_>],
) -> Result<Vec<String>, Error> {
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let mut policies = PolicySet::default();
    let mut warnings = Vec::new();

    let mut gained_by = |principal: &Principal| -> Result<Vec<String>, Error> {
        policies.add_of(ctx, principal)?;
        let caller = policies.caller(ctx, principal, (review.mounts, &settings))?;
        Ok(changes.iter().filter_map(|change| change.gained_by(&caller)).collect())
    };

    // The roles by mount accessor and name, each with the rights that all its logins gain. Roles are visited
    // before entities.
    let mut roles = HashMap::<(&str, String), (Principal, Vec<String>)>::new();
    let mut compare = |principal: Principal| {
        if principal.is_disabled() || warnings.len() > PRINCIPALS_MAX {
            return Ok(());
        }

        let mut rights = gained_by(&principal)?;
        // A denial may name an entity that has the right only from a role.
        for (accessor, name) in principal.used_roles() {
            let Some((role, common)) = roles.get(&(accessor, name.to_owned())) else { continue };
            let login = Principal {
                mount: role.mount.clone(),
                identity: principal.identity.clone(),
                ..Principal::new(role.kind, role.name.clone(), role.own_policies.clone())
            };
            let mut further = gained_by(&login)?;
            further.retain(|right| !common.contains(right) && !rights.contains(right));
            rights.extend(further);
        }

        let shown = summary(rights.clone());
        warnings
            .extend(shown.map(|rights| format!("Access is gained by {}: {rights}", describe(&principal))));
        if principal.kind == PrincipalKind::Role
            && let Some(mount) = review.mounts.find(&principal.mount)
        {
            roles.insert((mount.accessor(), principal.name.clone()), (principal, rights));
        }
        Ok(())
    };

    review.each_principal(ctx, &PrincipalKind::NAMED, &mut compare)?;
    policy_texts(ctx)?.keys().try_for_each(|name| compare(holder_of(name)))?;
    if let Some(last) = warnings.get_mut(PRINCIPALS_MAX) {
        "More users, roles, groups and entities gain access by resource policies".clone_into(last);
    }
    Ok(warnings)
}

fn policy_texts(ctx: &Context<'_>) -> Result<BTreeMap<String, Option<String>>, Error> {
    let names =
        store::names(ctx.view, ctx.barrier, ctx.now_ms)?.into_iter().filter(|name| !name::is_fixed(name));
    names.map(|name| Ok((name.clone(), store::text(ctx.view, ctx.barrier, ctx.now_ms, &name)?))).collect()
}

/// Returns a principal that stands for all tokens that have this policy.
pub(super) fn holder_of(policy: &str) -> Principal {
    Principal::new(PrincipalKind::Token, policy.to_owned(), vec![policy.to_owned()])
}

fn subject(principal: &Principal) -> Option<&Subject> {
    principal.identity.as_ref().map(|identity| &identity.subject)
}

pub(super) fn describe(principal: &Principal) -> String {
    let Principal { kind, name, mount, identity, .. } = principal;
    match (kind, identity) {
        (PrincipalKind::Token, _) => format!("all who have the policy {name:?}"),
        (PrincipalKind::Entity, Some(identity)) => format!("the entity {:?}", display_name(&identity.entity)),
        _ if mount.is_empty() => format!("the {} {name:?}", kind.name()),
        _ => format!("the {} {name:?} at {mount}", kind.name()),
    }
}

/// Describes what `after` allows and `before` does not. `has_templates_open` means that templates get their
/// values only at a login.
fn gained(review: Review<'_>, before: &Acl, after: &Acl, has_templates_open: bool) -> Option<String> {
    let mut rights = gained_by_rules(review, before, after);

    let has_new_template = after.void().iter().any(|new| {
        !new.capabilities.denies()
            && &*new.policy != name::DEFAULT
            && !before.void().iter().any(|old| old.path == new.path && old.capabilities == new.capabilities)
    });
    rights.extend(
        (has_templates_open && has_new_template).then(|| "paths that depend on who logs in".to_owned()),
    );

    if has_statement_beyond(after, before, Effect::Allow) || has_statement_beyond(before, after, Effect::Deny)
    {
        rights.insert(0, "secrets, by statements in IAM's language".to_owned());
    }
    summary(rights)
}

fn summary(mut rights: Vec<String>) -> Option<String> {
    let more = rights.len().saturating_sub(PATHS_MAX);
    rights.truncate(PATHS_MAX);
    rights.extend((more > 0).then(|| format!("and {more} more")));
    (!rights.is_empty()).then(|| rights.join("; "))
}

/// Describes the rights that the rules of `after` add. A decision can change only where a rule matches that
/// just one side has.
fn gained_by_rules(review: Review<'_>, before: &Acl, after: &Acl) -> Vec<String> {
    let is_in = |acl: &Acl, grant: &Grant| {
        acl.grants().iter().any(|own| {
            own.pattern == grant.pattern
                && own.only_paths == grant.only_paths
                && own.capabilities == grant.capabilities
                && own.constraints == grant.constraints
        })
    };

    // For a new user or role, the rights of the default policy are not worth reporting: every login gets
    // them.
    let is_news = |grant: &Grant| {
        !before.grants().is_empty() || grant.sources.iter().any(|source| &*source.policy != name::DEFAULT)
    };
    let allowing = after.grants().iter().filter(|grant| !grant.capabilities.denies() && is_news(grant));
    let allowing: Vec<_> = allowing.map(|grant| (grant, PathSet::of(&grant.pattern))).collect();

    let mut rights = BTreeMap::new();
    for changed in before
        .grants()
        .iter()
        .chain(after.grants())
        .filter(|grant| !(is_in(before, grant) && is_in(after, grant)))
    {
        let changed_paths = PathSet::of(&changed.pattern);
        for (grant, paths) in &allowing {
            let Some(paths) = paths.intersection(&changed_paths) else { continue };
            let mut change = change_at(before, after, &paths);
            change.gains.extend(change.conditions_change.then_some("other conditions"));
            if !change.gains.is_empty() {
                let is_shown = review.may_show(grant) && review.may_show(changed);
                let path = if is_shown { paths.text() } else { "a path that you may not see".to_owned() };
                // Folders of secrets' values come first, because they tell the reader the most.
                let rank = (!path.contains("/data/"), !path.ends_with('*'), path.clone());
                rights.insert(rank, format!("{} on {path}", change.gains.join(", ")));
            }
        }
    }
    rights.into_values().collect()
}

/// Whether `one` denies a pattern that `other` does not.
fn has_denial_beyond(one: &Acl, other: &Acl) -> bool {
    fn denials(acl: &Acl) -> impl Iterator<Item = &Grant> {
        acl.grants().iter().filter(|grant| grant.capabilities.denies())
    }
    denials(one).any(|own| !denials(other).any(|theirs| theirs.pattern == own.pattern))
}

/// Whether `one` has a statement with this effect that `other` lacks.
fn has_statement_beyond(one: &Acl, other: &Acl, effect: Effect) -> bool {
    fn statements(acl: &Acl) -> impl Iterator<Item = &Statement> {
        acl.attached().iter().flat_map(|attached| &attached.document.statements)
    }
    statements(one).any(|own| own.effect == effect && !statements(other).any(|theirs| theirs.is_like(own)))
}
