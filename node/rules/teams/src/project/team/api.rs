//! `sys/teams` and `sys/memberships`: who is in which team, and which roles that gives them.

use conclave_access::identity::{self, ResolvedEntity, Selector};
use conclave_access::person::{self, Match, display_name};
use conclave_access::policy::Right;
use conclave_api::identity::GroupRequest;
use conclave_api::teams::{
    Membership, Memberships, Role, TeamDetails, TeamList, TeamMember, TeamMode, TeamRequest, TeamRole,
};
use conclave_kernel::{Context, Error, Operation, Plan, Reply};
use conclave_schema::payload::Payload;

use super::{Team, end_lost_access, group_name, name_of, resolve, role, roles_among};
use crate::actor::Actor;
use crate::draft::Draft;
use crate::project::Project;
use crate::project::member::{self, MEMBERS_MAX};
use crate::project::precedence::RoleCheck;

/// Maximum number of people in one request.
const LISTED_MAX: usize = 100;

pub fn list(ctx: &Context<'_>, actor: &Actor<'_>) -> Result<Reply<TeamList>, Error> {
    let can_manage = actor.is_administrator();
    // Maintainers see all teams, because they must know whom a team's role would let in.
    let mut sees_all = can_manage;
    Project::each(ctx, |project| {
        sees_all |= project.role_of(actor.policies()) == Some(Role::Maintainer);
        Ok(())
    })?;

    let mut teams = Vec::new();
    let mut warnings = Vec::new();
    for team in Team::all(ctx)? {
        if sees_all || actor.entity().is_some_and(|own| own.group_ids.contains(&team.group.id)) {
            let shown = show(ctx, actor, &team)?;
            if shown.members.len() > MEMBERS_MAX || !team.group.member_group_ids.is_empty() {
                warnings.push(format!("The group {} may have more people than are shown", team.group.name));
            }
            teams.push((shown.name.clone(), shown));
        }
    }
    Ok(Reply { warnings, ..Reply::of(&TeamList { teams: teams.into_iter().collect(), can_manage }) })
}

fn show(ctx: &Context<'_>, actor: &Actor<'_>, team: &Team) -> Result<TeamDetails, Error> {
    let mut members = Vec::new();
    for entity_id in identity::member_ids(ctx, &team.group.id, MEMBERS_MAX)? {
        let Some(entity) = identity::entity(ctx, &entity_id)?.map(|found| found.value) else { continue };
        members.push(TeamMember {
            name: display_name(&entity).to_owned(),
            entity_id,
            disabled: entity.disabled || entity.has_lost_account(),
        });
    }
    members.sort_by_cached_key(|one| one.name.to_lowercase());
    let projects = visible_roles(ctx, actor, &team.group.parent_group_ids)?;
    Ok(TeamDetails { name: team.name().to_owned(), members, projects })
}

fn visible_roles(ctx: &Context<'_>, actor: &Actor<'_>, group_ids: &[String]) -> Result<Vec<TeamRole>, Error> {
    Ok(roles_among(ctx, group_ids)?
        .into_iter()
        .filter(|(project, _)| actor.acl().holds(&Right::new(Operation::Read, project.path())))
        .map(|(project, role)| TeamRole { project: project.name, role: role.into() })
        .collect())
}

/// Checks that the caller may change or delete a team, and returns the name of the team's group.
fn require_rights(actor: &Actor<'_>, operation: Operation, team: &str) -> Result<String, Error> {
    let group = group_name(team)?;
    actor.require_administrator("create, change or delete a team")?;
    actor.acl().require(&Right::new(operation, format!("identity/group/name/{group}")))?;
    Ok(group)
}

pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    name: &str,
    payload: Payload<'_, TeamRequest>,
) -> Result<Plan<TeamDetails>, Error> {
    let group = require_rights(actor, Operation::Write, name)?;
    let TeamRequest { mode, add, remove } = payload.parse()?;
    if add.len() + remove.len() > LISTED_MAX {
        return Err(Error::invalid(format!("name at most {LISTED_MAX} people at a time")));
    }

    let exists = identity::group_by_name(ctx, &group)?.is_some();
    let roles = match mode.known_or(if exists { TeamMode::Update } else { TeamMode::Create }) {
        Some(TeamMode::Update) => roles_among(ctx, &Team::named(ctx, name)?.group.parent_group_ids)?,
        Some(TeamMode::Create) if exists => {
            return Err(Error::invalid(format!(
                "the team {name} exists. To add people: conclave team add {name} PERSON"
            )));
        }
        Some(TeamMode::Create) => Vec::new(),
        None => return Err(Error::invalid("mode must be create or update")),
    };

    let mut draft = Draft::of(actor);
    let mut change = GroupRequest::default();
    for typed in &add {
        change.add_member_entity_ids.push(member::newcomer(ctx, &mut draft, typed)?.id);
    }
    let leavers =
        remove.iter().map(|typed| leaver(ctx, actor, name, typed)).collect::<Result<Vec<_>, _>>()?;
    change.remove_member_entity_ids = leavers.iter().map(|person| person.entity.id.clone()).collect();
    draft.write_group(ctx, Selector::Name(&group), &change.to_body())?;

    let mut role_check = RoleCheck::default();
    for id in &change.add_member_entity_ids {
        let person = resolve(ctx, &draft, id)?.ok_or(Error::NotFound)?;
        draft.warnings.extend(member::invitation_warning(ctx, actor, &person.entity)?);
        draft.warnings.extend(role::check(ctx, actor, &mut role_check, person)?);
    }
    for person in &leavers {
        after_leaving(ctx, &mut draft, person, &roles)?;
    }

    let shown = draft.read(ctx, |ctx| show(ctx, actor, &Team::named(ctx, name)?))?;
    if !add.is_empty() && shown.members.len() > MEMBERS_MAX {
        return Err(Error::invalid(format!("a team has at most {MEMBERS_MAX} members: create another team")));
    }
    Ok(draft.finish(Reply::of(&shown)))
}

/// Finds a person who is to leave a team. Fails if they are not a direct member of it.
fn leaver(ctx: &Context<'_>, actor: &Actor<'_>, team: &str, typed: &str) -> Result<ResolvedEntity, Error> {
    let id = Team::named(ctx, team)?.group.id;
    let unknown = match find(ctx, actor, typed) {
        Ok(Some(person)) if person.direct_group_ids.contains(&id) => return Ok(person),
        other => other.err(),
    };

    for member_id in identity::member_ids(ctx, &id, MEMBERS_MAX)? {
        let member = ResolvedEntity::load(ctx.view, ctx.barrier, &member_id)?;
        if let Some(deleted) = member.filter(|one| person::is_deleted_user(&one.entity, typed)) {
            return Ok(deleted);
        }
    }
    Err(unknown.unwrap_or_else(|| {
        Error::invalid(format!("{typed:?} is not in the team {team}: 'conclave team list' shows its members"))
    }))
}

/// Finds a person's entity. Returns `None` if the person has a login, but no entity yet.
fn find(ctx: &Context<'_>, actor: &Actor<'_>, typed: &str) -> Result<Option<ResolvedEntity>, Error> {
    match person::find(ctx, actor.mounts, typed)? {
        Match::Entity(entity) => ResolvedEntity::load(ctx.view, ctx.barrier, &entity.id),
        Match::Login(..) => Ok(None),
    }
}

/// Ends the temporary access that a person loses by leaving a team, and warns of what they keep in the team's
/// projects.
fn after_leaving(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    before: &ResolvedEntity,
    roles: &[(Project, Role)],
) -> Result<(), Error> {
    end_lost_access(ctx, draft, before)?;
    let after = resolve(ctx, draft, &before.entity.id)?.ok_or(Error::NotFound)?;
    let name = display_name(&after.entity);
    for (project, lost) in roles {
        let left = member::role_of(project, &after);
        if let Some(role) = left {
            draft.warnings.push(format!(
                "{name:?} stays a {role} of {}, by name or through another team or group",
                project.name
            ));
        }
        if *lost == Role::Maintainer
            && left != Some(Role::Maintainer)
            && let Some(warning) = member::left_open(ctx, project)?
        {
            draft.warnings.push(format!("{name:?} maintained {}. {warning}", project.name));
        }
    }
    Ok(())
}

/// Deletes a team. Its group goes to the trash, from which it can come back with its members and roles.
pub fn delete(ctx: &mut Context<'_>, actor: &Actor<'_>, name: &str) -> Result<Plan, Error> {
    require_rights(actor, Operation::Delete, name)?;
    let id = Team::named(ctx, name)?.group.id;
    identity::group::delete(ctx, Selector::Id(&id))
}

/// Responds with a person's teams, and their roles in the projects that the caller may read.
pub fn memberships(ctx: &Context<'_>, actor: &Actor<'_>, typed: &str) -> Result<Reply<Memberships>, Error> {
    let mut shown = Memberships {
        name: typed.to_owned(),
        entity_id: String::new(),
        teams: Vec::new(),
        projects: Vec::new(),
    };
    let Some(person) = find(ctx, actor, typed)? else { return Ok(Reply::of(&shown)) };

    for TeamRole { project, role } in visible_roles(ctx, actor, &person.direct_group_ids)? {
        shown.projects.push(Membership { project, role, team: None, group: None });
    }
    for id in person.direct_group_ids.iter().chain(&person.inherited_group_ids) {
        let Some(found) = identity::group_by_id(ctx.view, ctx.barrier, id)? else { continue };
        let team = name_of(&found.value).map(str::to_owned);
        let group = team.is_none().then(|| member::origin(actor.mounts, &found.value).concat());
        for TeamRole { project, role } in visible_roles(ctx, actor, &found.value.parent_group_ids)? {
            shown.projects.push(Membership { project, role, team: team.clone(), group: group.clone() });
        }
        shown.teams.extend(team);
    }

    shown.teams.sort_unstable();
    shown.projects.sort_by_cached_key(|one| (one.project.clone(), one.group.clone(), one.team.clone()));
    let name = display_name(&person.entity).to_owned();
    Ok(Reply::of(&Memberships { name, entity_id: person.entity.id, ..shown }))
}
