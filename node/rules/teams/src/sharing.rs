//! `sys/projects/NAME/shared/ENV` and `unshare`. A share changes what an environment's services read. So
//! where changes need approval, adding or removing a share needs a request too.

use conclave_api::teams::{ChangeOutcome, ProposedShare, ShareGrounds, ShareRequest, UnshareRequest};
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;
use conclave_schema::{Either, Encode};

use crate::actor::Actor;
use crate::project::share::{self, ShareChange, ShareResponse};
use crate::project::{PassedOn, Project};
use crate::request::{self, Asked, Grounds};

pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    environment: &str,
    payload: Payload<'_, ShareRequest>,
) -> Result<Plan<ShareResponse>, Error> {
    plan(ctx, actor, (project, environment), None, &payload.parse()?, |reply| reply, Either::Right)
}

/// Removes a share on behalf of the maintainers of the project that owns the secret.
pub fn withdraw(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    owner: &str,
    payload: Payload<'_, UnshareRequest>,
) -> Result<Plan<ProposedShare>, Error> {
    let mut txn = Txn::default();
    let owner = Project::require(ctx, &mut txn, owner)?;
    let UnshareRequest { share: wanted, grounds } = payload.parse()?;
    let is_shared = share::outgoing(ctx, &owner)?.contains(&wanted);
    let place = match wanted.environment.split_once('/') {
        Some(place) if is_shared => place,
        _ => {
            return Err(Error::invalid(format!(
                "there is no such share: 'conclave project show {}' lists the project's shares",
                owner.name
            )));
        }
    };

    let removal = ShareRequest { path: wanted.path, remove: true, grounds };
    // The response reveals nothing else about the project that loses the share.
    let without_data = |reply: Reply<ShareResponse>| Reply {
        warnings: reply.warnings,
        harms: reply.harms,
        ..Reply::no_content()
    };
    let mut plan = plan(ctx, actor, place, Some(&owner), &removal, without_data, |proposed| proposed)?;
    plan.txn.append(txn);
    plan.reply.show_warnings();
    Ok(plan)
}

/// Adds or removes a share, or opens a request for that.
///
/// `owner` is set if the caller withdraws the share for the project that owns the secret. `applied` makes the
/// reply for a change that takes effect, and `proposed` makes the data for one that waits for approval.
fn plan<T: Encode>(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    (name, environment): (&str, &str),
    owner: Option<&Project>,
    asked: &ShareRequest,
    applied: fn(Reply<ShareResponse>) -> Reply<T>,
    proposed: fn(ProposedShare) -> T,
) -> Result<Plan<T>, Error> {
    let mut txn = Txn::default();
    let project = Project::require(ctx, &mut txn, name)?;
    // The mount says whether changes need approval.
    txn.append(actor.mounts.token_mount().guarded_txn(ctx));

    let environment = project.environment(environment)?.name.as_str();
    let mut change = ShareChange::new(ctx, actor, &project, environment, &asked.path, asked.remove)?;
    let Plan { txn: written, mut reply } = change.plan(ctx, actor, (name, environment), actor.policies())?;
    // After a leak, a share must be removed no matter what depends on it.
    if asked.remove && asked.grounds.emergency.get()? {
        reply.warnings.extend(std::mem::take(&mut reply.harms).into_iter().map(|harm| harm.text));
    }
    // A request with harms is only stored if it is forced.
    change.is_forced = !reply.harms.is_empty();
    if !asked.remove {
        PassedOn::by_share(&change.shared).check(ctx, actor)?;
    }
    let mut reply = applied(reply);

    // Write the change at once if it needs no approval.
    if written.is_empty() || !project.approves_changes(actor.mounts, environment) {
        txn.append(written);
        return Ok(Plan { txn, reply });
    }

    let grounds = grounds(actor, &project.folder(environment), "shares", &asked.grounds)?;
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
        reply.warnings.push(emergency_warning(&id));
    } else {
        reply = Reply {
            warnings: opened.warnings,
            harms: reply.harms,
            ..Reply::of(&proposed(ProposedShare { outcome: ChangeOutcome::Proposed.into(), id }))
        };
    }
    Ok(Plan { txn, reply })
}

pub(crate) fn emergency_warning(request_id: &str) -> String {
    format!("This took effect without approval, and raised an alert. The request is {request_id}")
}

/// Returns the reason for a request about one of an environment's `things`, and whether it is an emergency.
pub(crate) fn grounds(
    actor: &Actor<'_>,
    folder: &str,
    things: &str,
    given: &ShareGrounds,
) -> Result<Grounds, Error> {
    let reason = given.reason.get()?;
    if !reason.is_empty() {
        return Ok(Grounds { reason, is_emergency: given.emergency.get()? });
    }

    // An administrator may always declare an emergency.
    if actor.is_administrator() {
        return Ok(Grounds { reason: "an administrator gave no reason".to_owned(), is_emergency: true });
    }
    Err(Error::refused(format!(
        "changes need approval in {folder}, including changes of its {things}. To ask for approval, add -reason=TEXT. After a leak, add \
         -emergency too"
    )))
}
