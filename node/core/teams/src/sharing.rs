//! `sys/projects/NAME/shared/ENV` and `unshare`. A share is a part of what an environment's services read, so where changes need
//! approval, it begins and ends by a request.

use conclave_api::teams::{ProposedShare, ShareGrounds, ShareRequest, UnshareRequest};
use conclave_kernel::{Context, Error, Plan, Reply, format};
use conclave_proto::log::Txn;
use serde_json::{Map, Value};

use crate::actor::Actor;
use crate::project::Project;
use crate::project::share::{self, ShareChange};
use crate::request::{self, Asked, Grounds};

pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    environment: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    plan(ctx, actor, (project, environment), None, &ShareRequest::parse(body)?)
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
    let UnshareRequest { share: wanted, grounds } = UnshareRequest::parse(body)?;
    let is_shared = share::outgoing(ctx, &owner)?.contains(&wanted);
    let place = wanted.environment.split_once('/').filter(|_| is_shared).ok_or_else(|| {
        Error::invalid(format!(
            "that is not among what 'conclave project show {}' lists as shared",
            owner.name
        ))
    })?;
    let removal = ShareRequest { path: wanted.path, remove: true, grounds };
    let mut plan = plan(ctx, actor, place, Some(&owner), &removal)?;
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
    asked: &ShareRequest,
) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    let project = Project::require(ctx, &mut txn, name)?;
    // The mount says whether changes need approval.
    txn.append(actor.mounts.token_mount().guarded_txn(ctx));
    let environment = project.environment(environment)?.name.as_str();
    let mut change = ShareChange::new(actor, &project, environment, &asked.path, asked.remove)?;
    // Programs written for release 0.4 know neither `force` nor the shares of keys.
    let (_, key) = change.shared.split();
    let force = asked.grounds.force.unwrap_or(key.is_none());
    // After a leak, a share must end whatever depends on it.
    change.is_forced = asked.remove && (force || asked.grounds.emergency.get()?);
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
    let grounds = grounds(actor, &project.folder(environment), &asked.grounds)?;
    let is_emergency = grounds.is_emergency;
    let opened = request::open(
        ctx,
        actor,
        &project,
        environment,
        Asked::Share(change, owner.unwrap_or(&project)),
        grounds,
    )?;
    txn.append(opened.txn);
    let id = opened.shown.row.request.id;
    if is_emergency {
        txn.append(written);
        reply
            .warnings
            .push(format!("This took effect without approval, and raised an alert. The request is {id}"));
    } else {
        reply = Reply {
            warnings: opened.warnings,
            ..Reply::of(&ProposedShare { outcome: "proposed".to_owned(), id })
        };
    }
    Ok(Plan { txn, reply })
}

fn grounds(actor: &Actor<'_>, folder: &str, given: &ShareGrounds) -> Result<Grounds, Error> {
    let reason = given.reason.get()?;
    if !reason.is_empty() {
        return Ok(Grounds { reason, is_emergency: given.emergency.get()? });
    }
    // They may always declare one, and their scripts for release 0.4 send no reason.
    if actor.is_administrator() {
        return Ok(Grounds { reason: "an administrator gave no reason".to_owned(), is_emergency: true });
    }
    Err(Error::refused(format!(
        "changes need approval in {folder}, also those of what is shared with it. To ask for it, add -reason=TEXT. After a leak, add \
         -emergency too"
    )))
}
