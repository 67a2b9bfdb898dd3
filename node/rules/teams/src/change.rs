//! `sys/projects/NAME/changes`: previews, writes or proposes a change to the secrets of one environment.
//!
//! `conclave set` and the console's grid send the same changes.

use conclave_access::policy::Caller;
use conclave_api::kv::ProposedValues;
use conclave_api::teams::{ChangeOutcome, ChangeRequest, ChangeResult};
use conclave_kernel::backend::read_rights;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, Message, Plan, Reply};
use conclave_kv::Location;
use conclave_kv::proposal::{Drafter, Proposal};
use conclave_kv::reference_syntax::Reference;
use conclave_kv::references::Rights;
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;

use crate::actor::Actor;
use crate::project::lockout::Effects;
use crate::project::verdict::{PlannedChange, Verdict, dry_run};
use crate::project::{Environment, Project, audience, promotion, unshared};
use crate::request::{self, Asked, Grounds};

pub fn handle(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    (caller, requester): (&Caller, Requester<'_>),
    project: &str,
    payload: Payload<'_, ChangeRequest>,
) -> Result<Plan<ChangeResult>, Error> {
    let mut txn = Txn::default();
    let table = actor.mounts;
    let project = Project::require(ctx, &mut txn, project)?;
    let rights = &Rights { caller, table };
    let asked = payload.parse()?;
    let environment = &project.environment(&asked.environment)?.name;
    let place = (&project, environment.as_str());

    // A caller who lacks the rights to write needs an approval, even where the environment demands none.
    let mut proposal = draft(ctx, rights, &project, &asked)?;
    let needs_approval = match proposal.require_rights(ctx, table, caller) {
        Err(Error::Refused(_)) => true,
        Err(error) => return Err(error),
        Ok(()) => project.approves_changes(table, environment),
    };

    let mut opened = None;
    let mut effects = Effects::default();
    let mut trial = None;
    let (outcome, warnings) = if asked.dry_run {
        match proposal.check(ctx, rights) {
            // A dry run does not fail here, because the client needs the diff to choose the keys that can be written.
            Err(Error::Invalid(reason) | Error::Refused(reason)) => {
                (ChangeOutcome::Preview, vec![format!("This would be refused: {reason}")])
            }
            checked => {
                trial = checked?;
                if let Some(trial) = &mut trial {
                    effects = Effects::plan(ctx, actor, rights, place, &mut proposal, trial)?;
                }
                (ChangeOutcome::Preview, Vec::new())
            }
        }
    } else if proposal.is_empty() {
        (ChangeOutcome::Unchanged, Vec::new())
    } else if asked.propose.get()? || asked.emergency {
        proposal.check(ctx, rights).map_err(|error| with_remedies(ctx, rights, place, &proposal, error))?;
        let grounds = Grounds { reason: asked.reason.get()?, is_emergency: asked.emergency };
        let made =
            request::open(ctx, actor, &project, environment, Asked::Change(&mut proposal, caller), grounds)?;
        txn.append(made.txn);
        opened = Some(made.shown);
        let outcome = if asked.emergency { ChangeOutcome::Written } else { ChangeOutcome::Proposed };
        (outcome, made.warnings)
    } else {
        let written = proposal.write(ctx, rights, requester);
        txn.append(written.map_err(|error| with_remedies(ctx, rights, place, &proposal, error))?);
        (ChangeOutcome::Written, Vec::new())
    };
    if outcome == ChangeOutcome::Written {
        effects = Effects::plan(ctx, actor, rights, place, &mut proposal, &mut txn)?;
    }

    let changes = match opened.as_ref().and_then(|request| request.changes.as_ref()) {
        Some(rows) => rows.clone(),
        None => unshared::diff(ctx, table, place, &proposal, false)?,
    };

    // The harms of a proposal arise when it is approved. Until then, its rows describe them for the approvers.
    let mut harms = proposal.harms();
    if outcome != ChangeOutcome::Proposed {
        harms.extend(audience::promotion_harms(ctx, changes.iter().map(|row| &row.edit))?);
    }

    // The server's guard judges a write. A dry run is judged here in the same way, because its rows have some cautions already.
    let mut secrets = Vec::new();
    if let Some(trial) = &trial {
        let change = PlannedChange {
            table,
            path: &project.path(),
            consent: proposal.consent(),
            wants_cautions: true,
            writes_references: true,
        };
        let Verdict { harms: found, cautions, .. } = change.compare(ctx, rights, trial)?;
        harms.extend(found);
        let is_in_rows = |caution: &String| changes.iter().any(|row| row.warnings.contains(caution));
        effects.warnings.extend(cautions.into_iter().filter(|caution| !is_in_rows(caution)));
        secrets.extend(changes.iter().map(|row| row.edit.path.clone()));
    }
    let previewed = if asked.dry_run { std::mem::take(&mut harms) } else { Vec::new() };
    let previewed = dry_run::describe(ctx, rights, &trial.unwrap_or_default(), previewed, &secrets)?;

    let result = ChangeResult {
        outcome: outcome.into(),
        needs_approval,
        changes,
        updated: effects.updated,
        lockouts: previewed.harms.iter().map(|harm| harm.text.clone()).collect(),
        effects: previewed,
        request: opened,
    };
    let mut reply = Reply { warnings, harms, consent: proposal.consent(), ..Reply::of(&result) };
    reply.warnings.extend(proposal.warnings().chain(effects.warnings));
    if !txn.is_empty() {
        let writes = if outcome == ChangeOutcome::Written { proposal.writes() } else { Vec::new() };
        read_rights::report(&mut reply, &[proposal.sources(), writes].concat());
    }
    Ok(Plan { txn, reply })
}

/// Builds the proposal for a request. With `from`, its values are promoted from that environment.
fn draft(
    ctx: &Context<'_>,
    &Rights { caller, table }: &Rights<'_>,
    project: &Project,
    asked: &ChangeRequest<'_>,
) -> Result<Proposal, Error> {
    let folder = |name: &str| Location::find(table, &format!("{}{}", project.mount, project.folder(name)));
    let to = project.environment(&asked.environment)?;
    let from = if asked.from.is_empty() { None } else { Some(project.environment(&asked.from)?) };
    if from == Some(to) {
        return Err(Error::invalid("an environment cannot be promoted to itself: name another"));
    }

    let retarget = &|ctx: &Context<'_>, reference: Reference<'_>| {
        from.map_or(Ok(None), |from| promotion::retarget(ctx, table, project, [from, to], reference))
    };
    // A key that belongs to an environment also belongs to its previews.
    let parent = to.preview.as_ref().and_then(|preview| project.fixed_environment(&preview.parent));
    let names_target =
        &|name: &str| project.environment(name).is_ok_and(|named| named == to || Some(named) == parent);

    let target = folder(&to.name)?;
    let source = from.map(|from| folder(&from.name)).transpose()?;

    // The parent of a promoted preview comes first, because the preview has inherited its keys.
    let mut siblings = Vec::new();
    if let Some(from) = from {
        let first = project.parent(from);
        let is_other = |one: &&Environment| one.preview.is_none() && *one != from && Some(*one) != first;
        for one in first.into_iter().chain(project.environments.iter().filter(is_other)) {
            siblings.push(folder(&one.name)?);
        }
    }

    let is_missing_only = asked.missing_only;
    let drafter =
        Drafter { caller, table, retarget, target, source, siblings, is_missing_only, names_target };
    let mut proposal = drafter.draft(ctx, asked.changes)?;
    if asked.emergency {
        proposal.declare_emergency()?;
    }
    Ok(proposal)
}

/// Adds the proposal's warnings about unshared references to a refusal. A member who may not use a reference
/// usually lacks the same share as the services do, and those warnings say how to add the share.
fn with_remedies(
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    place: (&Project, &str),
    proposal: &Proposal,
    error: Error,
) -> Error {
    let Error::Refused(reason) = error else { return error };
    let rows = unshared::diff(ctx, rights.table, place, proposal, false).unwrap_or_default();
    let remedies = rows.into_iter().flat_map(|row| row.warnings).map(Message::new);
    let lines: Vec<_> = [reason].into_iter().chain(remedies).collect();
    Error::Refused(Message::join(&lines, "\n"))
}

/// Responds with the new values that a pending request proposes.
pub fn values(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    caller: &Caller,
    project: &str,
    id: &str,
) -> Result<Reply<ProposedValues>, Error> {
    let project = Project::require(ctx, &mut Txn::default(), project)?;
    let (proposal, is_author) = request::pending_proposal(ctx, actor, &project, id)?;
    proposal.values(ctx, actor.mounts, caller, is_author)
}
