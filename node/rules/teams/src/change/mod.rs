//! `sys/projects/NAME/changes`: previews, writes or proposes a change to the secrets of one or more environments.
//!
//! `conclave set` and the console's grid send the same changes. Each environment is planned on top of the writes of those
//! before it, and all of them are one transaction.

mod part;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::policy::Caller;
use conclave_access::review::preview::append_step;
use conclave_api::kv::ProposedValues;
use conclave_api::teams::{ChangeOutcome, ChangeRequest, ChangeResult, DryRunEffects, EnvironmentChange};
use conclave_kernel::backend::read_rights;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Consent, Context, Error, Plan, Reply};
use conclave_kv::WipedValue;
use conclave_kv::references::Rights;
use conclave_proto::log::Txn;
use conclave_schema::payload::Payload;

use self::part::{Part, Planner};
use crate::actor::Actor;
use crate::project::Project;
use crate::project::verdict::{PlannedChange, Verdict, dry_run};
use crate::request;
use crate::wanted_part::WantedPart;

pub fn handle(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    (caller, requester): (&Caller, Requester<'_>),
    project: &str,
    payload: Payload<'_, ChangeRequest>,
) -> Result<Plan<ChangeResult>, Error> {
    let mut txn = Txn::default();
    let project = Project::require(ctx, &mut txn, project)?;
    let rights = &Rights { caller, table: actor.mounts };
    let asked = payload.parse()?;
    let planner = Planner { actor, rights, requester, project: &project, asked: &asked };

    // In a dry run, the trial of an environment that needs approval is kept apart, because it would be written later.
    let mut parts = Vec::new();
    let mut deferred = Vec::new();
    let mut named = BTreeSet::new();
    for wanted in WantedPart::all(&asked)? {
        let environment = project.environment(&wanted.environment)?.name.as_str();
        if !named.insert(environment) {
            return Err(Error::invalid(format!("{environment} is named twice: join its changes")));
        }
        let (part, step) = planner.plan(ctx, &txn, environment, &wanted)?;
        if asked.dry_run && part.needs_approval {
            deferred.push(step);
        } else {
            append_step(&mut txn, step);
        }
        parts.push(part);
    }

    if asked.dry_run {
        return preview(ctx, &planner, parts, txn, deferred).map(Plan::from);
    }

    let mut targets = Vec::new();
    for part in &parts {
        targets.extend(part.proposal.sources());
        if part.outcome == ChangeOutcome::Written {
            targets.extend(part.proposal.writes());
        }
    }
    let mut reply = respond(&asked, parts, DryRunEffects::default())?;
    if !txn.is_empty() {
        read_rights::report(&mut reply, &targets);
    }
    Ok(Plan { txn, reply })
}

/// Responds to a dry run. `trial` has what would be written at once, and `deferred` what would be written on approval.
///
/// The server's guard judges a write. A dry run is judged here in the same way, because its rows have some cautions already.
fn preview(
    ctx: &mut Context<'_>,
    &Planner { rights, project, asked, .. }: &Planner<'_>,
    mut parts: Vec<Part>,
    mut trial: Txn,
    deferred: Vec<Txn>,
) -> Result<Reply<ChangeResult>, Error> {
    let change = PlannedChange {
        table: rights.table,
        path: &project.path(),
        consent: consent(&parts),
        wants_cautions: true,
        writes_references: true,
    };

    // Until the approval, readers live with a part of the change, which may harm them even if the whole does not.
    let mut harms = Vec::from_iter(parts.iter_mut().flat_map(|part| std::mem::take(&mut part.harms)));
    if !trial.is_empty() && deferred.iter().any(|step| !step.is_empty()) {
        harms.extend(change.compare(ctx, rights, &trial)?.harms);
    }
    for step in deferred {
        append_step(&mut trial, step);
    }
    let Verdict { harms: found, mut cautions, .. } =
        if trial.is_empty() { Verdict::default() } else { change.compare(ctx, rights, &trial)? };
    harms.extend(found);
    cautions.retain(|caution| {
        !parts.iter().flat_map(|part| &part.rows).any(|row| row.warnings.contains(caution))
    });

    let tried = parts.iter().filter(|part| part.is_tried).flat_map(|part| &part.rows);
    let secrets = Vec::from_iter(tried.map(|row| row.edit.path.clone()));
    let effects = dry_run::describe(ctx, rights, &trial, harms, &secrets)?;
    let sources = Vec::from_iter(parts.iter().flat_map(|part| part.proposal.sources()));

    let mut reply = respond(asked, parts, effects)?;
    reply.warnings.extend(cautions);
    if asked.with_values {
        read_rights::report(&mut reply, &sources);
    }
    Ok(reply)
}

/// Returns the loss that the author has asked for in all environments.
fn consent(parts: &[Part]) -> Consent {
    let is_blind = parts.iter().any(|part| part.proposal.consent() == Consent::None);
    if is_blind { Consent::None } else { Consent::ToRemovedKeys }
}

/// Joins the results of all environments into one reply.
fn respond(
    asked: &ChangeRequest<'_>,
    parts: Vec<Part>,
    effects: DryRunEffects,
) -> Result<Reply<ChangeResult>, Error> {
    let consent = consent(&parts);
    let needs_newest_format =
        parts.iter().any(|part| part.proposal.changes_guarded_keys() || part.proposal.has_key_rotation());
    let outcome = [ChangeOutcome::Preview, ChangeOutcome::Proposed, ChangeOutcome::Written]
        .into_iter()
        .find(|outcome| parts.iter().any(|part| part.outcome == *outcome));
    let mut result = ChangeResult {
        outcome: outcome.unwrap_or(ChangeOutcome::Unchanged).into(),
        needs_approval: parts.iter().any(|part| part.needs_approval),
        changes: Vec::new(),
        environments: Vec::new(),
        overtaken: Vec::new(),
        discarded: Vec::new(),
        refusals: Vec::new(),
        values: BTreeMap::new(),
        updated: Vec::new(),
        lockouts: effects.harms.iter().map(|harm| harm.text.clone()).collect(),
        effects,
        request: None,
    };

    let mut warnings = Vec::new();
    let mut harms = Vec::new();
    for part in parts {
        if asked.dry_run && asked.with_values {
            for (path, mut fields) in part.proposal.promoted_values()? {
                result.values.insert(path, fields.0.as_object_mut().map(std::mem::take).unwrap_or_default());
            }
        }
        warnings.extend(part.refusal.iter().map(|reason| format!("This would be refused: {reason}")));
        warnings
            .extend(part.warnings.into_iter().chain(part.proposal.warnings()).chain(part.effects.warnings));
        harms.extend(part.harms);
        result.refusals.extend(part.refusal);
        result.overtaken.extend(part.overtaken);
        result.discarded.extend(part.discarded);
        result.updated.extend(part.effects.updated);
        result.changes.extend(part.rows.iter().cloned());

        if asked.environments.is_some_and(|items| !items.is_null()) {
            result.environments.push(EnvironmentChange {
                environment: part.environment,
                outcome: part.outcome.into(),
                needs_approval: part.needs_approval,
                changes: part.rows,
                request: part.request,
            });
        } else {
            result.request = part.request;
        }
    }

    let reply = Reply { warnings, harms, consent, needs_newest_format, ..Reply::of(&result) };
    for fields in result.values.into_values() {
        drop(WipedValue(fields.into()));
    }
    Ok(reply)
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
