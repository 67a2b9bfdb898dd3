//! `sys/projects/NAME/changes`: shows, writes or proposes a change of the secrets of one environment.

use std::collections::BTreeSet;

use conclave_access::policy::Caller;
use conclave_kernel::backend::read_rights;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_kv::Location;
use conclave_kv::proposal::Drafter;
use conclave_kv::references::Rights;
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use crate::actor::Actor;
use crate::project::audience::Audiences;
use crate::project::{Project, unshared};
use crate::request::{self, Asked};

pub fn handle(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    (caller, requester): (&Caller, Requester<'_>),
    project: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let (mut txn, table) = (Txn::default(), actor.mounts);
    let (project, rights) = (Project::require(ctx, &mut txn, project)?, &Rights { caller, table });
    let flag = |name| Ok::<_, Error>(fields::boolean(body, name)? == Some(true));
    let folder = |name: &str| {
        project.environment(name)?;
        Location::find(table, &format!("{}{}", project.mount, project.folder(name)))
    };
    let environment = fields::text(body, "environment")?.unwrap_or_default();
    let from = fields::text(body, "from")?.filter(|from| !from.is_empty());
    if from.as_ref() == Some(&environment) {
        return Err(Error::invalid("an environment cannot be promoted to itself: name another"));
    }
    let (target, source) = (folder(&environment)?, from.as_deref().map(folder).transpose()?);
    let drafter = Drafter { caller, target, source, is_missing_only: flag("missing_only")? };
    let mut proposal = drafter.draft(ctx, body.get("changes"))?;
    if flag("emergency")? {
        proposal.declare_emergency()?;
    }
    let needs_approval = match proposal.require_rights(ctx, table, caller) {
        Err(Error::Refused(_)) => true,
        held => held.map(|()| project.approves_changes(table, &environment))?,
    };

    let mut opened = Value::Null;
    let (outcome, warnings) = if flag("dry_run")? {
        match proposal.check(ctx, rights) {
            // The diff is still needed, to choose the keys that can be written.
            Err(Error::Invalid(reason) | Error::Refused(reason)) => {
                ("preview", vec![format!("This would be refused: {reason}")])
            }
            checked => checked.map(|()| ("preview", Vec::new()))?,
        }
    } else if proposal.is_empty() {
        ("unchanged", Vec::new())
    } else if flag("propose")? || flag("emergency")? {
        proposal.check(ctx, rights)?;
        let made =
            request::open(ctx, actor, &project, &environment, Asked::Change(&mut proposal, caller), body)?;
        txn.append(made.txn);
        opened = made.shown;
        (if flag("emergency")? { "written" } else { "proposed" }, made.warnings)
    } else {
        txn.append(proposal.write(ctx, rights, requester)?);
        ("written", Vec::new())
    };
    let changes = match opened.get("changes") {
        Some(rows) => rows.clone(),
        None => unshared::diff(ctx, table, (&project, &environment), &proposal, false)?.into(),
    };
    let data = json!({ "outcome": outcome, "needs_approval": needs_approval, "changes": changes, "request": opened });
    let mut reply = Reply { warnings, ..Reply::json(&data) };
    reply.warnings.extend(proposal.text_warnings());
    // The rows of a pending request have these themselves, for its approvers.
    if from.is_some() && outcome != "proposed" {
        let audiences = Audiences::load(ctx)?;
        let rows = changes.as_array().into_iter().flatten();
        reply
            .warnings
            .extend(rows.flat_map(|row| audiences.promotion_warnings(row)).collect::<BTreeSet<_>>());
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
