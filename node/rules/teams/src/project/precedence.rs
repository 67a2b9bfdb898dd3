//! Checks what a project's rules meet in other policies. They lift no `deny`, but they are specific, and so narrow the
//! broader rules of an administrator whose policy was not made by an invitation.

use std::sync::Arc;

use conclave_access::identity::ResolvedEntity;
use conclave_access::policy::{Acl, Subject, name, store};
use conclave_access::review::principal::Subjects;
use conclave_access::review::{PolicySet, Review, lock_out};
use conclave_kernel::{Context, Error};
use conclave_logins::METHODS;

use super::record::Shared;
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
    /// Checks whether the caller may give `who` a role, considering each of their known logins. Only an administrator may
    /// give one to an administrator, and is warned if that narrows their rights.
    pub(super) fn run(
        &mut self,
        ctx: &Context<'_>,
        actor: &Actor<'_>,
        who: ResolvedEntity,
    ) -> Result<Option<String>, Error> {
        let who = Arc::new(who);
        let review = Review { acl: actor.acl(), mounts: actor.mounts, methods: METHODS };

        for principal in review.principals_of(ctx, &mut self.subjects, &who)? {
            let policies =
                Vec::from_iter(principal.policies().into_iter().filter(|name| !name::is_generated(name)));
            let own = self.policies.acl(ctx, &policies, &who.subject)?;
            if lock_out::administers(&own, policies.into_iter()) {
                actor.require_administrator("give a role to an administrator, who needs none")?;
                let warning = "An administrator needs no role. With one, they can do no more in this project than the role allows";
                return Ok((!own.is_unlimited()).then(|| warning.to_owned()));
            }
        }
        Ok(None)
    }
}

/// Whether any policy denies the share of the key `old`, but not that of the key `new`.
pub(super) fn denies_only_old_key(ctx: &Context<'_>, old: &Shared, new: &Shared) -> Result<bool, Error> {
    for name in
        store::names(ctx.view, ctx.barrier, ctx.now_ms)?.iter().filter(|name| !name::is_generated(name))
    {
        let own = compile(ctx, &[name], &Subject::default())?;
        if own.key_denial(&old.pattern()).is_some() && own.key_denial(&new.pattern()).is_none() {
            return Ok(true);
        }
    }
    Ok(false)
}
