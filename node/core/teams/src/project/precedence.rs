//! A project's rules are specific, so they override a person's broader rules, such as a `deny` or an
//! administrator's rights. Only an administrator may cause that.

use std::sync::Arc;

use conclave_access::identity::ResolvedEntity;
use conclave_access::policy::{Acl, Subject, store};
use conclave_access::review::{Review, lock_out, overlap};
use conclave_kernel::{Context, Error};
use conclave_logins::METHODS;

use super::record::Project;
use crate::actor::Actor;

pub(super) fn compile(ctx: &Context<'_>, policies: &[&str], subject: &Subject) -> Result<Acl, Error> {
    let mut named = Vec::new();
    for name in policies {
        named.extend(store::named(ctx.view, ctx.barrier, name)?);
    }
    Acl::compile(&named, subject, ctx.now_ms)
}

/// Checks whether the caller may give `who` a role, considering each of their known logins. `raised` has the
/// policies of the roles that are higher than before. If a role overrides other rules, only an administrator
/// passes, and gets a warning.
pub(super) fn check_role(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    who: ResolvedEntity,
    raised: &[&str],
) -> Result<Option<String>, Error> {
    let (who, role) = (Arc::new(who), compile(ctx, raised, &Subject::default())?);
    let review = Review { acl: actor.acl(), mounts: actor.mounts, methods: METHODS };
    let logins = review.logins_of(ctx, &who, &mut Vec::new())?;

    let of_logins = logins.iter().map(|login| Vec::from_iter(login.policies()));
    for mut policies in of_logins.chain([Vec::from_iter(who.policies.iter().map(String::as_str))]) {
        policies.retain(|name| !name.starts_with("project."));
        let own = compile(ctx, &policies, &who.subject)?;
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
