//! `sys/projects/NAME/shared/ENV` and `unshare`. A share is a part of what an environment's services read, so where changes need
//! approval, it begins and ends by a request.

use conclave_kernel::{Context, Error, Plan, Reply, fields, format};
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use crate::actor::Actor;
use crate::project::Project;
use crate::project::share::{self, Outgoing, ShareChange};
use crate::request::{self, Asked};

pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    environment: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    plan(ctx, actor, (project, environment), None, body)
}

/// Ends a share, for the maintainers of the project that has the secret.
pub fn withdraw(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    owner: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    let owner = Project::require(ctx, &mut txn, owner)?;
    let text = |field| fields::text(body, field).map(Option::unwrap_or_default);
    let wanted = Outgoing { environment: text("environment")?, path: text("path")? };
    let is_shared = share::outgoing(ctx, &owner)?.contains(&wanted);
    let place = wanted.environment.split_once('/').filter(|_| is_shared).ok_or_else(|| {
        Error::invalid(format!(
            "that is not among what 'conclave project show {}' lists as shared",
            owner.name
        ))
    })?;
    let mut plan = plan(ctx, actor, place, Some(&owner), body)?;
    plan.txn.append(txn);
    plan.reply.show_warnings();
    Ok(plan)
}

/// `owner`: the project for which the caller withdraws the share. They learn nothing else about the one that loses it.
fn plan(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    (name, environment): (&str, &str),
    owner: Option<&Project>,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    let project = Project::require(ctx, &mut txn, name)?;
    // The mount says whether changes need approval.
    txn.append(actor.mounts.token_mount().guarded_txn(ctx));
    let removes = owner.is_some() || fields::boolean(body, "remove")? == Some(true);
    let change = ShareChange::new(
        actor,
        &project,
        environment,
        &fields::text(body, "path")?.unwrap_or_default(),
        removes,
    )?;
    let Plan { txn: written, mut reply } = change.plan(ctx, actor, (name, environment), actor.policies())?;
    if owner.is_some() {
        reply = Reply { warnings: reply.warnings, ..Reply::no_content() };
    }
    // Members of release 0.4 cannot read such a request.
    if written.is_empty()
        || !project.approves_changes(actor.mounts, environment)
        || ctx.view.format() < format::GRANTS
    {
        txn.append(written);
        return Ok(Plan { txn, reply });
    }
    let grounds = grounds(actor, &project.folder(environment), body)?;
    let opened = request::open(
        ctx,
        actor,
        &project,
        environment,
        Asked::Share(change, owner.unwrap_or(&project)),
        &grounds,
    )?;
    txn.append(opened.txn);
    let id = opened.shown["id"].as_str().unwrap_or_default();
    if opened.shown["emergency"] == true {
        txn.append(written);
        reply
            .warnings
            .push(format!("This took effect without approval, and raised an alert. The request is {id}"));
    } else {
        reply =
            Reply { warnings: opened.warnings, ..Reply::json(&json!({ "outcome": "proposed", "id": id })) };
    }
    Ok(Plan { txn, reply })
}

/// The fields that open the request.
fn grounds(actor: &Actor<'_>, folder: &str, body: &Map<String, Value>) -> Result<Map<String, Value>, Error> {
    if fields::text(body, "reason")?.is_some_and(|reason| !reason.is_empty()) {
        return Ok(body.clone());
    }
    // They may always declare one, and their scripts for release 0.4 send no reason.
    if actor.is_administrator() {
        return Ok(Map::from_iter([
            ("emergency".into(), true.into()),
            ("reason".into(), "an administrator gave no reason".into()),
        ]));
    }
    Err(Error::refused(format!(
        "changes need approval in {folder}, also those of what is shared with it. To ask for it, add -reason=TEXT. After a leak, add \
         -emergency too"
    )))
}
