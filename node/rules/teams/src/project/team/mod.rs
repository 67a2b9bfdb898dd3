//! A team is an internal group of people. It gets a role by becoming a member of the role's group.
//!
//! Only administrators choose a team's members, because the team may have roles in many projects. Each
//! membership is a grant in the ledger, with the team's *scope* in place of a project's name.

pub mod api;
pub mod role;

use conclave_access::identity::{self, Group, GroupKind, ResolvedEntity, timed};
use conclave_access::person::display_name;
use conclave_access::policy::Right;
use conclave_api::teams::Role;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Operation, stored};

use super::held::{Grant, Grants};
use super::member::MEMBERS_MAX;
use super::record::{Project, checked_name};
use crate::draft::Draft;

const GROUP_PREFIX: &str = "project-team.";
/// The prefix of a team's scope. It cannot collide with a project, because no project's name contains a dot.
const SCOPE_PREFIX: &str = "team.";
/// Maximum number of a team's members that the ledger follows. A team's group can also be filled through
/// `identity/`.
const GRANTS_MAX: usize = 100_000;

pub struct Team {
    pub group: Group,
}

/// Returns the name of the team that a group stands for, or `None` if the group is no team.
pub(super) fn name_of(group: &Group) -> Option<&str> {
    if group.kind != GroupKind::Internal {
        return None;
    }
    group.name.strip_prefix(GROUP_PREFIX)
}

fn group_name(team: &str) -> Result<String, Error> {
    Ok([GROUP_PREFIX, checked_name("team", team)?].concat())
}

/// Returns the right that is needed to change a team's members.
pub(crate) fn right_to_change(team: &str) -> Right {
    Right::new(Operation::Write, format!("identity/group/name/{GROUP_PREFIX}{team}"))
}

impl Team {
    pub fn of(group: Group) -> Option<Self> {
        name_of(&group).is_some().then_some(Self { group })
    }

    pub(crate) fn by_id(ctx: &Context<'_>, id: &str) -> Result<Option<Self>, Error> {
        Ok(identity::group_by_id(ctx.view, ctx.barrier, id)?.and_then(|found| Self::of(found.value)))
    }

    pub(crate) fn named(ctx: &Context<'_>, name: &str) -> Result<Self, Error> {
        let found = identity::group_by_name(ctx, &group_name(name)?)?.and_then(|found| Self::of(found.value));
        found.ok_or_else(|| {
            Error::unknown_item(format!("there is no team {name}: 'conclave team list' shows the teams"))
        })
    }

    /// Returns all teams, in the order of their names.
    pub fn all(ctx: &Context<'_>) -> Result<Vec<Self>, Error> {
        let mut all = Vec::new();
        stored::each(ctx.view, ctx.barrier, Kind::Group, 0, |group| {
            all.extend(Self::of(group));
            Ok(())
        })?;
        all.sort_by(|one, other| one.name().cmp(other.name()));
        Ok(all)
    }

    pub fn name(&self) -> &str {
        name_of(&self.group).unwrap_or_default()
    }

    pub fn scope(&self) -> String {
        [SCOPE_PREFIX, &self.group.id].concat()
    }

    /// Loads the team of a ledger scope. Returns `None` if the scope is a project's name, or if the team is
    /// gone.
    pub fn of_scope(ctx: &Context<'_>, scope: &str) -> Result<Option<Self>, Error> {
        scope.strip_prefix(SCOPE_PREFIX).map_or(Ok(None), |id| Self::by_id(ctx, id))
    }

    /// Returns the team's memberships as grants. A team has no roles of its own, so all members count as
    /// viewers.
    pub(crate) fn grants(&self, ctx: &Context<'_>) -> Result<Grants, Error> {
        let ids = identity::member_ids(ctx, &self.group.id, GRANTS_MAX)?;
        Ok(ids.into_iter().map(|entity_id| (Grant::Member { entity_id }, Role::Viewer)).collect())
    }

    pub(crate) fn describe(&self, ctx: &Context<'_>, grant: &Grant) -> Result<String, Error> {
        let Grant::Member { entity_id } = grant else { return Err(stored::unknown()) };
        let entity = identity::entity(ctx, entity_id)?;
        let name = entity.as_ref().map_or(entity_id.as_str(), |found| display_name(&found.value));
        Ok(format!("{name:?} in the team {}", self.name()))
    }

    /// Adds the new entity of an invited person.
    pub(crate) fn add_invited(
        &self,
        ctx: &mut Context<'_>,
        draft: &mut Draft<'_>,
        entity_id: &str,
    ) -> Result<(), Error> {
        if identity::member_ids(ctx, &self.group.id, MEMBERS_MAX)?.len() >= MEMBERS_MAX {
            return Err(Error::invalid(format!(
                "the team {} has {MEMBERS_MAX} members, and is full",
                self.name()
            )));
        }
        draft.set_member(ctx, &self.group.id, entity_id, true)
    }

    pub fn remove(&self, ctx: &mut Context<'_>, draft: &mut Draft<'_>, entity_id: &str) -> Result<(), Error> {
        let Some(before) = resolve(ctx, draft, entity_id)? else { return Ok(()) };
        draft.set_member(ctx, &self.group.id, entity_id, false)?;
        end_lost_access(ctx, draft, &before)
    }
}

/// Loads a person as they will be after the draft's steps so far.
fn resolve(ctx: &mut Context<'_>, draft: &Draft<'_>, id: &str) -> Result<Option<ResolvedEntity>, Error> {
    draft.read(ctx, |ctx| ResolvedEntity::load(ctx.view, ctx.barrier, id))
}

/// Deletes the temporary access that a person has lost by the draft's steps, so that it does not resume if
/// they join the project again.
fn end_lost_access(
    ctx: &mut Context<'_>,
    draft: &mut Draft<'_>,
    before: &ResolvedEntity,
) -> Result<(), Error> {
    for access in &before.timed {
        let after = resolve(ctx, draft, &before.entity.id)?;
        if after.is_none_or(|after| after.timed.iter().all(|kept| kept.id != access.id)) {
            draft.step(ctx, "identity", |ctx, _, txn| {
                txn.delete(timed::key(ctx.barrier, &access.id));
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Returns the project roles whose groups are among `group_ids`, in the order of the projects' names.
pub(super) fn roles_among(ctx: &Context<'_>, group_ids: &[String]) -> Result<Vec<(Project, Role)>, Error> {
    let mut roles = Vec::new();
    for id in group_ids {
        if let Some(group) = identity::group_by_id(ctx.view, ctx.barrier, id)?
            && let Some(fixed_name) = group.value.name.split('.').nth(1)
            && let Some(project) = Project::find_fixed(ctx, fixed_name)?
            && let Some(role) = project.value.role_of([group.value.name.as_str()])
        {
            roles.push((project.value, role));
        }
    }
    roles.sort_by(|(one, _), (other, _)| one.name.cmp(&other.name));
    Ok(roles)
}
