//! A team's role in a project. Each person in the team must pass the same checks as a member who is added by
//! name.

use std::collections::BTreeSet;

use conclave_access::identity::{self, ResolvedEntity, Resolver};
use conclave_access::person::display_name;
use conclave_api::teams::{ProjectMemberRequest, ProjectTeam, Role};
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::payload::Payload;

use super::{Team, end_lost_access};
use crate::actor::Actor;
use crate::project::member::{self, MEMBERS_MAX};
use crate::project::precedence::RoleCheck;
use crate::project::{generated, group, parse_role, sponsor};

pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    name: &str,
    payload: Payload<'_, ProjectMemberRequest>,
) -> Result<Plan<ProjectTeam>, Error> {
    let ProjectMemberRequest { role, options } = payload.parse()?;
    let role = parse_role(role.as_str())?;
    let (mut draft, project) = generated::begin(ctx, actor, project)?;
    let team = Team::named(ctx, name)?;
    let present = group::role_of(ctx, &project, &team.group.id)?;
    let role = member::role_to_give(&mut draft, &options, name, present, role);
    let before = group::set(ctx, &mut draft, (actor, &project), &team.group.id, Some(role))?;

    if Some(role) > before {
        let people = people(ctx, &team)?;
        if people.len() > MEMBERS_MAX {
            return Err(Error::invalid(format!("{name} has more than {MEMBERS_MAX} people: split the team")));
        }

        // The caller becomes a sponsor of the team, and of each person whose role this raises.
        let mut sponsored = vec![team.group.id];
        let mut role_check = RoleCheck::default();
        for person in people {
            if Some(role) > member::role_of(&project, &person) {
                sponsored.push(person.entity.id.clone());
            }
            draft.warnings.extend(check(ctx, actor, &mut role_check, person)?);
        }
        let sponsors = sponsor::given_by(ctx, actor, &project)?;
        draft.step(ctx, &project.path(), |ctx, _, txn| {
            sponsored.iter().try_for_each(|id| sponsor::put_role(ctx, txn, &project, id, &sponsors))
        })?;
    } else if before == Some(Role::Maintainer) && role != Role::Maintainer {
        draft.warnings.extend(member::left_open(ctx, &project)?);
    }
    Ok(draft
        .finish(Reply::of(&ProjectTeam { name: name.to_owned(), role: role.into() }))
        .with_dry_run(options.dry_run))
}

pub fn delete(ctx: &mut Context<'_>, actor: &Actor<'_>, project: &str, name: &str) -> Result<Plan, Error> {
    let (mut draft, project) = generated::begin(ctx, actor, project)?;
    let team = Team::named(ctx, name)?;
    let before = group::set(ctx, &mut draft, (actor, &project), &team.group.id, None)?.ok_or_else(|| {
        Error::invalid(format!(
            "the team {name} has no role in {}: 'conclave team list' shows its roles",
            project.name
        ))
    })?;

    for person in people(ctx, &team)? {
        end_lost_access(ctx, &mut draft, &person)?;
    }
    if before == Role::Maintainer {
        draft.warnings.extend(member::left_open(ctx, &project)?);
    }
    Ok(draft.finish(Reply::no_content()))
}

/// Checks that the caller may give a person a role. The refusal or warning names the person.
pub(super) fn check(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    role_check: &mut RoleCheck,
    person: ResolvedEntity,
) -> Result<Option<String>, Error> {
    let name = display_name(&person.entity).to_owned();
    let checked =
        member::check_program(actor, &person.entity).and_then(|()| role_check.run(ctx, actor, person));
    match checked {
        Ok(warning) => Ok(warning.map(|warning| format!("{name:?}: {warning}"))),
        Err(Error::Refused(reason)) => {
            Err(Error::Refused(reason.reword(|text| format!("{text} ({name:?} is in the team)"))))
        }
        Err(error) => Err(error),
    }
}

/// Returns the people in a team, including those in its subgroups. The search stops once it has found more
/// than [`MEMBERS_MAX`].
fn people(ctx: &Context<'_>, team: &Team) -> Result<Vec<ResolvedEntity>, Error> {
    let mut ids = BTreeSet::new();
    let mut seen = BTreeSet::new();
    let mut open = vec![team.group.clone()];
    while ids.len() <= MEMBERS_MAX
        && let Some(group) = open.pop()
    {
        ids.extend(identity::member_ids(ctx, &group.id, MEMBERS_MAX)?);
        for id in &group.member_group_ids {
            if seen.insert(id.clone()) {
                open.extend(identity::group_by_id(ctx.view, ctx.barrier, id)?.map(|found| found.value));
            }
        }
    }

    let resolver = Resolver::new(ctx.view, ctx.barrier);
    ids.iter().filter_map(|id| resolver.load(id).transpose()).collect()
}
