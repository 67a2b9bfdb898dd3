//! Gives a role to an external group, such as an OIDC or LDAP group. The external group becomes a member of the
//! role's group, and is not changed otherwise. So it can serve several projects, and none of its policies reaches
//! the project's other members.

use conclave_access::identity::{self, Entity, Group, ResolvedEntity, Selector};
use conclave_access::token::Method;
use conclave_api::identity::{GroupKind, GroupSettings};
use conclave_api::teams::{GroupRole, ProjectGroup, ProjectTeam, Role, RoleOptions};
use conclave_kernel::mount::AUTH_PREFIX;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply};
use conclave_logins::METHODS;
use conclave_schema::Choice as _;
use conclave_schema::payload::Payload;
use serde_json::json;

use super::record::{Project, parse_role};
use super::{PassedOn, generated, member, precedence, sponsor, team};
use crate::actor::Actor;
use crate::draft::Draft;

/// Maximum number of groups and teams that have one role.
const GROUPS_MAX: usize = 32;
/// The prefix for the names of the external groups that projects create.
const PREFIX: &str = "project-group.";

fn show(mounts: &MountTable, group: &Group, role: Role) -> ProjectGroup {
    let [mount, name] = member::origin(mounts, group);
    ProjectGroup {
        mount: mount.trim_end_matches('/').to_owned(),
        name: name.to_owned(),
        role: GroupRole::from(role).into(),
    }
}

pub(super) fn show_all(
    ctx: &Context<'_>,
    mounts: &MountTable,
    project: &Project,
) -> Result<Vec<ProjectGroup>, Error> {
    let groups = all(ctx, project)?.into_iter().filter(|(group, _)| team::name_of(group).is_none());
    Ok(groups.map(|(group, role)| show(mounts, &group, role)).collect())
}

pub(super) fn show_teams(ctx: &Context<'_>, project: &Project) -> Result<Vec<ProjectTeam>, Error> {
    let show = |(group, role): &(Group, Role)| {
        Some(ProjectTeam { name: team::name_of(group)?.to_owned(), role: (*role).into() })
    };
    Ok(all(ctx, project)?.iter().filter_map(show).collect())
}

/// Returns the groups and teams that have a role, from the lowest role to the highest.
pub(super) fn all(ctx: &Context<'_>, project: &Project) -> Result<Vec<(Group, Role)>, Error> {
    let mut all = Vec::new();
    for &role in Role::ALL {
        let own = identity::group_by_name(ctx, &project.role_name(role))?;
        for id in own.iter().flat_map(|own| &own.value.member_group_ids) {
            all.extend(identity::group_by_id(ctx.view, ctx.barrier, id)?.map(|found| (found.value, role)));
        }
    }
    Ok(all)
}

/// Returns the role of a group or team.
pub(super) fn role_of(ctx: &Context<'_>, project: &Project, group_id: &str) -> Result<Option<Role>, Error> {
    Ok(all(ctx, project)?.into_iter().filter(|(group, _)| group.id == group_id).map(|(_, role)| role).max())
}

pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    payload: Payload<'_, (ProjectGroup, RoleOptions)>,
) -> Result<Plan<ProjectGroup>, Error> {
    let (mut draft, project) = generated::begin(ctx, actor, project)?;
    let (group_fields, options) = payload.split();
    let ProjectGroup { mount, name, role } = group_fields.parse()?;
    let options = options.parse()?;
    let wanted = if role == GroupRole::None { None } else { Some(parse_role(role.as_str())?) };

    let mount = mount_of(actor.mounts, &mount)?;
    let group = find_or_create(ctx, &mut draft, mount, name.trim())?;
    let present = role_of(ctx, &project, &group.id)?;
    let wanted = wanted.map(|role| member::role_to_give(&mut draft, &options, name.trim(), present, role));
    let before = set(ctx, &mut draft, (actor, &project), &group.id, wanted)?;
    let Some(role) = wanted else {
        if before.is_none() {
            return Err(Error::invalid(format!("the group {name:?} has no role in {}", project.name)));
        }
        let reply = if options.dry_run { Reply::empty(200) } else { Reply::no_content() };
        return Ok(draft.finish(reply).with_dry_run(options.dry_run));
    };

    let anybody = any_member(ctx, mount, &group.id, name.trim())?;
    let warning = precedence::RoleCheck::default().run(ctx, actor, anybody)?;
    draft.warnings.extend(warning);

    if wanted > before {
        let sponsors = sponsor::given_by(ctx, actor, &project)?;
        draft.step(ctx, &project.path(), |ctx, _, txn| {
            sponsor::put_role(ctx, txn, &project, &group.id, &sponsors)
        })?;
    }
    Ok(draft.finish(Reply::of(&show(actor.mounts, &group, role))).with_dry_run(options.dry_run))
}

/// Returns a stand-in for any member of a group. It has the policies that the external group and the login
/// method give to all members.
fn any_member(ctx: &Context<'_>, mount: &Mount, id: &str, name: &str) -> Result<ResolvedEntity, Error> {
    let mut anybody = Entity::new(String::new(), String::new(), 0);
    anybody.group_ids.push(id.to_owned());
    if let Some(method) = METHODS.of(mount) {
        method.each_subject(ctx, mount, &mut |subject| {
            if subject.is_group && subject.name.to_lowercase() == name.to_lowercase() {
                anybody.policies.extend(subject.params.policies);
            }
            Ok(())
        })?;
    }
    ResolvedEntity::after_login(ctx.view, ctx.barrier, anybody)
}

fn mount_of<'a>(mounts: &'a MountTable, typed: &str) -> Result<&'a Mount, Error> {
    let path = [AUTH_PREFIX, typed.trim_matches('/').trim_start_matches(AUTH_PREFIX)].concat();
    let has_groups = |mount: &&Mount| {
        matches!(Method::of(mount), Some(Method::Oidc | Method::Jwt | Method::Ldap | Method::Github))
    };
    mounts.find(&path).filter(has_groups).ok_or_else(|| {
        Error::invalid(format!(
            "there is no OIDC, LDAP or GitHub login at {typed:?}: name its path, or ask an administrator to set one up"
        ))
    })
}

/// Returns the external group that stands for `name` at a login mount, and creates it with its alias if necessary.
fn find_or_create(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    mount: &Mount,
    name: &str,
) -> Result<Group, Error> {
    if name.is_empty() {
        return Err(Error::invalid("name the group, as the login method reports it"));
    }
    let accessor = mount.accessor();
    if let Some(found) = identity::group_by_alias(ctx, accessor, name)? {
        return Ok(found.value);
    }

    let own = format!("{PREFIX}{accessor}.{name}");
    if identity::group_by_name(ctx, &own)?.is_some() {
        return Err(Error::invalid(format!(
            "the group {own:?} exists, but does not stand for this external group: ask an administrator to rename it"
        )));
    }

    let settings = GroupSettings { kind: GroupKind::External.into(), ..GroupSettings::default() };
    draft.write_group(ctx, Selector::Name(&own), &settings.to_body())?;
    let load = |ctx: &mut Context<'_>| Ok(identity::group_by_name(ctx, &own)?.ok_or(Error::NotFound)?.value);
    let id = draft.read(ctx, load)?.id;
    let alias = json!({ "name": name, "mount_accessor": accessor, "canonical_id": id });
    draft.identity(ctx, &alias, |ctx, mounts, payload| {
        identity::group_alias::write(ctx, mounts, None, payload)
    })?;
    draft.read(ctx, load)
}

/// Gives a group the role `wanted` in place of any other, or no role. Returns the role that the group had
/// before. Refuses to raise it above what the caller may pass on.
pub(super) fn set(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    (actor, project): (&Actor<'_>, &Project),
    id: &String,
    wanted: Option<Role>,
) -> Result<Option<Role>, Error> {
    let mut before = None;
    for &role in Role::ALL {
        let mut own = member::role_group(ctx, project, role)?;
        let is_in = own.member_group_ids.contains(id);
        if is_in {
            before = before.max(Some(role));
        }
        match (is_in, wanted == Some(role)) {
            (true, false) => own.member_group_ids.retain(|other| other != id),
            (false, true) if own.member_group_ids.len() < GROUPS_MAX => own.member_group_ids.push(id.clone()),
            (false, true) => {
                return Err(Error::invalid(format!("a role has at most {GROUPS_MAX} groups and teams")));
            }
            _ => continue,
        }
        draft.set_subgroups(ctx, &own.id, own.member_group_ids)?;
    }

    if wanted > before
        && let Some(role) = wanted
    {
        PassedOn::by_role(ctx, actor.mounts, project, role)?.check(ctx, actor)?;
    }
    Ok(before)
}
