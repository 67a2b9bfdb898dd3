//! The activity of a project's members, read from the histories of its roles' groups and of the teams that have a role.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::identity::{self, Group};
use conclave_api::teams::ActivityAction::{Added, Changed, Removed};
use conclave_api::teams::{ActivityAction, ActivityEntry, ActivityKind, Role};
use conclave_kernel::{Context, Error, stored};
use conclave_schema::Choice as _;
use serde_json::Value;

use super::event::{Event, Events, ObjectChange, Reader, entry};
use crate::project::held::Grant;
use crate::project::{Project, ledger, member};

/// The groups whose members are members of a project.
#[derive(Default)]
pub(super) struct Groups {
    pub of_roles: Vec<(Role, Group)>,
    /// The teams and other groups that have a role.
    pub teams: Vec<Group>,
}

impl Groups {
    pub fn load(ctx: &Context<'_>, project: &Project) -> Result<Self, Error> {
        let mut groups = Self::default();
        for &role in Role::ALL {
            let Some(group) = identity::group_by_name(ctx, &project.role_name(role))? else { continue };
            for id in &group.value.member_group_ids {
                groups.teams.extend(identity::group_by_id(ctx.view, ctx.barrier, id)?.map(|team| team.value));
            }
            groups.of_roles.push((role, group.value));
        }
        Ok(groups)
    }
}

impl<'a> Reader<'a> {
    pub fn add_member_events(&self, ctx: &Context<'_>, events: &mut Events<'a>) -> Result<(), Error> {
        let groups = Groups::load(ctx, self.project)?;
        let versions = |group: &Group| self.versions(ctx, &format!("identity/group/id/{}", group.id));

        let mut by_time = BTreeMap::<u64, Vec<_>>::new();
        for (role, group) in &groups.of_roles {
            for change in versions(group)? {
                by_time.entry(change.at_ms()).or_default().push((*role, change));
            }
        }
        for (at_ms, changes) in by_time {
            events.add(at_ms, "roles".to_owned(), Event::Roles(changes));
        }

        // What happened in a team before it got its role does not concern the project.
        for team in &groups.teams {
            let grant =
                ledger::load(ctx, self.project.fixed_name(), &Grant::Group { group_id: team.id.clone() })?;
            let granted_ms = grant.and_then(|grant| Some(grant.raises.first()?.at_ms)).unwrap_or_default();
            for change in versions(team)?.into_iter().filter(|change| change.at_ms() >= granted_ms) {
                let id = format!("team:{}:{:020}", team.id, change.version().number);
                let name = member::origin(self.mounts, team).concat();
                events.add(change.at_ms(), id, Event::Team { name, change });
            }
        }
        Ok(())
    }

    pub fn role_entries(
        &self,
        ctx: &Context<'_>,
        at_ms: u64,
        changes: &[(Role, ObjectChange<'_>)],
    ) -> Result<Vec<ActivityEntry>, Error> {
        // For each member and group: whether it has lost a role, and which role it has gained.
        let mut outcomes = BTreeMap::<Grant, (bool, Option<Role>)>::new();
        for (role, change) in changes {
            for (grant, has_joined) in membership_changes(ctx, change)? {
                let (has_lost, got) = outcomes.entry(grant).or_default();
                if has_joined {
                    *got = Some(*role);
                } else {
                    *has_lost = true;
                }
            }
        }

        let mut entries = Vec::new();
        for (grant, (has_lost, got)) in outcomes {
            let action = match (has_lost, got) {
                (_, None) => Removed,
                (true, Some(_)) => Changed,
                (false, Some(_)) => Added,
            };
            entries.push(ActivityEntry {
                role: got.map(Into::into),
                ..self.member_entry(ctx, at_ms, action, &grant)?
            });
        }
        Ok(entries)
    }

    pub fn team_entries(
        &self,
        ctx: &Context<'_>,
        team: &str,
        change: &ObjectChange<'_>,
    ) -> Result<Vec<ActivityEntry>, Error> {
        let mut entries = Vec::new();
        for (grant, has_joined) in membership_changes(ctx, change)? {
            let entry =
                self.member_entry(ctx, change.at_ms(), if has_joined { Added } else { Removed }, &grant)?;
            entries.push(ActivityEntry { via: Some(team.to_owned()), ..entry });
        }
        Ok(entries)
    }

    /// Returns an entry about a member or a group, under its ID if its name is no longer known.
    fn member_entry(
        &self,
        ctx: &Context<'_>,
        at_ms: u64,
        action: ActivityAction,
        grant: &Grant,
    ) -> Result<ActivityEntry, Error> {
        let (kind, name, id) = match grant {
            Grant::Member { entity_id } => {
                (ActivityKind::Member, member::name_of(ctx, entity_id)?, entity_id)
            }
            Grant::Group { group_id } => {
                let group = identity::group_by_id(ctx.view, ctx.barrier, group_id)?;
                (
                    ActivityKind::Group,
                    group.map(|group| member::origin(self.mounts, &group.value).concat()),
                    group_id,
                )
            }
            Grant::Service(_) | Grant::Share { .. } => return Err(stored::unknown()),
        };
        Ok(entry(at_ms, kind, action, name.as_ref().unwrap_or(id)))
    }
}

/// Returns the members and groups that a version of a group has added (`true`) or removed (`false`). Returns
/// an empty list if the previous version is no longer kept.
fn membership_changes(ctx: &Context<'_>, change: &ObjectChange<'_>) -> Result<Vec<(Grant, bool)>, Error> {
    let old = match change.previous() {
        Some(previous) => members(&change.history.shown(ctx, previous)?),
        None if change.is_creation() => Some(BTreeSet::new()),
        None => None,
    };
    let new = members(&change.history.shown(ctx, change.version())?);
    let (Some(old), Some(new)) = (old, new) else { return Ok(Vec::new()) };
    Ok(old.symmetric_difference(&new).map(|grant| (grant.clone(), new.contains(grant))).collect())
}

/// Returns the members and subgroups in a version of a group, or `None` if the history does not keep them.
fn members(shown: &Value) -> Option<BTreeSet<Grant>> {
    let ids = |list: &[Value]| Vec::from_iter(list.iter().filter_map(Value::as_str).map(str::to_owned));
    let entities = ids(shown["member_entity_ids"].as_array()?).into_iter();
    let groups = ids(shown["member_group_ids"].as_array()?).into_iter();
    let members = entities.map(|entity_id| Grant::Member { entity_id });
    Some(members.chain(groups.map(|group_id| Grant::Group { group_id })).collect())
}
