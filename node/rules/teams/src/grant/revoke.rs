//! Lets offboarding and the response to a leak find grants by their makers, and revoke them.

use std::collections::BTreeSet;

use conclave_api::teams::Role;
use conclave_kernel::credential::{Credential, CredentialType, Each, Maker, Selection, Tracking, Visit};
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_proto::log::Txn;
use serde_json::json;

use super::{end, ledger};
use crate::draft::Draft;
use crate::project::held::{self, Grant, ServiceLogin};
use crate::project::team::Team;
use crate::project::{Project, lockout};
use crate::service;

pub const MEMBER: CredentialType = of_kind("project-member", |ctx, _, _, visit| {
    each(ctx, |grant| matches!(grant, Grant::Member { .. }), visit)
});
pub const GROUP: CredentialType = of_kind("project-group", |ctx, _, _, visit| {
    each(ctx, |grant| matches!(grant, Grant::Group { .. }), visit)
});
pub const SERVICE: CredentialType = of_kind("project-service", |ctx, _, _, visit| {
    each(ctx, |grant| matches!(grant, Grant::Service(_)), visit)
});
pub const SHARE: CredentialType = of_kind("project-share", |ctx, _, _, visit| {
    each(ctx, |grant| matches!(grant, Grant::Share { .. }), visit)
});

/// Maximum number of grants that one transaction revokes. Each revocation rewrites a group or policies.
const ENDED_MAX: usize = 32;

const fn of_kind(name: &'static str, each: Each) -> CredentialType {
    CredentialType {
        name,
        issued_at: &[],
        tracking: Tracking::Stored { each, find: |_, _, _, _| Ok(()), end },
    }
}

/// Visits each grant of one kind as a credential. The credential's handle has the project or team, the grant, and the role
/// that is left after a revocation.
fn each(ctx: &Context<'_>, is_meant: fn(&Grant) -> bool, visit: Visit<'_>) -> Result<(), Error> {
    let projects = Project::all(ctx)?.into_iter().map(|project| project.fixed_name().to_owned());
    for scope in projects.chain(Team::all(ctx)?.iter().map(Team::scope)) {
        for (grant, role) in held::of(ctx, &scope)?.into_iter().filter(|(grant, _)| is_meant(grant)) {
            let raises = ledger::load(ctx, &scope, &grant)?.map(|entry| entry.raises).unwrap_or_default();
            // The maker of the last raise is responsible for the whole role.
            let last = raises.into_iter().rfind(|raise| raise.from < Some(role));
            let handle = json!((&scope, &grant, last.as_ref().and_then(|raise| raise.from))).to_string();
            visit(Credential {
                id: format!("{scope}/{:.12}", ctx.barrier.token_hash(handle.as_bytes())),
                description: grant.describe(ctx, &scope, role)?,
                issued_ms: last.as_ref().map_or(0, |raise| raise.at_ms),
                maker: last.map(|raise| raise.maker).unwrap_or_default(),
                handle,
                ..Credential::default()
            })?;
        }
    }
    Ok(())
}

/// Returns warnings about the services that are locked out if the selected makers' shares are revoked.
pub fn lockout_warnings(ctx: &Context<'_>, selection: &Selection) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    for project in Project::all(ctx)? {
        for one in &project.environments {
            let mut lost = BTreeSet::new();
            for shared in &one.shared {
                let Some(share) = one.shared.at(shared) else { continue };
                let grant = Grant::of_share(one, &share);
                let last =
                    ledger::load(ctx, project.fixed_name(), &grant)?.and_then(|mut entry| entry.raises.pop());
                if last.is_some_and(|raise| selection.is_maker(&raise.maker)) {
                    lost.insert(shared);
                }
            }
            warnings.extend(lockout::share_warnings(ctx, &project, one, &lost)?);
        }
    }
    Ok(warnings)
}

/// Revokes at most `ENDED_MAX` grants, and may need several calls for one service. Grants are found by their maker,
/// and offboarding and the response to a leak repeat that search until it finds nothing.
fn end(ctx: &mut Context<'_>, txn: &mut Txn, _: &Mount, found: &[Credential]) -> Result<(), Error> {
    let author = Requester { display_name: "revocation", ..Requester::default() };
    end::with_draft(ctx, txn, author, |ctx, draft| {
        for one in found.iter().take(ENDED_MAX) {
            let (project, grant, left): (String, Grant, Option<Role>) =
                serde_json::from_str(&one.handle).map_err(|_| stored::unknown())?;
            match &grant {
                // A service stays in its project until its role and tokens are gone.
                Grant::Service(login) if end_logins(ctx, draft, login)? => {}
                _ => end::lower(ctx, draft, &project, &grant, left)?,
            }
        }
        Ok(())
    })?;
    ledger::track(ctx, txn, Maker::default)
}

/// Plans the next step in ending a service's logins. The role is deleted first, and its tokens in later
/// transactions, so that no login slips through. Returns whether there was a role or a token left.
pub fn end_logins(ctx: &mut Context<'_>, draft: &mut Draft<'_>, login: &ServiceLogin) -> Result<bool, Error> {
    let mounts = MountTable::load(ctx.view, ctx.barrier)?;
    let Some(mount) = mounts.iter().find(|mount| mount.accessor() == login.mount_accessor) else {
        return Ok(false);
    };
    Ok(end::delete_role(ctx, draft, login)? || service::end_tokens(ctx, draft, mount, &login.role)?)
}
