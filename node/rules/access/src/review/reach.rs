//! `sys/access/of`: all that the users, roles, groups and entities of one name may reach.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_api::review::{PrincipalReach, ReachedPath};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, ErrorCode};

use super::policy_set::PolicySet;
use super::principal::{Entities, Principal, PrincipalKind};
use super::{GROUPS, Review, owned};
use crate::policy::iam::{Attached, Cited, Truth};
use crate::policy::{Acl, Caller, name};
use crate::token::{self, live};

pub struct Reach {
    /// One row for each principal with the name.
    pub rows: Vec<PrincipalReach>,
    /// The rights of the principals that are not disabled.
    pub callers: Vec<Caller>,
    pub warnings: Vec<String>,
}

/// Reports what the principals with this name may reach. `name` may also be the ID of an entity, or the
/// accessor of a token.
pub fn of(ctx: &Context<'_>, review: Review<'_>, name: &str) -> Result<Reach, Error> {
    let (mut found, warnings) = principals_named(ctx, review, name)?;
    found.extend(tokens_with_more(ctx, review, &found)?);

    let mut reach = Reach { rows: Vec::new(), callers: Vec::new(), warnings };
    for (principal, caller) in with_callers(ctx, review, found)? {
        reach.rows.push(row(review, &principal, caller.acl()));
        if !principal.is_disabled() {
            reach.callers.push(caller);
        }
    }
    Ok(reach)
}

/// Returns the ways in which somebody with this name can make a request, whether or not they have a token: their
/// users and roles, or else the groups and entities with the name. The result is never empty.
pub fn logins_named(
    ctx: &Context<'_>,
    review: Review<'_>,
    name: &str,
) -> Result<Vec<(Principal, Caller)>, Error> {
    let (mut found, _) = principals_named(ctx, review, name)?;
    // An entity alone lacks the denials of its user or role.
    let is_login = |one: &Principal| matches!(one.kind, PrincipalKind::User | PrincipalKind::Role);
    if found.iter().any(is_login) {
        found.retain(is_login);
    }
    with_callers(ctx, review, found)
}

fn with_callers(
    ctx: &Context<'_>,
    review: Review<'_>,
    principals: Vec<Principal>,
) -> Result<Vec<(Principal, Caller)>, Error> {
    let policies = PolicySet::load(ctx, |_| true)?;
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let with_caller = |principal: Principal| {
        let caller = policies.caller(ctx, &principal, (review.mounts, &settings))?;
        Ok((principal, caller))
    };
    principals.into_iter().map(with_caller).collect()
}

/// Returns the valid tokens of the entities in `named` that have a policy which a new login would not get, one token
/// for each set of policies. A directory's token, for example, keeps a removed policy until its next renewal.
fn tokens_with_more(
    ctx: &Context<'_>,
    review: Review<'_>,
    named: &[Principal],
) -> Result<Vec<Principal>, Error> {
    let holders = named.iter().filter(|one| one.kind != PrincipalKind::Token && !one.stands_for_many());
    let identities = holders.flat_map(|one| &one.identity);
    let entity_ids = BTreeSet::from_iter(identities.flat_map(|identity| identity.entity.ids()));
    if entity_ids.is_empty() || !review.may_list_tokens() {
        return Ok(Vec::new());
    }

    let mut usual = BTreeSet::from_iter(named.iter().flat_map(Principal::policies));
    usual.insert(name::DEFAULT);
    let mut entities = Entities::default();
    let mut seen = BTreeSet::new();
    let mut tokens = Vec::new();
    live::each(ctx, None, |token| {
        if entity_ids.contains(&token.entry.entity_id)
            && let Some(principal) = review.token_principal(ctx, &mut entities, token)?
            && !principal.policies().is_subset(&usual)
            && seen.insert(owned(principal.policies()))
        {
            tokens.push(principal);
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(tokens)
}

/// Finds the principals with this name, and the logins of the entities among them. Also returns warnings about what
/// may be missing.
fn principals_named(
    ctx: &Context<'_>,
    review: Review<'_>,
    name: &str,
) -> Result<(Vec<Principal>, Vec<String>), Error> {
    let mut found = Vec::new();
    let lower_case = name.to_lowercase();
    let is_token = review.may_list_tokens()
        && token::find_by_accessor(ctx.view, ctx.barrier, name, ctx.now_ms)?.is_some();
    let kinds: &[PrincipalKind] = if is_token { &[PrincipalKind::Token] } else { PrincipalKind::NAMED };

    let warning = review.each_principal(ctx, kinds, &mut |principal| {
        let has_id = principal.kind == PrincipalKind::Entity
            && principal.identity.as_ref().is_some_and(|identity| identity.entity.id == name);
        // People who log in through a provider are known by the names of their aliases.
        let has_alias = principal.kind == PrincipalKind::Entity
            && principal.identity.iter().flat_map(|identity| &identity.entity.aliases).any(|alias| {
                alias.name.to_lowercase() == lower_case && !review.has_users(&alias.mount_accessor)
            });
        // A directory's user may log in by another name than that of their alias.
        let is_user = principal.kind == PrincipalKind::User
            && principal.identity.iter().zip(review.mounts.find(&principal.mount)).any(
                |(identity, mount)| {
                    identity
                        .entity
                        .aliases_at(mount.accessor())
                        .any(|own| own.name.to_lowercase() == lower_case)
                },
            );
        if has_id || has_alias || is_user || principal.name.to_lowercase() == lower_case {
            found.push(principal);
        }
        Ok(())
    })?;
    if found.is_empty() {
        // A name that the caller may not list can still exist.
        let (code, hidden) = match warning {
            Some(_) => (ErrorCode::Invalid, " that you may list"),
            None => (ErrorCode::UnknownItem, ""),
        };
        return Err(Error::coded(
            code,
            format!(
                "unknown name: there is no user, role, group or entity named {name:?}{hidden}, and no such valid accessor or access key"
            ),
        ));
    }

    // Between two logins a person has no token, and their entity alone may have no rights.
    let mut warnings = Vec::from_iter(warning);
    let mut logins = Vec::<Principal>::new();
    for identity in found.iter().filter(|one| one.kind == PrincipalKind::Entity).flat_map(|one| &one.identity)
    {
        logins.extend(review.logins_of(ctx, identity, &mut warnings)?);
    }
    found.sort_by_key(Principal::key);
    logins.retain(|login| review.may_list_login(login) && found.iter().all(|one| one.key() != login.key()));
    found.extend(logins);
    Ok((found, warnings))
}

fn row(review: Review<'_>, principal: &Principal, acl: &Acl) -> PrincipalReach {
    let mut paths = Vec::new();
    for grant in acl.grants() {
        let deciding = acl.deciding_throughout(grant);
        paths.push(ReachedPath {
            path: review.may_show(grant).then(|| grant.pattern.to_string()),
            capabilities: owned(deciding.capabilities.names()),
            conditions: deciding.constraints.restricts() || deciding.only_paths.is_some(),
            rules: deciding.sources.iter().map(|source| review.rule(source)).collect(),
        });
    }
    for Attached { name, document } in acl.attached() {
        for statement in &document.statements {
            let rule = review.statement(&Cited { policy: Some(name), statement, applies: Truth::Maybe });
            paths.push(ReachedPath {
                path: rule.path.clone(),
                capabilities: rule.capabilities.clone().unwrap_or_default(),
                conditions: statement.has_conditions(),
                rules: vec![rule],
            });
        }
    }
    paths.sort_by(|one, other| one.path.cmp(&other.path));

    let templates = if principal.stands_for_many() { acl.void() } else { &[] };
    let groups = principal.identity.iter().flat_map(|identity| &identity.subject.groups);
    PrincipalReach {
        principal: principal.shown(),
        disabled: principal.is_disabled(),
        policies: owned(principal.policies()),
        groups: review.may_list(GROUPS).then(|| groups.map(|group| group.name.clone()).collect()),
        paths,
        templates: templates.iter().map(|source| review.rule(source)).collect(),
    }
}
