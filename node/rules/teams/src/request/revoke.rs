//! Requests in offboarding and in the response to a leak. Pending requests and active access are ended. Past
//! requests tell which secrets a person knows.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::identity::timed;
use conclave_api::teams::ApprovalState;
use conclave_kernel::credential::{Credential, CredentialType, Selection, Tracking, Visit};
use conclave_kernel::{Context, Error, Mount, stored};
use conclave_proto::log::Txn;

use super::record::{Request, Step, Subject};
use super::{notice, reads};
use crate::project::Project;

/// Why a person knows a secret that they have read with temporary access.
pub(crate) const READ_ON_REQUEST: &str = "has read it on request";

pub const REQUEST: CredentialType = CredentialType {
    name: "project-request",
    issued_at: &[],
    tracking: Tracking::Stored { each, find: |_, _, _, _| Ok(()), end },
};

/// Visits each pending request and each active access as a credential, with the project's name as its handle.
fn each(ctx: &Context<'_>, _: &Mount, _: &Selection, visit: Visit<'_>) -> Result<(), Error> {
    Project::each(ctx, |project| {
        Request::each(ctx, &project, |request| {
            if !request.can_be_cancelled(ctx.now_ms) {
                return Ok(());
            }
            let subject = if request.is_change() { "change of" } else { "access to" };
            let folder = project.folder(&request.environment);
            visit(Credential {
                description: format!(
                    "{} {subject} {folder}, asked by {:?}",
                    request.written_state, request.requester
                ),
                issued_ms: request.created_ms,
                expires_ms: request.granted_until_ms().unwrap_or(request.pending_until_ms()),
                id: request.id,
                holder: request.requester_id,
                maker: request.maker,
                handle: project.name.clone(),
                ..Credential::default()
            })
        })
    })
}

/// Cancels the pending requests among `found`, and ends the access of the others.
fn end(ctx: &mut Context<'_>, txn: &mut Txn, _: &Mount, found: &[Credential]) -> Result<(), Error> {
    for one in found {
        let project = Project::require(ctx, txn, &one.handle)?;
        let key = Request::key(ctx, &project, &one.id);
        let Some(found) = stored::load::<Request>(ctx.view, ctx.barrier, &key, ctx.now_ms)? else { continue };
        txn.require(key, found.revision);
        let mut request = found.value;

        let comment = "Revoked by an offboarding, or after a leak".to_owned();
        let step = Some(Step { by: "revocation".to_owned(), at_ms: ctx.now_ms, comment });
        if request.is_pending(ctx.now_ms) {
            request.written_state = ApprovalState::Cancelled;
            request.decided = step;
        } else {
            txn.delete(timed::key(ctx.barrier, &request.id));
            request.written_state = ApprovalState::Ended;
            request.ended = step;
        }

        if let Some(mut proposal) = request.proposal(ctx)? {
            proposal.forget_values();
            request.put_proposal(ctx, txn, &proposal)?;
        }
        request.put(ctx, txn, &project)?;
        notice::plan(ctx, txn, &project, &request)?;
    }
    Ok(())
}

/// Returns the secrets that these entities know through their requests, each with the reason.
pub fn known_secrets(
    ctx: &Context<'_>,
    entity_ids: &BTreeSet<String>,
) -> Result<BTreeMap<String, &'static str>, Error> {
    let mut known = BTreeMap::new();
    Project::each(ctx, |project| {
        Request::each(ctx, &project, |request| {
            match request.subject {
                _ if !entity_ids.contains(&request.requester_id) => {}
                Subject::Access { .. } => {
                    let reads = reads::list(ctx, &request.id)?;
                    known.extend(reads.into_iter().map(|read| (read.path, READ_ON_REQUEST)));
                }
                Subject::Change { secrets } if request.written_state == ApprovalState::Applied => {
                    known.extend(secrets.into_iter().map(|path| (path, "has proposed a change of it")));
                }
                Subject::Change { .. } | Subject::Share(_) | Subject::Sync { .. } => {}
            }
            Ok(())
        })
    })?;
    Ok(known)
}

/// Returns the names of those who have read a project's secret with temporary access.
pub(crate) fn readers_on_request(
    ctx: &Context<'_>,
    project: &Project,
    path: &str,
) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    Request::each(ctx, project, |request| {
        if !request.is_change() && reads::list(ctx, &request.id)?.iter().any(|read| read.path == path) {
            names.push(request.requester);
        }
        Ok(())
    })?;
    Ok(names)
}
