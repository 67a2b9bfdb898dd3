//! Plans the entity and the memberships of an invited person. The maker chooses the name and could use the
//! link themselves, so the name alone must not give any rights.

use conclave_access::identity::{ResolvedEntity, entity, former, oidc};
use conclave_access::mfa::enrolment::Enrolment;
use conclave_access::policy::{self, Rule};
use conclave_access::{mfa, person, principals};
use conclave_api::identity::EntitySettings;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_system::invitation::Invitation;

use super::standing::ADMINISTRATOR;
use crate::Draft;
use crate::project::team::Team;
use crate::project::{Project, member, parse_role, sponsor};

/// The rule of the `default` policy that uses a person's name. It is harmless, because it leads only to the
/// caller's own entity.
const OWN_ENTITY: &str = "identity/entity/name/{{identity.entity.name}}";

/// Adds the new account to `draft`, except for its password and second factor. For a reset link, only removes
/// the account's old second factors.
pub fn plan(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    mount: &Mount,
    invitation: &Invitation,
) -> Result<Enrolment, Error> {
    if let Some(reset) = &invitation.reset {
        draft.step(ctx, "identity", |ctx, _, txn| mfa::forget_entity(ctx, txn, &reset.entity_id))?;
        return draft.read(ctx, |ctx| Enrolment::of(ctx, mount, &reset.entity_id));
    }

    let Invitation { name, sponsors, .. } = invitation;
    let id = draft.step(ctx, "identity", |ctx, mounts, txn| {
        require_free(ctx, mounts, name)?;
        principals::detach_names(ctx, txn, mounts, mount, name)?;
        let entity = person::create(ctx, txn, mount, name, Some(name))?;
        sponsor::put_account(ctx, txn, &entity.id, sponsors)?;
        Ok(entity.id)
    })?;

    if invitation.is_for_administrator() {
        let settings =
            EntitySettings { policies: Some(vec![ADMINISTRATOR.to_owned()]), ..EntitySettings::default() };
        draft.identity(ctx, &settings.to_body(), |ctx, _, payload| entity::update(ctx, &id, payload))?;
    }
    for project in invitation.projects.keys() {
        let project = draft.step(ctx, "sys/projects", |ctx, _, txn| Project::require(ctx, txn, project))?;
        member::set(ctx, draft, &project, &id, Some(parse_role(&invitation.role)?), sponsors)?;
    }
    for team in invitation.teams.keys() {
        Team::named(ctx, team)?.add_invited(ctx, draft, &id)?;
    }

    // Only an administrator may choose a name that gives rights. An invitation has no sponsors only if an
    // administrator has made it.
    draft.read(ctx, |ctx| {
        if !sponsors.is_empty()
            && let Some(reason) = meaning_of_name(ctx, name, &id)?
        {
            return Err(Error::refused(format!("only an administrator can invite {name}: {reason}")));
        }
        Enrolment::of(ctx, mount, &id)
    })
}

fn require_free(ctx: &Context<'_>, mounts: &MountTable, name: &str) -> Result<(), Error> {
    let Some((id, found)) = person::matches(ctx, mounts, name)?.pop_first() else { return Ok(()) };
    Err(Error::invalid(match found {
        person::Match::Entity(entity) if entity.has_lost_account() => format!(
            "a deleted user has the name {name}. An administrator can restore that user from the trash, or free the name \
             with: conclave delete identity/entity/id/{id}"
        ),
        _ => format!(
            "somebody has the name {name} already. If that is the same person, add them as a member without an invitation. \
             Otherwise, choose another name"
        ),
    }))
}

/// Returns a reason why this unused name alone might give its holder rights, or `None` if there is no such
/// reason.
fn meaning_of_name(ctx: &Context<'_>, name: &str, entity_id: &str) -> Result<Option<String>, Error> {
    if !former::named(ctx, name, None)?.is_empty() {
        return Ok(Some("somebody else has had this name".to_owned()));
    }

    let who = ResolvedEntity::load(ctx.view, ctx.barrier, entity_id)?.ok_or(Error::NotFound)?;
    let uses_name = |rule: &Rule| {
        !rule.capabilities.denies()
            && rule.path.text() != OWN_ENTITY
            && rule.path.variables().any(|variable| variable.value(&who.subject) == Ok(name))
    };
    for held in who.policies.iter().map(String::as_str).chain([policy::name::DEFAULT]) {
        let found = policy::store::named(ctx.view, ctx.barrier, held)?;
        let may_use_name = found
            .is_some_and(|found| found.policy.document.is_some() || found.policy.rules.iter().any(uses_name));
        if may_use_name {
            return Ok(Some(format!("the policy {held} can give rights by a person's name")));
        }
    }

    let scope = oidc::scope_with_name(ctx, &who.subject)?;
    Ok(scope.map(|scope| format!("other services log people in by their name here (OIDC scope {scope})")))
}
