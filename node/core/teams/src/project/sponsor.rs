//! To whom somebody owes their account or their role: these could be the same person, so approvals between them do not count.
//!
//! A record names the sponsors' own sponsors too, so no chain breaks when somebody in its middle leaves.

use std::collections::{BTreeMap, BTreeSet};

use conclave_access::identity::ResolvedEntity;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::member;
use super::record::Project;
use super::team::{Team, roles_among};
use crate::actor::Actor;

/// IDs of entities. Some may have been merged into others since: compare them with all of `Entity::ids`.
pub type Sponsors = BTreeSet<String>;

/// Under the ID of an entity, or of a team or group that has a role.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
struct Record {
    account: Sponsors,
    /// By the project's ID. They stay when a member is removed, who could else be added again without them.
    roles: BTreeMap<String, Sponsors>,
    /// By the project's ID: those of whom the member was confirmed to be independent.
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

/// All to whom a person owes their account or their role in a project. `txn` comes to require that this stays so.
pub fn of(
    ctx: &Context<'_>,
    txn: &mut Txn,
    project: &Project,
    person: &ResolvedEntity,
) -> Result<Sponsors, Error> {
    let (mut all, mut cleared) = (Sponsors::new(), Sponsors::new());
    for id in person.entity.ids().chain(&person.direct_group_ids).chain(&person.inherited_group_ids) {
        let mut record = load(ctx, txn, id)?;
        all.extend(record.account);
        if let Some(sponsors) = record.roles.remove(&project.id)
            && !is_outranked_team(ctx, project, person, id)?
        {
            all.extend(sponsors);
        }
        cleared.extend(record.cleared.remove(&project.id).unwrap_or_default());
    }
    cleared.extend(person.entity.ids().cloned());
    Ok(&all - &cleared)
}

/// A person owes nothing to a team with a lower role than their own. Else a role for everybody would tie all maintainers to its giver.
fn is_outranked_team(
    ctx: &Context<'_>,
    project: &Project,
    person: &ResolvedEntity,
    id: &str,
) -> Result<bool, Error> {
    let Some(team) = Team::by_id(ctx, id)? else { return Ok(false) };
    let roles = roles_among(ctx, &team.group.parent_group_ids)?.into_iter();
    let given = roles.filter(|(other, _)| other.id == project.id).map(|(_, role)| role).max();
    Ok(given < member::role_of(project, person))
}

/// The sponsors of whomever the caller lets in: the caller and their own, or none for an administrator.
pub fn given_by(ctx: &Context<'_>, actor: &Actor<'_>, project: &Project) -> Result<Sponsors, Error> {
    if actor.is_administrator() {
        return Ok(Sponsors::new());
    }
    let person = actor.caller.resolved.as_deref().ok_or_else(|| {
        Error::refused(
            "permission denied: this token belongs to nobody. Log in as yourself to let somebody in",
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

/// Notes who has invited a new entity. It counts in all projects.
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

/// Notes who has given an entity or a group its role.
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
        // A confirmation was for the role that they had then.
        record.cleared.entry(project.id.clone()).or_default().retain(|id| !sponsors.contains(id));
    })
}

/// Frees a member of their present sponsors in one project.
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
