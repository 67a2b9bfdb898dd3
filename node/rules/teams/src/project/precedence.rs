//! A project's rules are specific, so they override a person's broader rules, such as a `deny` or an
//! administrator's rights. Only an administrator may cause that.

use std::collections::BTreeSet;
use std::sync::Arc;

use conclave_access::identity::ResolvedEntity;
use conclave_access::policy::{Acl, Named, Policy, Subject, store};
use conclave_access::review::preview::Preview;
use conclave_access::review::principal::{Principal, PrincipalKind, Subjects};
use conclave_access::review::{PolicySet, Review, lock_out, overlap};
use conclave_kernel::{Context, Error, MountTable};
use conclave_logins::METHODS;
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use conclave_system::undo::on_view;

use super::policies;
use super::record::{Project, Shared};
use crate::actor::Actor;

pub(super) fn compile(ctx: &Context<'_>, policies: &[&str], subject: &Subject) -> Result<Acl, Error> {
    let mut named = Vec::new();
    for name in policies {
        named.extend(store::named(ctx.view, ctx.barrier, name)?);
    }
    Acl::compile(&named, subject, ctx.now_ms)
}

/// Checks new roles on one view. Caches the policies and login roles that the checks of several people share.
#[derive(Default)]
pub(super) struct RoleCheck {
    policies: PolicySet,
    subjects: Subjects,
}

impl RoleCheck {
    /// Checks whether the caller may give `who` a role, considering each of their known logins. `raised` has the
    /// policies of the roles that are higher than before. If a role overrides other rules, only an administrator
    /// passes, and gets a warning.
    pub(super) fn run(
        &mut self,
        ctx: &Context<'_>,
        actor: &Actor<'_>,
        who: ResolvedEntity,
        raised: &[&str],
    ) -> Result<Option<String>, Error> {
        let who = Arc::new(who);
        let role = self.policies.acl(ctx, raised, &Subject::default())?;
        let review = Review { acl: actor.acl(), mounts: actor.mounts, methods: METHODS };

        for principal in review.principals_of(ctx, &mut self.subjects, &who)? {
            let mut policies = Vec::from_iter(principal.policies());
            policies.retain(|name| !name.starts_with("project."));
            let own = self.policies.acl(ctx, &policies, &who.subject)?;
            if lock_out::administers(&own, policies.into_iter()) {
                actor.require_administrator("give a role to an administrator, who needs none")?;
                let warning = "An administrator needs no role. With one, they can do no more in this project than the role allows";
                return Ok(Some(warning.to_owned()));
            }
            if let Some(paths) = overlap::lifted_denial(&own, &role) {
                actor.require_administrator(&format!("give this role to somebody who is denied {paths}"))?;
                return Ok(Some(format!(
                    "A policy denies them {paths}. The role is more specific, and lifts that"
                )));
            }
        }
        Ok(None)
    }
}

/// Checks that temporary access to an environment would not override a `deny` in the caller's policies.
pub fn check_access(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    environment: &str,
) -> Result<(), Error> {
    let reader = compile(ctx, &[&project.reader_policy(environment)], &Subject::default())?;
    let Some(paths) = overlap::lifted_denial(actor.acl(), &reader) else { return Ok(()) };
    Err(Error::refused(format!(
        "permission denied: a policy denies you {paths}, and no request can lift that. Ask an administrator"
    )))
}

/// Repeats [`check_access`] for each known login of the requester when their request is approved, because an
/// administrator may have denied them the environment since they asked.
pub fn check_approved_access(
    ctx: &Context<'_>,
    approver: &Actor<'_>,
    project: &Project,
    environment: &str,
    requester: &Arc<ResolvedEntity>,
) -> Result<(), Error> {
    let reader = compile(ctx, &[&project.reader_policy(environment)], &Subject::default())?;
    let review = Review { acl: approver.acl(), mounts: approver.mounts, methods: METHODS };

    for principal in review.principals_of(ctx, &mut Subjects::default(), requester)? {
        let policies = Vec::from_iter(principal.policies());
        let own = compile(ctx, &policies, &requester.subject)?;
        if let Some(paths) = overlap::lifted_denial(&own, &reader) {
            return Err(Error::refused(format!(
                "permission denied: a policy denies the requester {paths}, and no request can lift that. Refuse the \
                 request, or ask an administrator to change the policy"
            )));
        }
    }
    Ok(())
}

/// Whether any policy denies the share of the key `old`, but not that of the key `new`.
pub(super) fn denies_only_old_key(ctx: &Context<'_>, old: &Shared, new: &Shared) -> Result<bool, Error> {
    let old = old.pattern();
    let new = new.pattern();
    let found = find_policies(ctx, |own| own.key_denial(&old).is_some() && own.key_denial(&new).is_none())?;
    Ok(!found.is_empty())
}

/// Returns the names of the policies that pass `test`, each compiled alone. Generated policies are left out.
fn find_policies(ctx: &Context<'_>, test: impl Fn(&Acl) -> bool) -> Result<BTreeSet<String>, Error> {
    let mut found = BTreeSet::new();
    for name in store::names(ctx.view, ctx.barrier, ctx.now_ms)? {
        if !name.starts_with("project.") && test(&compile(ctx, &[&name], &Subject::default())?) {
            found.insert(name);
        }
    }
    Ok(found)
}

/// A generated policy that gets new rules.
struct Widened {
    name: String,
    /// The policy's existing rules, or none. A denial that these rules already override is not reported again.
    accepted: Acl,
    added: Acl,
}

impl Widened {
    fn lifted_denial(&self, own: &Acl) -> Option<String> {
        overlap::further_lifted_denial(own, &self.accepted, &self.added)
    }
}

/// Checks whether the rules that `txn` adds to a project's policies override a `deny` of somebody who has such
/// a policy. If so, returns a warning when `may_lift_denials` is set, and otherwise refuses the change.
pub(super) fn check_new_rules(
    ctx: &mut Context<'_>,
    mounts: &MountTable,
    txn: &Txn,
    project: &Project,
    may_lift_denials: bool,
) -> Result<Option<String>, Error> {
    let Some(before) = Project::find_fixed(ctx, project.fixed_name())? else { return Ok(None) };
    let shares_secret = shares_whole_secret(&before.value, project);
    let widened = widened_policies(ctx, &before.value, project, shares_secret)?;
    let denying = denying_policies(ctx, &widened)?;
    if denying.is_empty() {
        return Ok(None);
    }

    // Tokens are searched only if a whole secret is newly shared. That search is too slow for previews, which CI
    // jobs create at each push.
    let kinds: &[_] = if shares_secret { PrincipalKind::ALL } else { PrincipalKind::NAMED };
    let after = Preview::new(ctx.view, &txn.writes, None);
    let Some(paths) = find_lifted_denial(&on_view(ctx, &after), mounts, kinds, &widened, &denying)? else {
        return Ok(None);
    };

    let problem = format!("a member or service of {} is denied {paths}", project.name);
    if may_lift_denials {
        return Ok(Some(format!(
            "By another policy, {problem}. The new rules are more specific, and lift that"
        )));
    }
    Err(Error::refused(format!(
        "permission denied: only an administrator can do this, since {problem}, and this would lift that"
    )))
}

/// Whether `after` has a share of a whole secret or folder that `before` lacks.
fn shares_whole_secret(before: &Project, after: &Project) -> bool {
    after.environments.iter().any(|one| {
        let earlier = before.fixed_environment(one.fixed_name());
        let mut whole = one.shared.iter().filter(|shared| shared.split().1.is_none());
        whole.any(|shared| earlier.is_none_or(|earlier| !earlier.shared.contains(shared)))
    })
}

/// Returns the existing policies that get new rules. A denial that a policy overrides already, such as one of
/// `secret/*`, does not hold up more rules for the project's own folder. But a newly shared secret is checked against all denials.
fn widened_policies(
    ctx: &Context<'_>,
    before: &Project,
    after: &Project,
    shares_secret: bool,
) -> Result<Vec<Widened>, Error> {
    let earlier = policies::of(before);
    let mut widened = Vec::new();
    for (name, text) in policies::of(after) {
        let Some(old) = earlier.get(&name).filter(|old| **old != text) else { continue };
        let known = BTreeSet::from_iter(old.lines());
        let added = Vec::from_iter(text.lines().filter(|rule| !known.contains(rule))).join("\n");
        if added.is_empty() {
            continue;
        }

        let accepted =
            if shares_secret { Acl::default() } else { compile(ctx, &[&name], &Subject::default())? };
        let policy = Policy::parse(&added)
            .map_err(|error| Error::invalid(format!("failed to parse policy: {error}")))?;
        let named = Named { name: name.as_str().into(), policy: Arc::new(policy), expires_ms: None };
        let added = Acl::compile(&[named], &Subject::default(), ctx.now_ms)?;
        widened.push(Widened { name, accepted, added });
    }
    Ok(widened)
}

/// Returns the names of the policies with a denial that the new rules could override. Usually there is none,
/// and then nobody's rights need to be looked at.
fn denying_policies(ctx: &Context<'_>, widened: &[Widened]) -> Result<BTreeSet<String>, Error> {
    if widened.is_empty() {
        return Ok(BTreeSet::new());
    }

    find_policies(ctx, |own| {
        let has_template = own.void().iter().any(|source| source.capabilities.denies());
        has_template || widened.iter().any(|one| one.lifted_denial(own).is_some())
    })
}

/// Returns paths that some principal is denied, and that the new rules of one of its policies would open.
fn find_lifted_denial(
    ctx: &Context<'_>,
    mounts: &MountTable,
    kinds: &[PrincipalKind],
    widened: &[Widened],
    denying: &BTreeSet<String>,
) -> Result<Option<String>, Error> {
    let lifted_denial_of = |principal: &Principal| {
        let mut held = principal.policies();
        let timed = principal.identity.iter().flat_map(|identity| &identity.timed);
        held.extend(timed.filter(|access| ctx.now_ms < access.ends_ms).map(|access| access.policy.as_str()));
        let widening = Vec::from_iter(widened.iter().filter(|one| held.contains(one.name.as_str())));
        if principal.is_disabled() || widening.is_empty() || held.iter().all(|name| !denying.contains(*name))
        {
            return Ok(None);
        }

        let others = Vec::from_iter(held.into_iter().filter(|name| !name.starts_with("project.")));
        let subject = principal.identity.as_ref().map(|identity| &identity.subject);
        let own = compile(ctx, &others, subject.unwrap_or(&Subject::default()))?;
        Ok::<_, Error>(widening.iter().find_map(|one| one.lifted_denial(&own)))
    };
    let matters = |name: &&str| denying.contains(*name) || widened.iter().any(|one| one.name == *name);

    let review = Review { acl: &Acl::root(), mounts, methods: METHODS };
    let mut found = None;
    let mut subjects = Subjects::default();
    review.each_principal(ctx, kinds, &mut |principal: Principal| {
        if found.is_some() {
            return Ok(());
        }
        found = lifted_denial_of(&principal)?;

        // The denying or the widened policy may come from a role that the entity logs in with.
        if principal.kind == PrincipalKind::Entity
            && principal.policies().iter().any(matters)
            && let Some(identity) = &principal.identity
        {
            for login in review.logins_among(ctx, &mut subjects, identity, &mut Vec::new())? {
                found = found.take().or(lifted_denial_of(&login)?);
            }
        }
        Ok(())
    })?;
    Ok(found)
}
