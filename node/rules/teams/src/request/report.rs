//! Shows requests. Members see their own requests, and those who manage a project see all of its requests.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use conclave_access::policy::Right;
use conclave_api::teams::{
    ApprovalDetails, ApprovalFilter, ApprovalList, ApprovalRow, ApprovalState, ChangeRow,
};
use conclave_kernel::{Context, Error, Operation, Reply, stored};
use conclave_kv::proposal::Proposal;
use conclave_kv::references::Rights;
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use serde_json::{Map, Value};

use super::approver::{self, manages};
use super::reads;
use super::record::{Request, Subject};
use crate::actor::Actor;
use crate::project::{Project, Shared, share, unshared};

const LISTED_MAX: usize = 1_000;

/// Loads a request that the caller may see, and makes `txn` require that it stays unchanged.
pub(super) fn require(
    ctx: &Context<'_>,
    txn: &mut Txn,
    actor: &Actor<'_>,
    project: &Project,
    id: &str,
) -> Result<Request, Error> {
    let key = Request::key(ctx, project, id);
    let found = stored::load::<Request>(ctx.view, ctx.barrier, &key, ctx.now_ms)?;
    let found =
        found.filter(|found| found.value.is_of(actor) || manages(actor, project)).ok_or_else(|| {
            Error::invalid(
                "there is no such request, or you may not see it: 'conclave access requests' lists yours",
            )
        })?;
    txn.require(key, found.revision);
    found.value.with_present_names(ctx, project)
}

/// Returns the error for an action that needs a pending request.
pub(super) fn closed(request: &Request, state: ApprovalState) -> Error {
    let by = request.decided.as_ref().map(|step| format!(", decided by {}", step.by)).unwrap_or_default();
    Error::invalid(format!("this request is no longer pending: it is {state}{by}"))
}

/// Returns the proposal of a pending request, and whether the caller is its author.
pub fn pending_proposal(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    id: &str,
) -> Result<(Proposal, bool), Error> {
    let request = require(ctx, &mut Txn::default(), actor, project, id)?;
    if !request.is_pending(ctx.now_ms) {
        return Err(closed(&request, request.state(ctx)?));
    }
    request
        .proposal(ctx)?
        .map(|proposal| (proposal, request.is_of(actor)))
        .ok_or_else(|| Error::invalid("this request has no values: it is about access, a share or a sync"))
}

pub fn show(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    id: &str,
) -> Result<Reply<ApprovalDetails>, Error> {
    let project = Project::require(ctx, &mut Txn::default(), project)?;
    let request = require(ctx, &mut Txn::default(), actor, &project, id)?;
    let state = request.state(ctx)?;
    let proposal = request.proposal(ctx)?;
    Ok(Reply::of(&details(ctx, actor, &project, &request, state, proposal.as_ref())?))
}

/// Lists the requests of one project, or of all projects whose requests the caller may list. Pending requests
/// come first, and then the newest.
pub fn list(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: Option<&str>,
    query: &Map<String, Value>,
) -> Result<Reply<ApprovalList>, Error> {
    let given = ApprovalFilter::parse(query)?.state;
    let wanted = given.known_ignoring_case();
    if wanted.is_none() && !given.is_empty() {
        let states = ApprovalState::NAMES.replace(' ', ", ");
        return Err(Error::invalid(format!("state must be one of {states}")));
    }

    let mut projects = Vec::new();
    match project {
        Some(name) => projects.push(Project::require(ctx, &mut Txn::default(), name)?),
        None => Project::each(ctx, |project| {
            if actor.acl().holds(&Right::new(Operation::Read, format!("{}/requests", project.path()))) {
                projects.push(project);
            }
            Ok(())
        })?,
    }

    // Keep only the first `LISTED_MAX` requests in the order of the response.
    let mut first = BTreeMap::new();
    let mut is_truncated = false;
    for project in &projects {
        let sees_all = manages(actor, project);
        Request::each(ctx, project, |request| {
            if !sees_all && !request.is_of(actor) {
                return Ok(());
            }
            let state = request.state(ctx)?;
            if wanted.is_none_or(|wanted| wanted == state) {
                let rank = (state != ApprovalState::Pending, Reverse(request.created_ms), request.id.clone());
                first.insert(rank, (project, request, state));
                if first.len() > LISTED_MAX {
                    first.pop_last();
                    is_truncated = true;
                }
            }
            Ok(())
        })?;
    }

    // Each row may load the requester and all sponsors.
    ctx.view.spend(first.len() * 10)?;
    let rows = first.values().map(|(project, request, state)| row(ctx, actor, project, request, *state));
    let rows = rows.collect::<Result<Vec<_>, _>>()?;
    Ok(Reply::of(&ApprovalList { requests: rows, truncated: is_truncated }))
}

fn row(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    request: &Request,
    state: ApprovalState,
) -> Result<ApprovalRow, Error> {
    let is_pending = state == ApprovalState::Pending;
    let proposal = if request.is_change() { request.proposal(ctx)? } else { None };
    let is_stale = match &proposal {
        Some(proposal) if is_pending => proposal.is_stale(ctx, actor.mounts)?,
        _ => false,
    };

    let mut obstacle = None;
    if is_pending {
        obstacle = match approver::check(ctx, &mut Txn::default(), actor, project, request) {
            Err(Error::Refused(why)) => Some(why.trim_start_matches("permission denied: ").to_owned()),
            Err(error) => return Err(error),
            Ok(_) if is_stale => Some("a secret has changed since this was proposed".to_owned()),
            Ok(_) => None,
        };
    }

    Ok(ApprovalRow {
        request: request.show(state, ctx.now_ms),
        stale: is_stale,
        actions: proposal.as_ref().map(Proposal::actions).unwrap_or_default(),
        is_mine: request.is_of(actor),
        can_approve: is_pending && obstacle.is_none(),
        cannot_approve: obstacle,
        can_refuse: is_pending && !request.is_of(actor) && manages(actor, project),
        can_cancel: request.can_be_cancelled(ctx.now_ms),
    })
}

/// Returns the rows of a request's proposal, without what they say about values that the caller may not read.
fn diff(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    (project, request): (&Project, &Request),
    proposal: &Proposal,
    is_pending: bool,
) -> Result<Vec<ChangeRow>, Error> {
    let place = (project, request.environment.as_str());
    let mut rows = unshared::diff(ctx, actor.mounts, place, proposal, is_pending)?;
    let rights = Rights { caller: actor.caller.identity.plain_caller(), table: actor.mounts };
    for (row, is_known) in rows.iter_mut().zip(proposal.known_values(ctx, &rights, request.is_of(actor))?) {
        if !is_known {
            row.edit.expanded.clear();
            row.edit.unexpanded.clear();
        }
    }
    Ok(rows)
}

pub(super) fn details(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    request: &Request,
    state: ApprovalState,
    proposal: Option<&Proposal>,
) -> Result<ApprovalDetails, Error> {
    let is_pending = state == ApprovalState::Pending;
    let mut row = row(ctx, actor, project, request, state)?;
    // The proposal of a new request is not stored yet.
    row.actions = proposal.map(Proposal::actions).unwrap_or_default();
    if is_pending
        && let Subject::Share(change) = &request.subject
        && let Some(shown) = &mut row.request.share
    {
        shown.warning = Some(match change.removes {
            true => Some(
                "Services and members lose access to this path, and to all secrets that refer to it"
                    .to_owned(),
            ),
            false => share::unguarded_warning(actor.mounts, project, &request.environment, &change.shared),
        });
    }

    let diff = |proposal| diff(ctx, actor, (project, request), proposal, is_pending);
    let gives_access =
        !request.is_change() && matches!(state, ApprovalState::Pending | ApprovalState::Active);
    let readable = if gives_access { project.environment(&request.environment).ok() } else { None };
    Ok(ApprovalDetails {
        row,
        approvers: is_pending.then(|| approver::candidates(ctx, project, request)).transpose()?,
        changes: proposal.map(diff).transpose()?,
        shared: readable.into_iter().flat_map(|one| project.shares(one)).map(Shared::shown).collect(),
        reads: (!request.is_change()).then(|| reads::list(ctx, &request.id)).transpose()?,
    })
}
