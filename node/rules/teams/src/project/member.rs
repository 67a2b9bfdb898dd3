//! A project's members: the entities in the groups of its roles, and in the subgroups of those groups.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;

use conclave_access::identity::{self, Entity, Group, ResolvedEntity, Resolver, former, timed};
pub use conclave_access::person::display_name;
use conclave_access::person::{self, Match};
use conclave_access::token::Method;
use conclave_api::teams::{ProjectMember, ProjectMemberRequest, Role, RoleOptions};
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply};
use conclave_proto::log::Txn;
use conclave_schema::Choice as _;
use conclave_schema::payload::Payload;
use conclave_system::invitation::Invitation;

use super::held::Grant;
use super::precedence::RoleCheck;
use super::record::{Project, parse_role};
use super::sponsor::{self, Sponsors};
use super::{PassedOn, generated, ledger, share, team};
use crate::actor::Actor;
use crate::draft::Draft;

/// Maximum number of members that can be added to one role by name, and that are shown for one group.
pub(super) const MEMBERS_MAX: usize = 1_000;

pub struct Member {
    pub person: ResolvedEntity,
    /// The member's highest role.
    pub role: Role,
    /// The group through which the member has that role, or `None` if they were added by name.
    pub via: Option<Rc<Group>>,
}

/// The highest role of each member by entity ID, with the group through which they have it.
#[derive(Default)]
pub(super) struct Roster {
    pub by_id: BTreeMap<String, (Role, Option<Rc<Group>>)>,
    /// Whether the roster is incomplete, because a group has more than [`MEMBERS_MAX`] members.
    pub is_cut: bool,
}

/// Builds the rosters of several projects on one view. Groups are cached, because a team may have a role in
/// all projects.
#[derive(Default)]
pub(super) struct Rosters {
    groups: HashMap<String, Option<Rc<Group>>>,
    member_ids: HashMap<String, Vec<String>>,
}

impl Rosters {
    pub fn of(&mut self, ctx: &Context<'_>, project: &Project) -> Result<Roster, Error> {
        let mut roster = Roster::default();
        let mut seen = BTreeSet::new();
        // The highest role comes first, because a member's first entry is not overwritten.
        for &role in Role::ALL.iter().rev() {
            let Some(own) = identity::group_by_name(ctx, &project.role_name(role))? else { continue };
            let own = Rc::new(own.value);
            let mut open = vec![Rc::clone(&own)];
            while let Some(group) = open.pop() {
                let via = (group.id != own.id).then_some(&group);
                let ids = self.member_ids(ctx, &group.id)?;
                roster.is_cut |= ids.len() > MEMBERS_MAX;
                for id in ids.iter().take(MEMBERS_MAX) {
                    roster.by_id.entry(id.clone()).or_insert_with(|| (role, via.cloned()));
                }
                for id in &group.member_group_ids {
                    if seen.insert(id.clone()) {
                        open.extend(self.group(ctx, id)?);
                    }
                }
            }
        }
        Ok(roster)
    }

    fn group(&mut self, ctx: &Context<'_>, id: &str) -> Result<Option<Rc<Group>>, Error> {
        if !self.groups.contains_key(id) {
            let found = identity::group_by_id(ctx.view, ctx.barrier, id)?;
            self.groups.insert(id.to_owned(), found.map(|found| Rc::new(found.value)));
        }
        Ok(self.groups[id].clone())
    }

    fn member_ids(&mut self, ctx: &Context<'_>, group_id: &str) -> Result<&[String], Error> {
        if !self.member_ids.contains_key(group_id) {
            self.member_ids.insert(group_id.to_owned(), identity::member_ids(ctx, group_id, MEMBERS_MAX)?);
        }
        Ok(&self.member_ids[group_id])
    }
}

impl Roster {
    /// Returns the members with their rights, in the order of their names.
    pub fn into_members(self, ctx: &Context<'_>) -> Result<Vec<Member>, Error> {
        let resolver = Resolver::new(ctx.view, ctx.barrier);
        let mut members = Vec::new();
        for (id, (role, via)) in self.by_id {
            members.extend(resolver.load(&id)?.map(|person| Member { person, role, via }));
        }
        members.sort_by_cached_key(|one| display_name(&one.person.entity).to_lowercase());
        Ok(members)
    }
}

pub(super) fn roster(ctx: &Context<'_>, project: &Project) -> Result<Roster, Error> {
    Rosters::default().of(ctx, project)
}

/// Returns a project's members, in the order of their names.
pub fn all(ctx: &Context<'_>, project: &Project) -> Result<Vec<Member>, Error> {
    roster(ctx, project)?.into_members(ctx)
}

/// Returns a person's highest role in a project, however they got it.
pub(super) fn role_of(project: &Project, person: &ResolvedEntity) -> Option<Role> {
    project.role_of(person.policies.iter().map(String::as_str))
}

/// Whether a person has a lower role in the project of a secret than the policies `earlier` gave them.
pub fn has_lost_role(
    ctx: &Context<'_>,
    (mount, path): (&Mount, &str),
    person: &ResolvedEntity,
    earlier: &[String],
) -> Result<bool, Error> {
    let found = Project::find(ctx, path.split('/').next().unwrap_or(path))?;
    Ok(found.map(|found| found.value).is_some_and(|project| {
        project.mount == mount.path()
            && role_of(&project, person) < project.role_of(earlier.iter().map(String::as_str))
    }))
}

fn by_id(ctx: &Context<'_>, project: &Project, id: &str) -> Result<Option<Member>, Error> {
    let found = roster(ctx, project)?.by_id.remove(id).zip(ResolvedEntity::load(ctx.view, ctx.barrier, id)?);
    Ok(found.map(|((role, via), person)| Member { person, role, via }))
}

fn by_name(ctx: &Context<'_>, mounts: &MountTable, project: &Project, name: &str) -> Result<Member, Error> {
    let living = person::find(ctx, mounts, name);
    if let Ok(Match::Entity(entity)) = &living
        && let Some(member) = by_id(ctx, project, &entity.id)?
    {
        return Ok(member);
    }

    let deleted =
        all(ctx, project)?.into_iter().find(|one| person::is_deleted_user(&one.person.entity, name));
    deleted.ok_or_else(|| {
        living
            .err()
            .unwrap_or_else(|| Error::invalid(format!("{name:?} is not a member of {}", project.name)))
    })
}

/// Returns the login mount at which a group is known, with its trailing slash, and the group's name there.
/// For a team the mount is `team/`, and for any other internal group it is empty.
pub(crate) fn origin<'a>(mounts: &'a MountTable, group: &'a Group) -> [&'a str; 2] {
    let Some(alias) = &group.alias else {
        return team::name_of(group).map_or(["", &group.name], |team| ["team/", team]);
    };
    let mount = mounts.iter().find(|mount| mount.accessor() == alias.mount_accessor);
    [mount.map_or("", Mount::own_path), &alias.name]
}

/// Returns the display name of an entity, even if the entity was deleted.
pub(crate) fn name_of(ctx: &Context<'_>, id: &str) -> Result<Option<String>, Error> {
    let known =
        identity::entity(ctx, id)?.map(|found| found.value).or(former::load(ctx.view, ctx.barrier, id)?);
    Ok(known.map(|known| display_name(&known).to_owned()))
}

impl Member {
    /// Returns the name of the maker who gave the member their present role. The member's sponsors, in
    /// contrast, also include those who gave earlier roles.
    pub(super) fn granted_by(&self, ctx: &Context<'_>, project: &Project) -> Result<Option<String>, Error> {
        let grant = match &self.via {
            Some(group) => Grant::Group { group_id: group.id.clone() },
            None => Grant::Member { entity_id: self.person.entity.id.clone() },
        };
        let Some(maker) = ledger::maker(ctx, project.fixed_name(), &grant, self.role)? else {
            return Ok(None);
        };
        Ok(name_of(ctx, &maker.entity_id)?.or(Some(maker.name)).filter(|name| !name.is_empty()))
    }

    pub(super) fn show(
        &self,
        ctx: &Context<'_>,
        mounts: &MountTable,
        lookup: &mut sponsor::Lookup<'_>,
    ) -> Result<ProjectMember, Error> {
        let mut sponsors = BTreeSet::new();
        for id in lookup.of(ctx, &mut Txn::default(), &self.person)? {
            sponsors.insert(name_of(ctx, &id)?.unwrap_or(id));
        }
        let entity = &self.person.entity;
        Ok(ProjectMember {
            name: display_name(entity).to_owned(),
            entity_id: entity.id.clone(),
            role: self.role.into(),
            disabled: entity.disabled || entity.has_lost_account(),
            sponsors,
            via: self.via.as_ref().map(|group| origin(mounts, group).concat()),
        })
    }
}

/// Loads the group of a role. If the group is gone, the error says how to repair the project.
pub fn role_group(ctx: &Context<'_>, project: &Project, role: Role) -> Result<Group, Error> {
    let name = project.role_name(role);
    let found = identity::group_by_name(ctx, &name)?.map(|found| found.value);
    found.ok_or_else(|| generated::needs_repair(project, "group", &name))
}

/// Gives an entity the role `wanted` in place of any other, or no role.
pub fn set(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    project: &Project,
    entity_id: &str,
    wanted: Option<Role>,
    sponsors: &Sponsors,
) -> Result<(), Error> {
    let entity = draft.read(ctx, |ctx| identity::entity(ctx, entity_id))?.ok_or(Error::NotFound)?.value;
    let mut before = None;
    for &role in Role::ALL {
        let group = draft.read(ctx, |ctx| role_group(ctx, project, role))?;
        let is_in = entity.group_ids.contains(&group.id);
        if is_in {
            before = before.max(Some(role));
        }
        let should_be_in = wanted == Some(role);
        if is_in == should_be_in {
            continue;
        }

        if should_be_in && identity::member_ids(ctx, &group.id, MEMBERS_MAX)?.len() >= MEMBERS_MAX {
            return Err(Error::invalid(format!(
                "a role has at most {MEMBERS_MAX} members by name: map a group instead"
            )));
        }
        draft.set_member(ctx, &group.id, entity_id, should_be_in)?;
        if wanted.is_none() {
            draft.step(ctx, &project.path(), |ctx, _, txn| timed::plan_end(ctx, txn, &entity, &group.id))?;
        }
    }

    if before == Some(Role::Maintainer) && wanted < before {
        draft.warnings.extend(left_open(ctx, project)?);
    }
    if wanted > before {
        draft.step(ctx, &project.path(), |ctx, _, txn| {
            sponsor::put_role(ctx, txn, project, entity_id, sponsors)
        })?;
    }
    Ok(())
}

/// Returns a warning about the services and shares through which a former maintainer may still read the
/// project's secrets.
pub(super) fn left_open(ctx: &Context<'_>, project: &Project) -> Result<Option<String>, Error> {
    let services = project.services.len();
    let shared = share::outgoing(ctx, project)?.len();
    if services + shared == 0 {
        return Ok(None);
    }

    Ok(Some(format!(
        "The services and shares that a maintainer has set up keep working (services: {services}, shared secrets: {shared}). \
         Review both, and give a new secret to each service whose secret the maintainer has seen"
    )))
}

/// Finds or creates the entity of a person who is to join a project or a team.
pub(super) fn newcomer(ctx: &mut Context<'_>, draft: &mut Draft<'_>, name: &str) -> Result<Entity, Error> {
    let entity = draft.step(ctx, "identity", |ctx, mounts, txn| {
        if person::matches(ctx, mounts, name)?.is_empty() {
            refuse_if_invited(ctx, name)?;
        }
        person::find_or_create(ctx, txn, mounts, name)
    })?;
    if entity.disabled {
        return Err(Error::invalid(format!(
            "{name:?} is disabled or has left, and cannot log in: ask an administrator"
        )));
    }
    Ok(entity)
}

/// Fails if an unknown name belongs to a pending invitation. The usual error for an unknown name would advise the
/// caller to invite a person who is already invited.
fn refuse_if_invited(ctx: &Context<'_>, typed: &str) -> Result<(), Error> {
    Invitation::each(ctx, |invitation| {
        let name = &invitation.name;
        if name.eq_ignore_ascii_case(typed) && invitation.is_pending(ctx.now_ms) {
            return Err(Error::invalid(format!(
                "{name} is invited, and has no account yet: add them once they have accepted, or send a new link that \
                 names all their projects and teams, as in 'conclave project invite -team=TEAM PROJECT {name}'"
            )));
        }
        Ok(())
    })
}

/// Whether a login mount's method is meant for programs.
pub(crate) fn is_for_programs(mount: &Mount) -> bool {
    matches!(
        Method::of(mount),
        Some(Method::AppRole | Method::Kubernetes | Method::Aws | Method::Gcp | Method::Azure)
    )
}

/// Requires an administrator if the entity logs in by a method that is meant for programs.
pub(super) fn check_program(actor: &Actor<'_>, entity: &Entity) -> Result<(), Error> {
    let mut for_programs = actor.mounts.iter().filter(|mount| is_for_programs(mount));
    if for_programs.any(|mount| entity.alias_at(mount.accessor()).is_some()) {
        actor.require_administrator("add a program as a member: add a service instead")?;
    }
    Ok(())
}

/// Returns a warning if another maintainer has invited the entity, because its name then proves nothing.
pub(super) fn invitation_warning(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    entity: &Entity,
) -> Result<Option<String>, Error> {
    let name = display_name(entity);
    Ok(sponsor::is_invited_by_other(ctx, actor, &entity.id)?.then(|| {
        format!(
            "Another maintainer has invited {name:?} and chosen that name: check that this is the person you mean"
        )
    }))
}

pub fn write(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    name: &str,
    payload: Payload<'_, ProjectMemberRequest>,
) -> Result<Plan<ProjectMember>, Error> {
    let ProjectMemberRequest { role, options } = payload.parse()?;
    let role = parse_role(role.as_str())?;
    let (mut draft, project) = generated::begin(ctx, actor, project)?;
    let entity = newcomer(ctx, &mut draft, name)?;
    check_program(actor, &entity)?;
    let present = own_role(ctx, &project, &entity)?;
    let role = role_to_give(&mut draft, &options, display_name(&entity), present, role);
    let before = by_id(ctx, &project, &entity.id)?.map(|member| member.role);
    if before.is_none() {
        draft.warnings.extend(invitation_warning(ctx, actor, &entity)?);
    }
    if Some(role) > before {
        PassedOn::by_role(ctx, actor.mounts, &project, role)?.check(ctx, actor)?;
    }

    let sponsors = sponsor::given_by(ctx, actor, &project)?;
    set(ctx, &mut draft, &project, &entity.id, Some(role), &sponsors)?;
    let member = draft.read(ctx, |ctx| by_id(ctx, &project, &entity.id))?.ok_or(Error::NotFound)?;

    draft.warnings.extend(group_role_warning(actor.mounts, &member));
    let shown = draft.read(ctx, |ctx| member.show(ctx, actor.mounts, &mut sponsor::Lookup::new(&project)))?;
    let warning = RoleCheck::default().run(ctx, actor, member.person)?;
    draft.warnings.extend(warning);
    Ok(draft.finish(Reply::of(&shown)).with_dry_run(options.dry_run))
}

/// Returns the role that a person has by name, and not through a team or group.
fn own_role(ctx: &Context<'_>, project: &Project, entity: &Entity) -> Result<Option<Role>, Error> {
    for &role in Role::ALL.iter().rev() {
        if entity.group_ids.contains(&role_group(ctx, project, role)?.id) {
            return Ok(Some(role));
        }
    }
    Ok(None)
}

/// Returns the role that a request gives to the person, team or group `name`: the `asked` one, unless the request only
/// adds and the `present` role is higher. In that case a warning says so.
pub(super) fn role_to_give(
    draft: &mut Draft<'_>,
    options: &RoleOptions,
    name: &str,
    present: Option<Role>,
    asked: Role,
) -> Role {
    match present {
        Some(higher) if options.add_only && higher > asked => {
            draft.warnings.push(format!("{name:?} already has the higher role {higher}, and keeps it"));
            higher
        }
        _ => asked,
    }
}

pub fn delete(ctx: &mut Context<'_>, actor: &Actor<'_>, project: &str, name: &str) -> Result<Plan, Error> {
    let (mut draft, project) = generated::begin(ctx, actor, project)?;
    let id = by_name(ctx, actor.mounts, &project, name)?.person.entity.id;
    set(ctx, &mut draft, &project, &id, None, &Sponsors::new())?;
    let left = draft.read(ctx, |ctx| by_id(ctx, &project, &id))?;
    draft.warnings.extend(left.and_then(|member| group_role_warning(actor.mounts, &member)));

    // Nothing is written if the member has their role only through a group. The warning about that group then
    // becomes the error message.
    let plan = draft.finish(Reply::no_content());
    if plan.txn.is_empty() { Err(Error::invalid(plan.reply.warnings.concat())) } else { Ok(plan) }
}

/// Returns a warning if a member keeps a role through a team or group.
fn group_role_warning(mounts: &MountTable, member: &Member) -> Option<String> {
    let group = member.via.as_ref()?;
    let name = display_name(&member.person.entity);
    let way = match team::name_of(group) {
        Some(team) => format!(
            "the team {team}. Take the team's role away, or have an administrator run: conclave team remove {} {}",
            quoted(team),
            quoted(name)
        ),
        None => format!(
            "the group {:?}: take them out of it at its source, or take its role away",
            origin(mounts, group).concat()
        ),
    };
    Some(format!("{name:?} stays a {} through {way}", member.role))
}

/// Confirms that a member is a different person from their sponsors. `check` decides whether the caller may
/// confirm that.
pub fn confirm(
    ctx: &mut Context<'_>,
    actor: &Actor<'_>,
    project: &str,
    name: &str,
    check: impl FnOnce(&Context<'_>, &mut Txn, &Project, &ResolvedEntity) -> Result<(), Error>,
) -> Result<Plan<ProjectMember>, Error> {
    let (mut draft, project) = generated::begin(ctx, actor, project)?;
    let member = by_name(ctx, actor.mounts, &project, name)?;
    draft.step(ctx, &project.path(), |ctx, _, txn| {
        check(ctx, txn, &project, &member.person)?;
        sponsor::confirm(ctx, txn, &project, &member.person)
    })?;
    let shown = draft.read(ctx, |ctx| member.show(ctx, actor.mounts, &mut sponsor::Lookup::new(&project)))?;
    Ok(draft.finish(Reply::of(&shown)))
}
