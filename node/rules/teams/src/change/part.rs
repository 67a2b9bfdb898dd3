//! Plans one environment's part of a change.

use conclave_access::review::preview::Preview;
use conclave_api::teams::{ApprovalDetails, ChangeOutcome, ChangeRequest, ChangeRow, KeyChange};
use conclave_kernel::plan::Requester;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, ErrorCode, Harm, Message, MountTable};
use conclave_kv::Location;
use conclave_kv::proposal::{Drafter, LaterChange, Proposal};
use conclave_kv::reference_syntax::Reference;
use conclave_kv::references::Rights;
use conclave_proto::key_name;
use conclave_proto::log::Txn;
use conclave_system::undo::on_view;

use crate::activity::author::Author;
use crate::actor::Actor;
use crate::project::lockout::Effects;
use crate::project::{Environment, Project, audience, promotion, unshared};
use crate::request::{self, Asked, Grounds};
use crate::wanted_part::WantedPart;

/// Maximum number of overtaken keys that a refusal names.
const NAMED_MAX: usize = 10;

/// What all environments of a change have in common.
pub(super) struct Planner<'a> {
    pub actor: &'a Actor<'a>,
    pub rights: &'a Rights<'a>,
    pub requester: Requester<'a>,
    pub project: &'a Project,
    pub asked: &'a ChangeRequest<'a>,
}

/// The planned change of one environment.
pub(super) struct Part {
    pub environment: String,
    pub proposal: Proposal,
    pub outcome: ChangeOutcome,
    pub needs_approval: bool,
    pub rows: Vec<ChangeRow>,
    pub request: Option<ApprovalDetails>,
    pub effects: Effects,
    pub harms: Vec<Harm>,
    pub warnings: Vec<String>,
    /// Whether a dry run has made a trial, which needs a caller who may read the secrets.
    pub is_tried: bool,
    /// Why the trial of a dry run has failed.
    pub refusal: Option<String>,
    pub overtaken: Vec<KeyChange>,
    pub discarded: Vec<KeyChange>,
}

impl Planner<'_> {
    /// Plans one environment on top of the writes of `earlier`. Also returns its transaction, which in a dry run is the trial.
    pub fn plan(
        &self,
        ctx: &mut Context<'_>,
        earlier: &Txn,
        environment: &str,
        wanted: &WantedPart<'_>,
    ) -> Result<(Part, Txn), Error> {
        let &Self { rights, project, asked, .. } = self;
        let mut proposal = on_top_of(ctx, earlier, |ctx| draft(ctx, rights, project, wanted))?;
        if asked.emergency && !wanted.direct {
            proposal.declare_emergency()?;
        }

        // The writes for other environments are left out here, because they are the author's own.
        let overtaken = proposal.overtaken(ctx, rights, self.requester.entity_id)?;
        let overtaken = describe_changes(ctx, rights.table, overtaken)?;
        let mut discarded = Vec::new();
        if asked.dry_run {
            discarded = describe_changes(ctx, rights.table, proposal.discarded(ctx, rights)?)?;
        } else if !overtaken.is_empty() {
            return Err(conflict(&overtaken));
        }

        // A caller who lacks the rights to write needs an approval, even where the environment demands none.
        let needs_approval = match proposal.require_rights(ctx, rights.table, rights.caller) {
            Err(Error::Refused(_)) => true,
            Err(error) => return Err(error),
            Ok(()) => project.approves_changes(rights.table, environment),
        };
        let mut part = Part {
            environment: environment.to_owned(),
            proposal,
            outcome: ChangeOutcome::Unchanged,
            needs_approval,
            rows: Vec::new(),
            request: None,
            effects: Effects::default(),
            harms: Vec::new(),
            warnings: Vec::new(),
            is_tried: false,
            refusal: None,
            overtaken,
            discarded,
        };

        let txn = on_top_of(ctx, earlier, |ctx| {
            let txn = if asked.dry_run {
                self.try_out(ctx, &mut part)?
            } else {
                self.carry_out(ctx, &mut part, wanted)?
            };
            part.rows = match part.request.as_ref().and_then(|request| request.changes.as_ref()) {
                Some(rows) => rows.clone(),
                None => unshared::diff(ctx, rights.table, (project, environment), &part.proposal, false)?,
            };
            Ok(txn)
        })?;

        // The harms of a proposal arise when it is approved. Until then, its rows describe them for the approvers.
        part.harms = part.proposal.harms(self.requester.entity_id);
        if part.outcome != ChangeOutcome::Proposed {
            part.harms.extend(audience::promotion_harms(ctx, part.rows.iter().map(|row| &row.edit))?);
        }
        Ok((part, txn))
    }

    /// Returns the trial of a dry run, which is empty if there can be none.
    fn try_out(&self, ctx: &mut Context<'_>, part: &mut Part) -> Result<Txn, Error> {
        part.outcome = ChangeOutcome::Preview;
        let trial = match part.proposal.check(ctx, self.rights) {
            // A dry run does not fail here, because the client needs the diff to choose the keys that can be written.
            Err(Error::Invalid(reason) | Error::Refused(reason)) => {
                part.refusal = Some(reason.to_string());
                None
            }
            checked => checked?,
        };
        let Some(mut trial) = trial else { return Ok(Txn::default()) };

        let place = (self.project, part.environment.as_str());
        part.effects = Effects::plan(ctx, self.actor, self.rights, place, &mut part.proposal, &mut trial)?;
        part.is_tried = true;
        Ok(trial)
    }

    /// Returns the transaction that writes the part, or opens a request for it.
    fn carry_out(
        &self,
        ctx: &mut Context<'_>,
        part: &mut Part,
        wanted: &WantedPart<'_>,
    ) -> Result<Txn, Error> {
        let &Self { actor, rights, requester, project, asked } = self;
        let place = (project, part.environment.as_str());
        let proposal = &mut part.proposal;
        if proposal.is_empty() {
            return Ok(Txn::default());
        }

        part.outcome = ChangeOutcome::Written;
        let mut txn = if !wanted.direct && (asked.propose.get()? || asked.emergency) {
            proposal
                .check(ctx, rights)
                .map_err(|error| with_remedies(ctx, rights, place, proposal, error))?;
            let grounds = Grounds { reason: asked.reason.get()?, is_emergency: asked.emergency };
            let opened =
                request::open(ctx, actor, project, place.1, Asked::Change(proposal, rights.caller), grounds)?;
            part.request = Some(opened.shown);
            part.warnings = opened.warnings;
            if !asked.emergency {
                part.outcome = ChangeOutcome::Proposed;
            }
            opened.txn
        } else {
            let written = proposal.write(ctx, rights, requester);
            written.map_err(|error| with_remedies(ctx, rights, place, proposal, error))?
        };

        if part.outcome == ChangeOutcome::Written {
            part.effects = Effects::plan(ctx, actor, rights, place, proposal, &mut txn)?;
        }
        Ok(txn)
    }
}

/// Runs `plan` on the state as it will be after `txn`.
fn on_top_of<T>(
    ctx: &mut Context<'_>,
    txn: &Txn,
    plan: impl FnOnce(&mut Context<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    // A preview uses no caches, so the usual change of one environment does without.
    if txn.is_empty() {
        return plan(ctx);
    }
    let preview = Preview::new(ctx.view, &txn.writes, None);
    plan(&mut on_view(ctx, &preview))
}

/// Describes past changes for a response, with their authors' names as the project's activity shows them.
fn describe_changes(
    ctx: &Context<'_>,
    table: &MountTable,
    changes: Vec<LaterChange>,
) -> Result<Vec<KeyChange>, Error> {
    let describe = |LaterChange { path, key, version, author: (name, entity_id), current_version }| {
        Ok(KeyChange {
            path,
            key,
            version: version.map(|(number, _)| number),
            time: version.map(|(_, written_ms)| time_text(written_ms)),
            by: Author { name, entity_id }.shown(ctx, table)?,
            current_version,
        })
    };
    changes.into_iter().map(describe).collect()
}

/// Returns the refusal of a change whose keys were overtaken.
fn conflict(overtaken: &[KeyChange]) -> Error {
    let describe = |KeyChange { path, key, by, .. }: &KeyChange| {
        let person = key_name::visible(by.as_deref().unwrap_or("somebody"));
        format!("{person} has changed {} in {path}", key_name::shown(key))
    };
    let mut changes = Vec::from_iter(overtaken.iter().take(NAMED_MAX).map(describe));
    if overtaken.len() > NAMED_MAX {
        changes.push(format!("{} more keys have changed", overtaken.len() - NAMED_MAX));
    }
    Error::coded(
        ErrorCode::CasMismatch,
        format!("{} meanwhile, so nothing is written", changes.join(", and ")),
    )
}

/// Builds the proposal for one environment. With `from`, its values are promoted from that environment.
fn draft(
    ctx: &Context<'_>,
    &Rights { caller, table }: &Rights<'_>,
    project: &Project,
    asked: &WantedPart<'_>,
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
    let first = from.and_then(|from| project.parent(from));
    let is_other = |one: &&Environment| one.preview.is_none() && Some(*one) != from && Some(*one) != first;
    let others = first.into_iter().chain(project.environments.iter().filter(is_other));
    let siblings = others.map(|one| folder(&one.name)).collect::<Result<_, _>>()?;

    let parent = project.parent(to).map(|parent| folder(&parent.name)).transpose()?;
    let is_missing_only = asked.missing_only;
    let drafter =
        Drafter { caller, table, retarget, target, source, parent, siblings, is_missing_only, names_target };
    drafter.draft(ctx, asked.changes)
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
