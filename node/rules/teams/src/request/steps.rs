//! Opens and decides requests.

use std::sync::Arc;

use conclave_access::identity::ResolvedEntity;
use conclave_access::identity::timed::{self, TimedAccess};
use conclave_access::policy::Caller;
use conclave_api::teams::{AccessRequest, ApprovalDetails, ApprovalState, DecisionRequest, Role};
use conclave_kernel::backend::read_rights;
use conclave_kernel::{Consent, Context, Error, Plan, Reply, base62};
use conclave_kv::proposal::Proposal;
use conclave_kv::references::Rights;
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use conclave_schema::input::bounded;
use conclave_schema::payload::Payload;
use conclave_system::alert::{self, Client};

use super::record::{Request, Step, Subject};
use super::{approver, notice, report};
use crate::actor::Actor;
use crate::project::lockout::Effects;
use crate::project::share::ShareChange;
use crate::project::{Project, audience, member};

const TTL_S: u64 = 3_600;
const TTL_S_MAX: u32 = 24 * 3_600;
const TEXT_BYTES_MAX: usize = 500;
const ID_CHARACTERS: usize = 8;
/// Maximum number of one person's pending requests in one project.
const PENDING_MAX: usize = 20;
/// Maximum number of one person's stored requests in one project, whatever their state.
const KEPT_MAX: usize = 2_000;

/// What a new request asks for.
pub enum Asked<'a> {
    Access {
        ttl_s: u32,
    },
    /// A change of secrets, with the caller's rights, which are needed in an emergency.
    Change(&'a mut Proposal, &'a Caller),
    /// A change of a share, with the project whose settings say whether the caller may declare an emergency.
    /// In an emergency, the code that calls [`open`] writes the share.
    Share(ShareChange, &'a Project),
    /// A sync to this destination. The code that calls [`open`] stores its settings.
    Sync {
        destination: String,
    },
}

pub struct Grounds {
    pub reason: String,
    /// Whether the request takes effect at once, and raises an alert.
    pub is_emergency: bool,
}

pub struct Opened {
    pub txn: Txn,
    /// The request, as a later read will show it.
    pub shown: ApprovalDetails,
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy)]
pub enum Verdict<'a> {
    /// Approves the request. The approver's rights are needed to apply a change.
    Approve(&'a Caller),
    Refuse,
    /// Withdraws a pending request, or ends access.
    Cancel,
}

pub fn ask_for_access(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    payload: Payload<'_, AccessRequest>,
) -> Result<Plan<ApprovalDetails>, Error> {
    let mut txn = Txn::default();
    let project = Project::require(ctx, &mut txn, project)?;
    let asked = payload.parse()?;
    let environment = project.environment(&asked.environment)?;
    let ttl_s = u32::try_from(asked.ttl.get()?.unwrap_or(TTL_S)).unwrap_or_default();
    if !(1..=TTL_S_MAX).contains(&ttl_s) {
        return Err(Error::invalid("access lasts between 1s and 24h: ask for a time such as 30m"));
    }

    let role = own_role(actor, &project).ok_or_else(|| {
        Error::refused(format!(
            "permission denied: only a member of {} can ask for access. Log in as one",
            project.name
        ))
    })?;
    if role == Role::Maintainer || !environment.production {
        let folder = project.folder(&environment.name);
        return Err(Error::invalid(format!("a {role} can read {folder} without a request")));
    }

    let grounds = Grounds { reason: asked.reason, is_emergency: asked.emergency };
    let opened = open(ctx, actor, &project, &environment.name, Asked::Access { ttl_s }, grounds)?;
    txn.append(opened.txn);
    Ok(Plan { txn, reply: Reply { warnings: opened.warnings, ..Reply::of(&opened.shown) } })
}

/// Opens a request. An emergency takes effect at once, and raises an alert.
pub fn open(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &Project,
    environment: &str,
    asked: Asked<'_>,
    grounds: Grounds,
) -> Result<Opened, Error> {
    let callers_project = if let Asked::Share(_, own) = &asked { *own } else { project };
    let (subject, mut change) = match asked {
        Asked::Share(change, _) => (Subject::Share(change), None),
        Asked::Sync { destination } => (Subject::Sync { destination }, None),
        Asked::Access { ttl_s } => (Subject::Access { ttl_s }, None),
        Asked::Change(proposal, rights) => {
            (Subject::Change { secrets: proposal.secrets() }, Some((proposal, rights)))
        }
    };
    let mut request = Request {
        id: format!("{}-{}", project.name, base62::random(ID_CHARACTERS, ctx.rng).to_lowercase()),
        project: project.name.clone(),
        environment: environment.to_owned(),
        subject,
        reason: single_line(grounds.reason, "reason")?,
        is_emergency: grounds.is_emergency,
        requester: name_of(actor),
        requester_id: actor.entity().map(|entity| entity.id.clone()).unwrap_or_default(),
        maker: actor.caller.maker(),
        is_of_member: own_role(actor, project).is_some(),
        created_ms: ctx.now_ms,
        written_state: ApprovalState::Pending,
        decided: None,
        ended: None,
    };

    admit(ctx, actor, project, &request)?;
    let mut txn = Txn::default();
    txn.require(Request::key(ctx, project, &request.id), 0);

    if request.is_emergency {
        admit_emergency(actor, callers_project, &request)?;
        request.decided = Some(Step { by: name_of(actor), at_ms: ctx.now_ms, comment: String::new() });
        match &mut change {
            Some((proposal, rights)) => txn.append(apply(ctx, actor, rights, &mut request, proposal)?),
            None if request.is_change() => request.written_state = ApprovalState::Applied,
            None => {
                let person = actor.caller.resolved.as_deref().ok_or(Error::Denied)?;
                grant(ctx, &mut txn, project, &mut request, person)?;
            }
        }

        let client = Client {
            entity_id: request.requester_id.clone(),
            accessor: actor.caller.entry.accessor.clone(),
            display_name: request.requester.clone(),
            network: String::new(),
        };
        alert::queue::plan(ctx, &mut txn, alert::Rule::Emergency, client, &request.path())?;
    }

    let shown = save(ctx, &mut txn, actor, project, &request, change.map(|(proposal, _)| &*proposal))?;
    let mut warnings = Vec::new();
    if shown.approvers.as_ref().is_some_and(Vec::is_empty) {
        warnings.push(format!(
            "No maintainer of {} can approve this request: it needs an administrator",
            project.name
        ));
    }
    Ok(Opened { txn, shown, warnings })
}

/// Checks that the caller's role may declare this emergency.
fn admit_emergency(actor: &Actor<'_>, project: &Project, new: &Request) -> Result<(), Error> {
    let only_reads = !new.is_change();
    let lowest = if only_reads && project.has_emergency_reads {
        Some(Role::Developer)
    } else {
        project.emergency_role
    };
    if (lowest.is_some() && project.role_of(actor.policies()) >= lowest) || actor.is_administrator() {
        return Ok(());
    }

    // Name the setting that would allow it.
    let who = lowest.map_or("administrator", Role::name);
    let setting = match lowest {
        _ if only_reads => "developers-read",
        Some(_) => "developers",
        None => "maintainers",
    };
    Err(Error::refused(format!(
        "permission denied: in {0}, such emergencies are for {who}s. Ask for an approval instead. An administrator can change that \
         with 'conclave project update {0} -emergency={setting}'",
        project.name
    )))
}

/// Checks that the caller may open the request, and that it stays within their limits.
fn admit(ctx: &Context<'_>, actor: &Actor<'_>, project: &Project, new: &Request) -> Result<(), Error> {
    if new.reason.is_empty() {
        return Err(Error::invalid("a request needs a reason, which the maintainers will read"));
    }
    if new.is_change() && !new.is_emergency {
        // Otherwise a maintainer could propose as a service or as root, and approve as themselves.
        approver::person(actor, "propose a change")?;
    }

    let mut pending = 0;
    let mut kept = 0;
    Request::each(ctx, project, |other| {
        if other.requester_id != new.requester_id {
            return Ok(());
        }
        kept += 1;
        if other.is_pending(ctx.now_ms) && !new.is_emergency {
            pending += 1;
            if !new.is_change() && !other.is_change() && other.environment == new.environment {
                return Err(Error::invalid(format!(
                    "your request {} for this access is still pending: wait for it, or cancel it",
                    other.id
                )));
            }
        }
        Ok(())
    })?;

    if pending >= PENDING_MAX {
        return Err(Error::invalid(format!(
            "you have {PENDING_MAX} pending requests in this project: cancel some first"
        )));
    }
    if kept >= KEPT_MAX && !actor.is_administrator() {
        return Err(Error::invalid(format!(
            "you have made {KEPT_MAX} requests in this project within 90 days, which is the limit: ask a colleague"
        )));
    }
    Ok(())
}

pub fn decide(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    (project, id): (&str, &str),
    verdict: Verdict<'_>,
    payload: Payload<'_, DecisionRequest>,
) -> Result<Plan<ApprovalDetails>, Error> {
    let mut txn = Txn::default();
    let project = Project::require(ctx, &mut txn, project)?;
    let mut request = report::require(ctx, &mut txn, actor, &project, id)?;
    let mut proposal = request.proposal(ctx)?;
    let DecisionRequest { comment, .. } = payload.parse()?;
    let comment = single_line(comment, "comment")?;

    let mut warnings = Vec::new();
    let mut harms = Vec::new();
    let step = Some(Step { by: name_of(actor), at_ms: ctx.now_ms, comment });
    match (verdict, request.is_pending(ctx.now_ms)) {
        (Verdict::Approve(rights), true) => {
            let requester = Arc::new(approver::check(ctx, &mut txn, actor, &project, &request)?);
            project.environment(&request.environment)?;
            request.maker.join(actor.caller.maker());
            request.decided = step;
            match (&mut proposal, &request.subject) {
                (_, Subject::Share(change)) => {
                    change.check_requester(ctx, actor, &requester)?;
                    let policies = requester.policies.iter().map(String::as_str);
                    let plan = change.plan(ctx, actor, (&project.name, &request.environment), policies)?;
                    txn.append(plan.txn);
                    warnings.extend(plan.reply.warnings);
                    harms = plan.reply.harms;
                    if change.is_forced {
                        warnings.extend(std::mem::take(&mut harms).into_iter().map(|harm| harm.text));
                    }
                    crate::grant::track(ctx, &mut txn, || request.maker.clone())?;
                    request.written_state = ApprovalState::Applied;
                }
                (_, Subject::Sync { .. }) => {
                    let role = project.role_of(requester.policies.iter().map(String::as_str));
                    super::sync::plan_approval(ctx, &mut txn, actor, id, (role, &request.maker))?;
                    request.written_state = ApprovalState::Applied;
                }
                (Some(proposal), _) => {
                    proposal.require_rights(ctx, actor.mounts, rights)?;
                    harms = audience::promotion_harms(ctx, proposal.rows(ctx, actor.mounts, false)?.iter())?;
                    harms.extend(proposal.harms_for_approver(ctx, actor.mounts)?);
                    txn.append(apply(ctx, actor, rights, &mut request, proposal)?);
                    let rights = &Rights { caller: rights, table: actor.mounts };
                    let place = (&project, request.environment.as_str());
                    let effects = Effects::plan(ctx, actor, rights, place, proposal, &mut txn)?;
                    warnings.extend(
                        effects.updated.iter().map(|what| format!("The key is renamed in {what} too")),
                    );
                    warnings.extend(effects.warnings);
                }
                (None, _) => grant(ctx, &mut txn, &project, &mut request, &requester)?,
            }
        }
        (Verdict::Refuse, true) => {
            request.written_state = ApprovalState::Refused;
            request.decided = step;
        }
        (Verdict::Cancel, true) => {
            request.written_state = ApprovalState::Cancelled;
            request.decided = step;
        }
        (Verdict::Cancel, false) if request.can_be_cancelled(ctx.now_ms) => {
            txn.delete(timed::key(ctx.barrier, &request.id));
            request.written_state = ApprovalState::Ended;
            request.ended = step;
        }
        (_, false) => return Err(report::closed(&request, request.state(ctx)?)),
    }

    // A proposal's values are not kept once it is decided.
    if let Some(proposal) = &mut proposal {
        proposal.forget_values();
    }
    let shown = save(ctx, &mut txn, actor, &project, &request, proposal.as_ref())?;
    // The approver has seen the keys that the change removes.
    let mut reply = Reply { warnings, harms, consent: Consent::ToRemovedKeys, ..Reply::of(&shown) };
    if let (Verdict::Approve(_), Some(proposal)) = (verdict, &proposal) {
        read_rights::report(&mut reply, &proposal.writes());
    }
    Ok(Plan { txn, reply })
}

/// Gives the requester the temporary access that the request asks for.
fn grant(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    project: &Project,
    request: &mut Request,
    person: &ResolvedEntity,
) -> Result<(), Error> {
    request.written_state = ApprovalState::Active;
    let mut group_ids = Vec::new();
    for &role in Role::ALL {
        group_ids.push(member::role_group(ctx, project, role)?.id);
    }

    let is_member =
        person.direct_group_ids.iter().chain(&person.inherited_group_ids).any(|id| group_ids.contains(id));
    if !is_member {
        return Err(Error::invalid(format!(
            "{} is not a member of {}: add them first",
            request.requester, project.name
        )));
    }

    let access = TimedAccess {
        id: request.id.clone(),
        policy: project.reader_policy(&request.environment),
        group_ids,
        ends_ms: request.granted_until_ms().ok_or(Error::NotFound)?,
    };
    timed::plan_grant(ctx, txn, &person.entity.id, &access)
}

/// Marks a request as applied, and returns the writes of its proposal.
fn apply(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    rights: &Caller,
    request: &mut Request,
    proposal: &mut Proposal,
) -> Result<Txn, Error> {
    request.written_state = ApprovalState::Applied;
    let author = match request.is_emergency {
        true => format!("{}, in an emergency", request.requester),
        false => format!("{}, approved by {}", request.requester, name_of(actor)),
    };
    proposal.apply(ctx, actor.mounts, rights, &author, &request.requester_id)
}

/// Stores a request and its proposal, and queues the message for the webhook. Returns the request as the
/// caller sees it.
fn save(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    actor: &Actor<'_>,
    project: &Project,
    request: &Request,
    proposal: Option<&Proposal>,
) -> Result<ApprovalDetails, Error> {
    request.put(ctx, txn, project)?;
    if let Some(proposal) = proposal {
        request.put_proposal(ctx, txn, proposal)?;
    }
    notice::plan(ctx, txn, project, request)?;
    report::details(ctx, actor, project, request, request.written_state, proposal)
}

/// Returns the role of the caller's entity, ignoring the policies of the token itself.
fn own_role(actor: &Actor<'_>, project: &Project) -> Option<Role> {
    project.role_of(actor.caller.identity_policies().iter().map(String::as_str))
}

pub(crate) fn name_of(actor: &Actor<'_>) -> String {
    actor
        .entity()
        .map_or_else(|| actor.caller.requester("").name(), |entity| member::display_name(entity).to_owned())
}

/// Normalises a text that other people will read to a single line.
fn single_line(text: String, field: &str) -> Result<String, Error> {
    let text = bounded(text, field, TEXT_BYTES_MAX)?;
    let words =
        text.split(|sign: char| sign.is_whitespace() || sign.is_control()).filter(|word| !word.is_empty());
    Ok(words.collect::<Vec<_>>().join(" "))
}
