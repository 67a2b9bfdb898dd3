//! Finds who has rights in one state that they lack in another, by the rules that decide requests.
//!
//! There are too many tokens to compare. A token has the rights of its entity and of its own policies, so
//! entities and policies are compared instead.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, Harm, HarmKind, View};

use super::Review;
use super::dry_run::change_at;
use super::policy_set::{Memo, PolicySet};
use super::principal::{Principal, PrincipalKind};
use super::who::Probe;
use crate::person::display_name;
use crate::policy::iam::{Effect, Statement};
use crate::policy::{Acl, Caller, Difference, Grant, PathSet, Subject, name, store};

/// Maximum number of principals that a report names, and of paths for each.
const PRINCIPALS_MAX: usize = 100;
const PATHS_MAX: usize = 3;

/// The rights in the first state, with which another state is compared.
pub struct Baseline {
    principals: HashMap<String, Principal>,
    texts: BTreeMap<String, String>,
}

/// Who has more rights in one state than in another.
#[derive(Default)]
pub struct Gains {
    pub warnings: Vec<String>,
    /// One for each principal that is allowed what it was denied.
    pub lifted_denials: Vec<Harm>,
}

/// How the rules of a principal change.
#[derive(Clone)]
struct RuleChange {
    /// Descriptions of the rights that are gained.
    gains: Vec<String>,
    lifts_denial: bool,
}

impl Baseline {
    pub fn of(ctx: &Context<'_>, review: Review<'_>) -> Result<Self, Error> {
        let mut principals = HashMap::new();
        let texts = policy_texts(ctx)?;
        let mut add = |principal: Principal| {
            principals.insert(principal.key(), principal);
            Ok(())
        };
        review.each_principal(ctx, PrincipalKind::NAMED, &mut add)?;
        texts.keys().try_for_each(|name| add(policy_holder(name)))?;
        Ok(Self { principals, texts })
    }

    /// Returns one warning for each principal that has more rights in the state of `ctx`. If `with_new`,
    /// principals that the first state lacks are reported too. `first_view` must show the first state.
    pub fn gains(
        &self,
        first_view: &dyn View,
        ctx: &Context<'_>,
        review: Review<'_>,
        with_new: bool,
    ) -> Result<Gains, Error> {
        let texts = policy_texts(ctx)?;
        let names = texts.keys().chain(self.texts.keys()).map(String::as_str);
        let changed: BTreeSet<&str> =
            names.filter(|name| texts.get(*name) != self.texts.get(*name)).collect();
        let is_changed = |name: &str| changed.contains(name);

        let mut old_policies = PolicySet::default();
        let mut policies = PolicySet::default();
        let mut rule_changes = Memo::new();
        let mut warnings = BTreeSet::new();
        let mut lifted_denials = Vec::new();
        let mut uncompared = 0_u64;

        let mut compare = |after: Principal| {
            let known = self.principals.get(&after.key());
            let before = known.filter(|before| !before.is_disabled());
            let held = Vec::from_iter(all_policies(&after));
            let is_same = before.is_some_and(|before| {
                all_policies(before).eq(held.iter().copied()) && subject(before) == subject(&after)
            });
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

            old_policies.add(first_view, ctx.barrier, before.into_iter().flat_map(all_policies))?;
            policies.add(ctx.view, ctx.barrier, all_policies(&after))?;
            let old = before.map(|before| old_policies.compile(before, ctx.now_ms)).unwrap_or_default();
            let new = policies.compile(&after, ctx.now_ms);

            // Most people have the same policies as their colleagues, so each combination is judged once.
            let difference = Difference::new(&old, &new, is_changed);
            let compare_acls = || compare_rules(review, &old, &new, &difference);
            let RuleChange { gains, lifts_denial } = match difference.fingerprint() {
                Some(fingerprint) => {
                    RuleChange::clone(rule_changes.get_or_compute(fingerprint, compare_acls))
                }
                None => compare_acls(),
            };
            let mut gained = describe_gains(gains, &old, &new, after.stands_for_many());

            // An entity that comes back counts even without policies, because its rights may all come from the
            // roles that it logs in with.
            let has_logins =
                after.identity.as_ref().is_some_and(|identity| !identity.entity.aliases.is_empty());
            let is_back = after.kind == PrincipalKind::Entity && before.is_none() && has_logins;
            let is_less_denied = after.used_roles().next().is_some() && lifts_denial;
            if gained.is_none() && is_back {
                gained = Some("the rights of its logins".to_owned());
            } else if gained.is_none() && is_less_denied {
                gained = Some("rights of its logins that were denied before".to_owned());
            }

            if let Some(rights) = gained {
                if lifts_denial || has_statement_beyond(&old, &new, Effect::Deny) {
                    let text = format!("A deny stops applying to {}", describe(&after));
                    lifted_denials.push(Harm::new(HarmKind::LiftedSafeguard, text));
                }
                warnings.insert(format!("Access is gained by {}: {rights}", describe(&after)));
            }
            Ok(())
        };

        let hidden = review.each_principal(ctx, PrincipalKind::NAMED, &mut compare)?;
        texts.keys().try_for_each(|name| compare(policy_holder(name)))?;

        let mut warnings = Vec::from_iter(warnings);
        if uncompared > 0 {
            warnings.push(format!(
                "The rights of {uncompared} more users, roles, groups and entities change too"
            ));
        }
        if hidden.is_some() {
            warnings.push(
                "Users, roles, groups and entities that you may not list may gain access too".to_owned(),
            );
        }
        Ok(Gains { warnings, lifted_denials })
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
        policies.add_for(ctx, principal)?;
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
        // Also judge the entity together with each role that it logs in with. A lifted denial may have named
        // the entity, while only the role grants the right.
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

        if let Some(shown) = summary(rights.clone()) {
            warnings.push(format!("Access is gained by {}: {shown}", describe(&principal)));
        }
        if principal.kind == PrincipalKind::Role
            && let Some(mount) = review.mounts.find(&principal.mount)
        {
            roles.insert((mount.accessor(), principal.name.clone()), (principal, rights));
        }
        Ok(())
    };

    review.each_principal(ctx, PrincipalKind::NAMED, &mut compare)?;
    policy_texts(ctx)?.keys().try_for_each(|name| compare(policy_holder(name)))?;
    if let Some(last) = warnings.get_mut(PRINCIPALS_MAX) {
        "More users, roles, groups and entities gain access by resource policies".clone_into(last);
    }
    Ok(warnings)
}

fn policy_texts(ctx: &Context<'_>) -> Result<BTreeMap<String, String>, Error> {
    store::texts(ctx.view, ctx.barrier, ctx.now_ms)
}

/// Returns a principal that stands for all tokens that have this policy.
pub(super) fn policy_holder(policy: &str) -> Principal {
    Principal::new(PrincipalKind::Token, policy.to_owned(), vec![policy.to_owned()])
}

/// Returns the policies of a principal, including those that it has for a limited time.
fn all_policies(principal: &Principal) -> impl Iterator<Item = &str> {
    let timed = principal.identity.iter().flat_map(|identity| &identity.timed);
    principal.policies().into_iter().chain(timed.map(|access| access.policy.as_str()))
}

fn subject(principal: &Principal) -> Option<&Subject> {
    principal.identity.as_ref().map(|identity| &identity.subject)
}

pub(super) fn describe(principal: &Principal) -> String {
    let Principal { kind, name, mount, identity, .. } = principal;
    match (kind, identity) {
        (PrincipalKind::Token, _) => format!("all who have the policy {name:?}"),
        (PrincipalKind::Entity, Some(identity)) => format!("the entity {:?}", display_name(&identity.entity)),
        _ if mount.is_empty() => format!("the {kind} {name:?}"),
        _ => format!("the {kind} {name:?} at {mount}"),
    }
}

/// Describes what `after` allows and `before` does not. `rights` has the gains by rules. `has_templates_open`
/// means that templates get their values only at a login.
fn describe_gains(
    mut rights: Vec<String>,
    before: &Acl,
    after: &Acl,
    has_templates_open: bool,
) -> Option<String> {
    let has_new_template = after.void().iter().any(|new| {
        !new.capabilities.denies()
            && &*new.policy != name::DEFAULT
            && !before.void().iter().any(|old| old.path == new.path && old.capabilities == new.capabilities)
    });
    if has_templates_open && has_new_template {
        rights.push("paths that depend on who logs in".to_owned());
    }

    if has_statement_beyond(after, before, Effect::Allow) || has_statement_beyond(before, after, Effect::Deny)
    {
        rights.insert(0, "secrets, by statements in IAM's language".to_owned());
    }
    summary(rights)
}

fn summary(mut rights: Vec<String>) -> Option<String> {
    let more = rights.len().saturating_sub(PATHS_MAX);
    rights.truncate(PATHS_MAX);
    if more > 0 {
        rights.push(format!("and {more} more"));
    }
    (!rights.is_empty()).then(|| rights.join("; "))
}

/// Compares the rules of two ACLs at the heads where they may differ.
fn compare_rules(review: Review<'_>, before: &Acl, after: &Acl, difference: &Difference<'_>) -> RuleChange {
    let mut changed: Vec<&Grant> = Vec::new();
    let mut lifts_denial = false;
    for [old, new] in difference.grants() {
        for (ones, others) in [(&old, &new), (&new, &old)] {
            changed.extend(ones.iter().copied().filter(|one| !others.iter().any(|other| other.is_like(one))));
        }
        let is_kept =
            |own: &Grant| new.iter().any(|one| one.capabilities.denies() && one.pattern == own.pattern);
        lifts_denial |= old.iter().any(|own| own.capabilities.denies() && !is_kept(own));
    }
    RuleChange { gains: gained_by_rules(review, before, after, &changed), lifts_denial }
}

/// Describes the rights that the rules of `after` add. `changed` has the grants that are in only one of the two
/// ACLs. A decision can change only where one of them matches.
fn gained_by_rules(review: Review<'_>, before: &Acl, after: &Acl, changed: &[&Grant]) -> Vec<String> {
    // For a new user or role, the rights of the default policy are not worth reporting: every login gets
    // them.
    let is_known = before.has_grants();
    let is_worth_reporting =
        |grant: &Grant| is_known || grant.sources.iter().any(|source| &*source.policy != name::DEFAULT);

    let heads: Vec<String> = changed.iter().map(|grant| grant.pattern.head()).collect();
    let mut allowing = BTreeMap::<String, Vec<_>>::new();
    for grant in after.grants_near(heads.iter().map(String::as_str)) {
        if !grant.capabilities.denies() && is_worth_reporting(grant) {
            allowing.entry(grant.pattern.head()).or_default().push((grant, PathSet::new(&grant.pattern)));
        }
    }

    let mut rights = BTreeMap::new();
    for (changed, head) in changed.iter().zip(&heads) {
        // Two patterns have paths in common only if the head of one begins with the head of the other.
        let shorter = (0..head.len()).filter_map(|length| allowing.get(head.get(..length)?));
        let longer = allowing.range(head.clone()..).take_while(|(other, _)| other.starts_with(head.as_str()));
        let changed_paths = PathSet::new(&changed.pattern);
        for (grant, paths) in shorter.chain(longer.map(|(_, grants)| grants)).flatten() {
            let Some(paths) = paths.intersection(&changed_paths) else { continue };
            let mut change = change_at(before, after, &paths);
            if change.conditions_change {
                change.gains.push("other conditions");
            }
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

/// Whether `one` has a statement with this effect that `other` lacks.
fn has_statement_beyond(one: &Acl, other: &Acl, effect: Effect) -> bool {
    fn statements(acl: &Acl) -> impl Iterator<Item = &Statement> {
        acl.attached().iter().flat_map(|attached| &attached.document.statements)
    }
    statements(one).any(|own| own.effect == effect && !statements(other).any(|theirs| theirs.is_like(own)))
}
