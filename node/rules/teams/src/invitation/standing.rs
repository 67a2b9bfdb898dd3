//! Decides whether an invitation still works. An invitation acts for its maker, so it works only while the
//! maker could create it again.

use conclave_access::identity::{self, ResolvedEntity};
use conclave_access::policy::iam::Origin;
use conclave_access::policy::{self, Acl, Caller, Right};
use conclave_access::review::lock_out;
use conclave_access::token::{self, TokenEntry};
use conclave_api::teams::{InvitationState, InvitationSummary};
use conclave_faults::{Bug, planted};
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, MountTable, Operation};
use conclave_logins::{METHODS, invited};
use conclave_proto::log::Txn;
use conclave_system::invitation::{Invitation, Reset};

use crate::project::team::{self, Team};
use crate::project::{PassedOn, Project, parse_role};

/// The name of the administrators' role in invitations, and of their policy.
pub const ADMINISTRATOR: &str = "administrator";

/// Updates the names of an invitation's projects, which may have been renamed since it was stored.
pub fn with_present_names(ctx: &Context<'_>, mut invitation: Invitation) -> Result<Invitation, Error> {
    for (name, id) in std::mem::take(&mut invitation.projects) {
        let candidates = [Project::find(ctx, &name)?, Project::find_fixed(ctx, &name)?];
        let same = candidates.into_iter().flatten().find(|found| found.value.id == id);
        invitation.projects.insert(same.map_or(name, |found| found.value.name), id);
    }
    Ok(invitation)
}

/// Returns an invitation's state. Makes `txn` require that the maker's rights stay unchanged.
pub fn state(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mounts: &MountTable,
    invitation: &Invitation,
) -> Result<InvitationState, Error> {
    let now_ms = ctx.view.clock_jump().time_for_issued(invitation.created_ms, ctx.now_ms);
    if !invitation.is_pending(now_ms) {
        return Ok(if invitation.accepted_ms.is_some() {
            InvitationState::Accepted
        } else {
            InvitationState::Expired
        });
    }

    for (name, id) in &invitation.projects {
        if Project::find(ctx, name)?.is_none_or(|found| found.value.id != *id) {
            return Ok(InvitationState::Suspended);
        }
    }
    for (name, id) in &invitation.teams {
        if Team::by_id(ctx, id)?.is_none_or(|team| team.name() != name) {
            return Ok(InvitationState::Suspended);
        }
    }
    if let Some(reset) = &invitation.reset
        && !awaits_reset(ctx, mounts, invitation, reset)?
    {
        return Ok(InvitationState::Suspended);
    }
    maker_state(ctx, txn, mounts, invitation)
}

/// Whether the account is still as the reset has left it. No precondition is added, because accepting the
/// link requires the user and the entity anyway.
fn awaits_reset(
    ctx: &Context<'_>,
    mounts: &MountTable,
    invitation: &Invitation,
    reset: &Reset,
) -> Result<bool, Error> {
    let Some(mount) = mounts.iter().find(|mount| mount.uuid() == invitation.mount_uuid) else {
        return Ok(false);
    };
    let entity = identity::entity_by_alias(ctx, mount.accessor(), &invitation.name)?.map(|found| found.value);
    let is_same = entity.is_some_and(|entity| {
        entity.id == reset.entity_id && !entity.disabled && entity.not_before_ms == Some(reset.not_before_ms)
    });
    Ok(is_same && invited::has_password(ctx, mount, &invitation.name)? == Some(false))
}

/// Returns `Open` if the maker could still create the invitation, after a new login or with the original
/// token. Otherwise returns `Suspended`.
pub fn maker_state(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mounts: &MountTable,
    invitation: &Invitation,
) -> Result<InvitationState, Error> {
    if planted::is(Bug::InviterNotRechecked) || outlasts_token(ctx, txn, mounts, invitation)? {
        return Ok(InvitationState::Open);
    }

    require(ctx, txn, token::token_key(ctx.barrier, &invitation.token_hash))?;
    let token = token::find(ctx.view, ctx.barrier, &invitation.token_hash, ctx.now_ms)?;
    let is_open = token.map_or(Ok(false), |token| could_make(ctx, txn, mounts, &token.entry, invitation))?;
    Ok(if is_open { InvitationState::Open } else { InvitationState::Suspended })
}

/// Whether the maker would still have the right to invite after a new login. A root token counts as lasting,
/// because it is meant to be revoked once it has invited somebody.
pub fn outlasts_token(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mounts: &MountTable,
    invitation: &Invitation,
) -> Result<bool, Error> {
    // Model the token of a new login. It keeps only the policies that the login method would give again.
    let mut next = invitation.token.clone();
    next.parent = None;
    let mut given = Vec::new();
    if let Some(origin) = &next.login
        && let Some(mount) = mounts.iter().find(|mount| mount.uuid() == origin.mount_uuid)
        && let Some(method) = METHODS.of(mount)
    {
        match method.renewal_terms(ctx, origin, &next) {
            Ok(terms) => {
                txn.preconditions.push(terms.unchanged);
                given.extend(terms.params.policies);
            }
            Err(Error::Invalid(_) | Error::Denied) => {}
            Err(fault) => return Err(fault),
        }
    }

    next.policies.retain(|name| name == policy::name::ROOT || given.contains(name));
    // The login would also get the denials that its user or role has been given since.
    next.limits.denying.extend(given.into_iter().filter(|name| name != policy::name::ROOT));
    could_make(ctx, txn, mounts, &next, invitation)
}

/// Whether a token with this entry could create the invitation now. An invitation without sponsors needs an
/// administrator. Makes `txn` require the policies and the entity that this depends on.
fn could_make(
    ctx: &Context<'_>,
    txn: &mut Txn,
    mounts: &MountTable,
    entry: &TokenEntry,
    invitation: &Invitation,
) -> Result<bool, Error> {
    let Some(acl) = token::acl_of(ctx.view, ctx.barrier, ctx.now_ms, entry)? else { return Ok(false) };
    require(ctx, txn, policy::store::epoch_key())?;

    let mut policies = entry.policies.clone();
    let mut person = None;
    if !entry.entity_id.is_empty() {
        let found = ResolvedEntity::load(ctx.view, ctx.barrier, &entry.entity_id)?;
        let Some(found) = found.filter(|found| found.entity.admits(entry.created_ms)) else {
            return Ok(false);
        };
        txn.preconditions.extend(found.preconditions.iter().cloned());
        policies.extend_from_slice(entry.limits.identity_policies(Some(&found)));
        person = Some(found);
    }

    if !rights(invitation).iter().all(|right| acl.holds(right)) {
        return Ok(false);
    }
    if lock_out::administers(&acl, policies.iter().map(String::as_str)) {
        return Ok(true);
    }
    if invitation.sponsors.is_empty() {
        return Ok(false);
    }

    match token::caller_of(ctx, mounts, (entry, person.as_ref()), acl, Origin::default()) {
        Ok(maker) => may_pass_on_role(ctx, mounts, &maker, invitation),
        // An ancestor of the token has ended, and the token with it.
        Err(Error::Denied) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether the maker is denied none of the secrets that the invited person would read.
fn may_pass_on_role(
    ctx: &Context<'_>,
    mounts: &MountTable,
    maker: &Caller,
    invitation: &Invitation,
) -> Result<bool, Error> {
    for name in invitation.projects.keys() {
        let Some(project) = Project::find(ctx, name)? else { return Ok(false) };
        let passed = PassedOn::by_role(ctx, mounts, &project.value, parse_role(&invitation.role)?)?;
        if passed.find_denied(ctx, mounts, maker)?.is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Makes `txn` require that the record at `key` stays unchanged, or stays absent.
fn require(ctx: &Context<'_>, txn: &mut Txn, key: Vec<u8>) -> Result<(), Error> {
    let revision = ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision);
    txn.require(key, revision);
    Ok(())
}

/// Returns the rights that the invitation's maker needs.
pub fn rights(invitation: &Invitation) -> Vec<Right> {
    if invitation.reset.is_some() {
        return vec![
            Right::new(Operation::Write, format!("identity/reset/{}", invitation.name)).with_sudo(true),
        ];
    }
    if invitation.is_for_administrator() {
        return vec![Right::new(Operation::Write, format!("sys/policies/acl/{ADMINISTRATOR}"))];
    }

    let for_projects = invitation.projects.keys().map(|project| right_to_add(project, &invitation.name));
    let for_teams = invitation.teams.keys().map(|name| team::right_to_change(name));
    for_projects.chain(for_teams).collect()
}

pub fn right_to_add(project: &str, name: &str) -> Right {
    Right::new(Operation::Write, format!("sys/projects/{project}/members/{name}"))
}

/// Whether the holder of `acl` may see and revoke an invitation. Each project decides who joins it, so the
/// right in one of the invitation's projects is enough.
pub fn is_managed_by(acl: &Acl, invitation: &Invitation) -> bool {
    rights(invitation).iter().any(|right| acl.holds(right))
}

pub fn show(invitation: &Invitation, state: InvitationState) -> InvitationSummary {
    let login = invitation.token.login.as_ref().filter(|login| !login.method.has_roles());
    InvitationSummary {
        id: invitation.id.clone(),
        name: invitation.name.clone(),
        projects: invitation.projects.keys().cloned().collect(),
        role: invitation.role.clone(),
        teams: invitation.teams.keys().cloned().collect(),
        invited_by: login.map_or(&invitation.maker.name, |login| &login.alias).clone(),
        creation_time: time_text(invitation.created_ms),
        expire_time: time_text(invitation.expires_ms),
        state: state.into(),
        reset: invitation.reset.is_some(),
    }
}
