//! `sys/projects/NAME/changes`: shows, writes or proposes a change of the secrets of one environment.

use std::collections::BTreeSet;

use conclave_access::policy::Caller;
use conclave_api::teams::{ChangeRequest, ChangeResult};
use conclave_kernel::backend::read_rights;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_kv::Location;
use conclave_kv::proposal::Drafter;
use conclave_kv::references::Rights;
use conclave_proto::log::Txn;
use serde_json::{Map, Value};

use crate::actor::Actor;
use crate::project::audience::Audiences;
use crate::project::{Project, unshared};
use crate::request::{self, Asked, Grounds};

pub fn handle(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    (caller, requester): (&Caller, Requester<'_>),
    project: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    let table = actor.mounts;
    let project = Project::require(ctx, &mut txn, project)?;
    let rights = &Rights { caller, table };
    let asked = ChangeRequest::parse(body)?;
    let folder = |name: &str| {
        project.environment(name)?;
        Location::find(table, &format!("{}{}", project.mount, project.folder(name)))
    };
    let environment = asked.environment;
    let from = Some(asked.from).filter(|from| !from.is_empty());
    if from.as_ref() == Some(&environment) {
        return Err(Error::invalid("an environment cannot be promoted to itself: name another"));
    }
    let target = folder(&environment)?;
    let source = from.as_deref().map(folder).transpose()?;
    let drafter = Drafter { caller, target, source, is_missing_only: asked.missing_only };
    let mut proposal = drafter.draft(ctx, asked.changes)?;
    if asked.emergency {
        proposal.declare_emergency()?;
    }
    let needs_approval = match proposal.require_rights(ctx, table, caller) {
        Err(Error::Refused(_)) => true,
        held => held.map(|()| project.approves_changes(table, &environment))?,
    };

    let mut opened = None;
    let (outcome, warnings) = if asked.dry_run {
        match proposal.check(ctx, rights) {
            // The diff is still needed, to choose the keys that can be written.
            Err(Error::Invalid(reason) | Error::Refused(reason)) => {
                ("preview", vec![format!("This would be refused: {reason}")])
            }
            checked => checked.map(|()| ("preview", Vec::new()))?,
        }
    } else if proposal.is_empty() {
        ("unchanged", Vec::new())
    } else if asked.propose.get()? || asked.emergency {
        proposal.check(ctx, rights)?;
        let grounds = Grounds { reason: asked.reason.get()?, is_emergency: asked.emergency };
        let made =
            request::open(ctx, actor, &project, &environment, Asked::Change(&mut proposal, caller), grounds)?;
        txn.append(made.txn);
        opened = Some(made.shown);
        (if asked.emergency { "written" } else { "proposed" }, made.warnings)
    } else {
        txn.append(proposal.write(ctx, rights, requester)?);
        ("written", Vec::new())
    };
    let changes = match opened.as_ref().and_then(|request| request.changes.as_ref()) {
        Some(rows) => rows.clone(),
        None => unshared::diff(ctx, table, (&project, &environment), &proposal, false)?,
    };
    let result = ChangeResult { outcome: outcome.to_owned(), needs_approval, changes, request: opened };
    let mut reply = Reply { warnings, ..Reply::of(&result) };
    reply.warnings.extend(proposal.text_warnings());
    // The rows of a pending request have these themselves, for its approvers.
    if from.is_some() && outcome != "proposed" {
        let audiences = Audiences::load(ctx)?;
        let wider = result.changes.iter().flat_map(|row| audiences.promotion_warnings(&row.edit));
        reply.warnings.extend(wider.collect::<BTreeSet<_>>());
    }
    if !txn.is_empty() {
        let writes = if outcome == "written" { proposal.writes() } else { Vec::new() };
        read_rights::report(&mut reply, &[proposal.sources(), writes].concat());
    }
    Ok(Plan { txn, reply })
}

/// The new values of a pending request.
pub fn values(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    caller: &Caller,
    project: &str,
    id: &str,
) -> Result<Reply, Error> {
    let project = Project::require(ctx, &mut Txn::default(), project)?;
    request::pending_proposal(ctx, actor, &project, id)?.values(ctx, actor.mounts, caller)
}
