//! Sponsors are the people to whom somebody owes their account or their role. A sponsor could be that same
//! person, so approvals between the two do not count.
//!
//! A record also names the sponsors' own sponsors, so a chain does not break when somebody in its middle
//! leaves.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use conclave_access::identity::ResolvedEntity;
use conclave_api::teams::Role;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::member;
use super::record::Project;
use super::team::{Team, roles_among};
use crate::actor::Actor;

/// The entity IDs of sponsors. Some entities may have been merged into others since, so compare these with all of
/// `Entity::ids`.
pub type Sponsors = BTreeSet<String>;

/// The sponsors of an entity, or of a team or group that has a role. The record is stored under the
/// entity's or the group's ID.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The sponsors of the account itself, who count in all projects.
    account: Sponsors,
    /// The sponsors of roles, by project ID. They stay when a member is removed, because the member could
    /// otherwise be added again without them.
    roles: BTreeMap<String, Sponsors>,
    /// The sponsors of whom the member was confirmed to be independent, by project ID.
    cleared: BTreeMap<String, Sponsors>,
}

fn load(ctx: &Context<'_>, txn: &mut Txn, id: &str) -> Result<Record, Error> {
    let key = ctx.barrier.key(Kind::Sponsors, [id]);
    let found = stored::load::<Record>(ctx.view, ctx.barrier, &key, 0)?;
    txn.require(key, found.as_ref().map_or(0, |found| found.revision));
    Ok(found.map(|found| found.value).unwrap_or_default())
}

fn update(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    id: &str,
    change: impl FnOnce(&mut Record),
) -> Result<(), Error> {
    let mut record = load(ctx, txn, id)?;
    change(&mut record);
    let key = ctx.barrier.key(Kind::Sponsors, [id]);
    stored::put(ctx, txn, &key, id, &record, 0)
}

/// Returns everybody to whom a person owes their account or their role in a project. Makes `txn` require that
/// the sponsor records stay unchanged.
pub fn of(
    ctx: &Context<'_>,
    txn: &mut Txn,
    project: &Project,
    person: &ResolvedEntity,
) -> Result<Sponsors, Error> {
    Lookup::new(project).of(ctx, txn, person)
}

/// Looks up the sponsors of a project's members on one view. Members share most of their groups, so each
/// record is loaded only once.
pub(super) struct Lookup<'a> {
    project: &'a Project,
    /// The sponsors of each entity or group, by its ID.
    known: HashMap<String, InProject>,
}

/// The part of a [`Record`] that counts in one project.
struct InProject {
    account: Sponsors,
    role: Sponsors,
    cleared: Sponsors,
    /// Whether the record is a team's. Set only if `role` has sponsors.
    is_team: bool,
    /// The team's role in the project. Set only with `is_team`.
    team_role: Option<Role>,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(project: &'a Project) -> Self {
        Self { project, known: HashMap::new() }
    }

    /// Like [`of`]. `txn` requires only the records that were not loaded before.
    pub(super) fn of(
        &mut self,
        ctx: &Context<'_>,
        txn: &mut Txn,
        person: &ResolvedEntity,
    ) -> Result<Sponsors, Error> {
        let own_role = member::role_of(self.project, person);
        let mut all = Sponsors::new();
        let mut cleared = Sponsors::new();
        for id in person.entity.ids().chain(&person.direct_group_ids).chain(&person.inherited_group_ids) {
            if !self.known.contains_key(id) {
                let loaded = self.load(ctx, txn, id)?;
                self.known.insert(id.clone(), loaded);
            }
            let found = &self.known[id];
            all.extend(found.account.iter().cloned());
            cleared.extend(found.cleared.iter().cloned());

            // The sponsors of a team whose role is lower than the person's own do not count. Otherwise a role
            // for everybody would tie all maintainers to the person who gave it.
            let is_outranked = found.is_team && found.team_role < own_role;
            if !is_outranked {
                all.extend(found.role.iter().cloned());
            }
        }

        // Nobody is their own sponsor.
        cleared.extend(person.entity.ids().cloned());
        Ok(&all - &cleared)
    }

    fn load(&self, ctx: &Context<'_>, txn: &mut Txn, id: &str) -> Result<InProject, Error> {
        let mut record = load(ctx, txn, id)?;
        let mut found = InProject {
            role: record.roles.remove(&self.project.id).unwrap_or_default(),
            cleared: record.cleared.remove(&self.project.id).unwrap_or_default(),
            account: record.account,
            is_team: false,
            team_role: None,
        };

        if !found.role.is_empty()
            && let Some(team) = Team::by_id(ctx, id)?
        {
            let roles = roles_among(ctx, &team.group.parent_group_ids)?.into_iter();
            found.is_team = true;
            found.team_role =
                roles.filter(|(other, _)| other.id == self.project.id).map(|(_, role)| role).max();
        }
        Ok(found)
    }
}

/// Returns the sponsors of a person whom the caller lets in: the caller and the caller's own sponsors, or
/// none if the caller is an administrator.
pub fn given_by(ctx: &Context<'_>, actor: &Actor<'_>, project: &Project) -> Result<Sponsors, Error> {
    if actor.is_administrator() {
        return Ok(Sponsors::new());
    }
    let person = actor.caller.resolved.as_deref().ok_or_else(|| {
        Error::refused(
            "permission denied: this token does not belong to a person. Log in as yourself to add or invite somebody",
        )
    })?;
    let mut sponsors = of(ctx, &mut Txn::default(), project, person)?;
    sponsors.insert(person.entity.id.clone());
    Ok(sponsors)
}

/// Whether a maintainer other than the caller has invited an entity, and so has chosen its name.
pub(super) fn is_invited_by_other(
    ctx: &Context<'_>,
    actor: &Actor<'_>,
    entity_id: &str,
) -> Result<bool, Error> {
    let inviters = load(ctx, &mut Txn::default(), entity_id)?.account;
    Ok(!inviters.is_empty() && actor.entity().is_none_or(|own| !inviters.contains(&own.id)))
}

/// Records who has invited a new entity. These sponsors count in all projects.
pub fn put_account(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    entity_id: &str,
    sponsors: &Sponsors,
) -> Result<(), Error> {
    if sponsors.is_empty() {
        return Ok(());
    }
    update(ctx, txn, entity_id, |record| record.account.extend(sponsors.iter().cloned()))
}

/// Records who has given an entity or a group its role.
pub(super) fn put_role(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    project: &Project,
    id: &str,
    sponsors: &Sponsors,
) -> Result<(), Error> {
    if sponsors.is_empty() {
        return Ok(());
    }
    update(ctx, txn, id, |record| {
        record.roles.entry(project.id.clone()).or_default().extend(sponsors.iter().cloned());
        // An earlier confirmation was only for the role that the member had at that time.
        record.cleared.entry(project.id.clone()).or_default().retain(|id| !sponsors.contains(id));
    })
}

/// Records that a member is independent of their present sponsors in one project.
pub fn confirm(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    project: &Project,
    member: &ResolvedEntity,
) -> Result<(), Error> {
    let owed = of(ctx, txn, project, member)?;
    update(ctx, txn, &member.entity.id, |record| {
        record.cleared.entry(project.id.clone()).or_default().extend(owed)
    })
}
