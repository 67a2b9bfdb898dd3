//! `sys/invitations`: creates, lists and revokes invitations. The caller needs the right to add members to
//! the invitation's projects.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::method;
use conclave_access::policy::terms::Terms;
use conclave_access::policy::{self, Acl, Subject};
use conclave_access::review::lock_out;
use conclave_api::teams::{
    InvitationFilter, InvitationLink, InvitationState, InvitationSummary, Invitations, InviteRequest, Role,
};
use conclave_kernel::restore::end_rolled_back;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, base62};
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use conclave_schema::payload::Payload;
use conclave_system::invitation::{CODE_PREFIX, Invitation};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::account;
use super::standing::{self, ADMINISTRATOR};
use crate::project::team::Team;
use crate::project::{PassedOn, Project, checked_name, parse_role, sponsor};
use crate::{Actor, Draft};

/// The role in an invitation that names only teams.
const TEAM_MEMBER: &str = "member";
const CODE_CHARS: usize = 32;
pub(super) const DAY_S: u64 = 86_400;
const TTL_S_DEFAULT: u64 = 7 * DAY_S;
const TTL_S_MAX: u64 = 30 * DAY_S;
/// Maximum number of people, of projects, and of teams in one request.
const LISTED_MAX: usize = 50;
/// Maximum number of people times projects and teams in one request.
const MEMBERSHIPS_MAX: usize = 500;
/// Maximum number of stored invitations, including used and expired ones.
const STORED_MAX: usize = 5_000;
/// Maximum number of stored invitations that have a sponsor in common with a new invitation.
const STORED_BY_SPONSOR_MAX: usize = 200;

const ADMINISTRATOR_POLICY: &str = r#"# Invited administrators have this policy.
path "*" {
  capabilities          = ["create", "read", "update", "patch", "delete", "list", "scan", "subscribe", "sudo"]
  subscribe_event_types = ["*"]
}
"#;

pub fn create(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    payload: Payload<'_, InviteRequest>,
) -> Result<Plan<Invitations<InvitationLink>>, Error> {
    let request = payload.parse()?;
    check_count(&request.names, "names")?;
    let names = request.names.iter().map(|name| user_name(name)).collect::<Result<BTreeSet<_>, _>>()?;
    let first = names.first().ok_or_else(|| Error::invalid("name at least one person to invite"))?;

    let mut draft = Draft::of(actor);
    let (common, mount) = build_template(ctx, actor, &mut draft, first, &request)?;
    if names.len() * (common.projects.len() + common.teams.len()) > MEMBERSHIPS_MAX {
        return Err(Error::invalid(format!(
            "the number of people times the number of projects and teams can be at most {MEMBERSHIPS_MAX}: invite fewer \
             people at a time"
        )));
    }

    let earlier = pending_within_limits(ctx, &common, &names)?;
    let mut rows = Vec::new();
    for name in &names {
        let mut invitation = Invitation { name: name.clone(), ..common.clone() };
        rows.push(new_link(ctx, &mut invitation));
        standing::rights(&invitation).iter().try_for_each(|right| actor.acl().require(right))?;
        for old in earlier.iter().filter(|old| old.name == *name && old.reset.is_none()) {
            replace(ctx, actor, &mut draft, old, &invitation)?;
        }

        // Plan the account's creation in a draft that is thrown away, so that no link is made that would be refused
        // when it is used.
        draft.step(ctx, "sys/invitations", |ctx, _, txn| {
            let mut rehearsal = Draft::of(actor);
            let enrolment = account::plan(ctx, &mut rehearsal, &mount, &invitation)?;
            rehearsal.read(ctx, |ctx| enrolment.enforce(ctx))?;
            invitation.put(ctx, txn)
        })?;
    }

    check_maker(ctx, actor, &mut draft, &common)?;
    Ok(draft.finish(Reply::of(&Invitations { invitations: rows })))
}

/// Generates a code, sets the invitation's ID from it, and returns the link. Only the response contains the
/// code.
pub(super) fn new_link(ctx: &mut Context<'_>, invitation: &mut Invitation) -> InvitationLink {
    let code = Zeroizing::new(format!("{CODE_PREFIX}{}", base62::random(CODE_CHARS, ctx.rng)));
    invitation.id = Invitation::id_of(ctx.barrier, &code);
    let link = Zeroizing::new(["/ui/invite#", code.as_str()].concat());
    InvitationLink { invitation: standing::show(invitation, InvitationState::Open), code, link }
}

/// Checks that the maker's rights can be verified again when the link is used. Warns if those rights end
/// with the maker's token.
pub(super) fn check_maker(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    draft: &mut Draft<'_>,
    invitation: &Invitation,
) -> Result<(), Error> {
    if standing::maker_state(ctx, &mut Txn::default(), actor.mounts, invitation)? != InvitationState::Open {
        return Err(Error::invalid(
            "the rights of this token cannot be checked again later: log in as yourself to make links",
        ));
    }
    if !standing::outlasts_token(ctx, &mut Txn::default(), actor.mounts, invitation)? {
        let warning = "Only this token permits you to create links, so they stop working when it expires or you log out";
        draft.warnings.push(warning.to_owned());
    }
    Ok(())
}

fn check_count(list: &[String], field: &str) -> Result<(), Error> {
    if list.len() > LISTED_MAX {
        return Err(Error::invalid(format!("give at most {LISTED_MAX} {field} at a time")));
    }
    Ok(())
}

fn user_name(typed: &str) -> Result<String, Error> {
    method::subject(typed.trim()).map_err(|_| {
        Error::invalid(format!(
            "{:?} cannot be a username: use letters (a-z), digits and _, with . or - between them, as in ann.smith. Of \
             an e-mail address, take the part before the @",
            typed.chars().take(64).collect::<String>()
        ))
    })
}

/// Builds the invitation for `name`, without an ID, as the template for all invited people. Adds the login
/// mount and the administrators' policy to `draft` where needed, and also returns that mount.
fn build_template(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    draft: &mut Draft<'_>,
    name: &str,
    request: &InviteRequest,
) -> Result<(Invitation, Mount), Error> {
    let named = request.projects.get()?;
    check_count(&named, "projects")?;
    let teams = requested_teams(ctx, actor, request)?;
    let role = match (request.administrator, named.is_empty()) {
        (true, true) if request.role.is_none() => {
            ensure_administrator_policy(ctx, actor, draft)?;
            ADMINISTRATOR
        }
        (true, _) => {
            return Err(Error::invalid("an administrator manages all projects: name no project and no role"));
        }
        (false, true) if !teams.is_empty() && request.role.is_none() => TEAM_MEMBER,
        (false, true) => return Err(Error::invalid("name at least one project, or invite an administrator")),
        (false, false) => match &request.role {
            Some(role) => parse_role(role.as_str())?.name(),
            None => Role::Developer.name(),
        },
    };

    let mut projects = BTreeMap::new();
    let mut sponsors = BTreeSet::new();
    for project in &named {
        // The right is checked first, so that the refusal does not reveal which projects exist.
        let present = present_name(ctx, checked_name("project", project)?)?;
        if !actor.acl().holds(&standing::right_to_add(&present, name)) {
            return Err(Error::refused(format!(
                "permission denied: only a maintainer of {project} can invite to it"
            )));
        }
        let project = draft.step(ctx, "sys/projects", |ctx, _, txn| Project::require(ctx, txn, project))?;
        PassedOn::by_role(ctx, actor.mounts, &project, parse_role(role)?)?.check(ctx, actor)?;
        sponsors.extend(sponsor::given_by(ctx, actor, &project)?);
        draft.warnings.extend(approval_warning(actor, &project));
        projects.insert(project.name, project.id);
    }

    let mount = draft.ensure_mount(ctx, actor, "auth/userpass/", "userpass")?;
    let blank = blank(ctx, actor, &mount, name, request.ttl.get()?.unwrap_or(TTL_S_DEFAULT))?;
    Ok((Invitation { projects, role: role.to_owned(), teams, sponsors, ..blank }, mount))
}

/// Returns the group IDs of the teams that a request names, by the teams' names.
fn requested_teams(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    request: &InviteRequest,
) -> Result<BTreeMap<String, String>, Error> {
    if request.teams.is_empty() {
        return Ok(BTreeMap::new());
    }

    actor.require_administrator("invite to a team")?;
    check_count(&request.teams, "teams")?;
    if request.administrator {
        return Err(Error::invalid("an administrator manages all projects: name no team"));
    }

    request.teams.iter().map(|name| Ok((name.clone(), Team::named(ctx, name)?.group.id))).collect()
}

/// Returns the present name of a project that may have been renamed, or `typed` if there is no such project.
fn present_name(ctx: &Context<'_>, typed: &str) -> Result<String, Error> {
    Ok(Project::find(ctx, typed)?.map_or_else(|| typed.to_owned(), |found| found.value.name))
}

fn approval_warning(actor: &Actor<'_>, project: &Project) -> Option<String> {
    let demands_approval =
        project.environments.iter().any(|one| project.approves_changes(actor.mounts, &one.name));
    if !demands_approval || actor.is_administrator() {
        return None;
    }

    Some(format!(
        "Where {0} demands approval, you cannot approve the changes of people whom you invite, since you could use their \
         links yourself. After they have joined, an administrator can lift that: conclave project member confirm {0} PERSON",
        project.name
    ))
}

/// Builds an invitation that has no ID, projects, role or teams yet.
pub(super) fn blank(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    mount: &Mount,
    name: &str,
    ttl_s: u64,
) -> Result<Invitation, Error> {
    if !(1..=TTL_S_MAX).contains(&ttl_s) {
        return Err(Error::invalid(format!("ttl must be between 1 second and {} days", TTL_S_MAX / DAY_S)));
    }
    Ok(Invitation {
        id: String::new(),
        name: name.to_owned(),
        mount_uuid: mount.uuid().to_owned(),
        projects: BTreeMap::new(),
        role: String::new(),
        teams: BTreeMap::new(),
        sponsors: BTreeSet::new(),
        maker: actor.caller.maker(),
        token: (*actor.caller.entry).clone(),
        token_hash: actor.caller.hash(),
        created_ms: ctx.now_ms,
        expires_ms: ctx.now_ms + ttl_s * 1_000,
        accepted_ms: None,
        reset: None,
    })
}

/// Creates the `administrator` policy. An existing policy of this name is left as it is, but must make its
/// holders administrators.
fn ensure_administrator_policy(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    draft: &mut Draft<'_>,
) -> Result<(), Error> {
    actor.require_administrator("invite an administrator")?;
    draft.step(ctx, &format!("sys/policies/acl/{ADMINISTRATOR}"), |ctx, _, txn| {
        let Some(present) = policy::store::named(ctx.view, ctx.barrier, ADMINISTRATOR)? else {
            txn.append(policy::store::plan_write(ctx, ADMINISTRATOR, ADMINISTRATOR_POLICY, &Terms::default())?.1);
            return Ok(());
        };
        let acl = Acl::compile(&[present], &Subject::default(), ctx.now_ms)?;
        if !lock_out::administers(&acl, [ADMINISTRATOR].into_iter()) {
            return Err(Error::invalid(format!(
                "a policy named {ADMINISTRATOR} exists, and does not let its holders write policies: widen or delete it"
            )));
        }
        Ok(())
    })
}

/// Returns the pending invitations for these names. Fails if the new invitations would exceed the limits.
pub(super) fn pending_within_limits(
    ctx: &Context<'_>,
    new: &Invitation,
    names: &BTreeSet<String>,
) -> Result<Vec<Invitation>, Error> {
    let mut pending = Vec::new();
    let mut all = names.len();
    let mut own = names.len();
    Invitation::each(ctx, |old| {
        all += 1;
        own += usize::from(!old.sponsors.is_disjoint(&new.sponsors));
        if old.is_pending(ctx.now_ms) && names.contains(&old.name) {
            pending.push(standing::with_present_names(ctx, old)?);
        }
        Ok(())
    })?;

    if all > STORED_MAX || own > STORED_BY_SPONSOR_MAX {
        return Err(Error::invalid(format!(
            "a cluster keeps at most {STORED_MAX} recent invitations, and {STORED_BY_SPONSOR_MAX} of a maintainer: revoke \
             some, or give the role to an OIDC or LDAP group"
        )));
    }
    Ok(pending)
}

/// Deletes a person's earlier invitation. Only one link can create the account, so the new invitation must
/// cover all projects and teams of an earlier one that is still open.
fn replace(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    draft: &mut Draft<'_>,
    old: &Invitation,
    new: &Invitation,
) -> Result<(), Error> {
    let name = &old.name;
    let is_wider = old.projects.keys().all(|project| new.projects.contains_key(project))
        && old.teams.keys().all(|team| new.teams.contains_key(team));
    let is_covered = new.is_for_administrator() || (is_wider && !old.is_for_administrator());
    if !is_covered && standing::state(ctx, &mut Txn::default(), actor.mounts, old)? == InvitationState::Open {
        return Err(Error::invalid(format!(
            "{name} has an open invitation to other projects or teams: add them as a member once they have accepted it, \
             invite them to all at once, or have it revoked ('conclave invitation revoke {name}')"
        )));
    }

    draft.warnings.push(format!("The earlier link for {name} no longer works"));
    draft.step(ctx, "sys/invitations", |ctx, _, txn| Invitation::delete(ctx, txn, &old.id))
}

pub fn list(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    query: &Map<String, Value>,
) -> Result<Reply<Invitations<InvitationSummary>>, Error> {
    let project =
        InvitationFilter::parse(query)?.project.map(|typed| present_name(ctx, &typed)).transpose()?;
    let mut rows = BTreeMap::new();
    Invitation::each(ctx, |one| {
        let one = standing::with_present_names(ctx, one)?;
        let is_meant = project.as_ref().is_none_or(|project| one.projects.contains_key(project));
        if is_meant && standing::is_managed_by(actor.acl(), &one) {
            let row = standing::show(&one, standing::state(ctx, &mut Txn::default(), actor.mounts, &one)?);
            rows.insert((one.name, one.created_ms, one.id), row);
        }
        Ok(())
    })?;
    Ok(Reply::of(&Invitations { invitations: rows.into_values().collect() }))
}

pub fn revoke(ctx: &Context<'_>, actor: &Actor<'_>, id: &str) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    // A restore may have removed the invitation because it is newer than the backup. Undoing that restore
    // must not bring it back.
    end_rolled_back(ctx.view, &mut txn, &Invitation::key(ctx.barrier, id))?;
    if !txn.is_empty() && Invitation::load(ctx, id)?.is_none() {
        return Ok(Plan { txn, reply: Reply::no_content() });
    }

    let found = Invitation::load(ctx, id)?.ok_or(Error::NotFound)?;
    let invitation = standing::with_present_names(ctx, found.value)?;
    if !standing::is_managed_by(actor.acl(), &invitation) {
        return Err(Error::NotFound);
    }
    if invitation.accepted_ms.is_some() {
        let name = invitation.name;
        if invitation.reset.is_some() {
            return Err(Error::invalid(format!(
                "this reset link was already used. If that was a stranger, lock them out with 'conclave auth reset {name}'"
            )));
        }
        return Err(Error::invalid(format!(
            "this invitation was already used: remove the member {name}, or remove the account with 'conclave identity \
             offboard {name}'"
        )));
    }

    Invitation::delete(ctx, &mut txn, id)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}
