//! Describes a group with its members as an object, so that it has a history and goes to the trash when it is deleted.

use std::collections::BTreeSet;

use conclave_api::identity::GroupRequest;
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{Earlier, Object, ObjectType, PutBack, Source};
use conclave_kernel::reference::Reference;
use conclave_kernel::shell::quoted;
use conclave_kernel::{Context, Error, MountTable};
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::mounts::AuthMounts;
use super::record::{Alias, Group, GroupKind};
use super::{graph, group, member, name, store};

/// Maximum number of members that the history keeps. Each version lists all members, so with more of them,
/// adding one would write megabytes.
const MEMBERS_KEPT_MAX: usize = 5_000;

pub const GROUP: ObjectType =
    ObjectType { patterns: &["identity/group/id/{id}", "identity/group/name/{path}"], read, put_back };

#[derive(Serialize, Deserialize)]
struct GroupVersion {
    group: Group,
    /// The IDs of the member entities; `None`: logins decide the members, or there are too many.
    members: Option<Vec<String>>,
}

fn id_path(id: &str) -> String {
    format!("identity/group/id/{id}")
}

fn name_path(group: &Group) -> String {
    format!("identity/group/name/{}", name::normal(&group.name))
}

fn read(ctx: &Context<'_>, source: &Source<'_>) -> Result<Vec<Object>, Error> {
    let group: Group = source.parse()?;
    let mut shown = json!({
        "name": group.name,
        "type": group.kind,
        "metadata": group.metadata,
        "policies": group.policies,
        "member_group_ids": group.member_group_ids,
        "alias": group.alias.as_ref().map(|alias| json!({ "name": alias.name, "mount_accessor": alias.mount_accessor })),
    });

    let mut members = None;
    if group.kind == GroupKind::Internal {
        members =
            Some(member::ids(ctx, &group.id, MEMBERS_KEPT_MAX)?).filter(|ids| ids.len() <= MEMBERS_KEPT_MAX);
        let too_many = || json!(format!("more than {MEMBERS_KEPT_MAX}, which are not kept"));
        shown["member_entity_ids"] = members.as_ref().map_or_else(too_many, |ids| json!(ids));
    }

    let path = id_path(&group.id);
    let alias = name_path(&group);
    Ok(vec![Object::new("group", path, &GroupVersion { group, members }, shown).also_at(alias)])
}

pub fn references(
    _: &Context<'_>,
    _: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let group: Group = source.parse()?;
    let mount = group.alias.as_ref().map(|alias| Reference::Mount(alias.mount_accessor.clone()));
    Ok(Reference::policies(&group.policies)
        .into_iter()
        .chain(mount)
        .map(|target| (name_path(&group), target))
        .collect())
}

/// Writes an earlier version of a group, or a deleted group, with its alias and members.
fn put_back(ctx: &mut Context<'_>, earlier: &Earlier<'_>) -> Result<PutBack, Error> {
    let GroupVersion { group: mut after, members } = earlier.parse()?;
    if store::group_by_name(ctx, &after.name)?.is_some_and(|other| other.value.id != after.id) {
        return Err(Error::invalid(format!(
            "another group has the name {:?} now: rename or delete it first",
            after.name
        )));
    }

    let before = store::group(ctx.view, ctx.barrier, &after.id)?;
    let mut plan = PutBack::default();
    match before.as_ref().map(|before| &before.value) {
        Some(present) => {
            after.parent_group_ids.clone_from(&present.parent_group_ids);
            after.modify_index = present.modify_index;
            // Only a write by ID can rename a group, so the caller needs the right to that path too.
            if present.name != after.name {
                plan.also_writes.push(id_path(&after.id));
            }
        }
        None => {
            plan.also_writes.push(name_path(&after));
            rejoin_parents(ctx, &mut plan, &mut after)?;
        }
    }
    after.updated_ms = ctx.now_ms;
    after.modify_index += 1;

    choose_alias(
        ctx,
        &mut plan,
        earlier.mounts,
        &mut after,
        before.as_ref().and_then(|before| before.value.alias.as_ref()),
    )?;

    let groups = existing(ctx, &mut plan, "member groups", &after.member_group_ids, store::is_group)?;
    let change = GroupRequest { member_group_ids: Some(Vec::from_iter(groups)), ..Default::default() };
    group::change_members(ctx, &mut plan.txn, before.as_ref(), &mut after, &change)?;

    match members {
        Some(mut members) => {
            if before
                .as_ref()
                .is_some_and(|before| name::normal(&before.value.name) == group::SECOND_FACTOR_GROUP)
            {
                keep_second_factors(ctx, &mut plan, &after, &mut members)?;
            }
            set_members(ctx, &mut plan, &after.id, &members, before.is_none())?;
        }
        None if after.kind == GroupKind::Internal => {
            plan.warnings.push(format!(
                "The group had more than {MEMBERS_KEPT_MAX} members, so its history does not record them"
            ));
        }
        None if before.is_none() => {
            plan.warnings.push("The group's members join it again at their next login".to_owned())
        }
        None => {}
    }

    store::put_group(ctx, &mut plan.txn, before.as_ref(), &after)?;
    store::begin_group_epoch(ctx, &mut plan.txn)?;
    Ok(plan)
}

/// For the group whose members need a second factor: adds the people who joined after the restored version was
/// written to `members`. They are left out if that version of the group grants rights.
fn keep_second_factors(
    ctx: &Context<'_>,
    plan: &mut PutBack,
    group: &Group,
    members: &mut Vec<String>,
) -> Result<(), Error> {
    let mut later = member::ids(ctx, &group.id, member::SHOWN_MAX)?;
    later.retain(|id| members.binary_search(id).is_err());

    let count = later.len();
    if count > 0 && group.is_without_rights() {
        members.extend(later);
        plan.warnings.push(format!(
            "Members who joined after this version ({count}) stay, so that they still need their second \
             factor. To remove one: conclave identity group remove {} NAME",
            quoted(&group.name)
        ));
    } else if count > 0 {
        plan.warnings.push(format!(
            "Members who joined after this version ({count}) are removed, because this version grants rights. \
             The group no longer demands their second factor"
        ));
    }
    Ok(())
}

fn set_members(
    ctx: &mut Context<'_>,
    plan: &mut PutBack,
    group: &str,
    members: &[String],
    was_deleted: bool,
) -> Result<(), Error> {
    let wanted = existing(ctx, plan, "members", members, store::is_entity)?;
    if was_deleted {
        // A job is deleting the memberships of the deleted group. Rewrite the wanted ones that are still there,
        // so that this transaction conflicts with a concurrent batch of that job.
        let left = BTreeSet::from_iter(member::ids(ctx, group, member::SHOWN_MAX)?);
        member::plan_some(ctx, &mut plan.txn, group, &(&left & &wanted), &BTreeSet::new())?;
        plan.txn.delete(ctx.barrier.key(Kind::GroupClearing, [group]));
    }
    member::plan_change(ctx, &mut plan.txn, group, &wanted)
}

/// Puts a deleted group back into its parent groups. Its members get the parents' policies again, so the
/// caller must be allowed to write the parents.
fn rejoin_parents(ctx: &mut Context<'_>, plan: &mut PutBack, group: &mut Group) -> Result<(), Error> {
    group.parent_group_ids =
        existing(ctx, plan, "parent groups", &group.parent_group_ids, store::is_group)?.into_iter().collect();
    for id in &group.parent_group_ids {
        let Some(parent) = store::group(ctx.view, ctx.barrier, id)? else { continue };
        let members = BTreeSet::from_iter(parent.value.member_group_ids.iter().chain([&group.id]).cloned());
        graph::check_members(ctx, &parent.value, &members)?;
        let after = Group { member_group_ids: members.into_iter().collect(), ..parent.value.clone() };
        store::put_group(ctx, &mut plan.txn, Some(&parent), &after)?;
        plan.also_writes.push(id_path(id));
    }
    Ok(())
}

/// Chooses the alias of a restored group. That is the earlier version's alias, unless another group has taken
/// it or its mount is gone. In those cases the group keeps its `present` alias.
fn choose_alias(
    ctx: &Context<'_>,
    plan: &mut PutBack,
    mounts: &MountTable,
    group: &mut Group,
    present: Option<&Alias>,
) -> Result<(), Error> {
    if group.alias.as_ref() == present {
        return Ok(());
    }

    plan.also_writes.push("identity/group-alias".to_owned());
    let Some(alias) = &group.alias else { return Ok(()) };
    let holders = [
        store::group_by_alias(ctx, &alias.mount_accessor, &alias.name)?,
        store::group_by_alias_id(ctx, &alias.id)?,
    ];
    let is_taken = holders.iter().flatten().any(|holder| holder.value.id != group.id);
    if is_taken || AuthMounts::of(ctx.barrier, mounts).find(&alias.mount_accessor).is_none() {
        plan.warnings.push(format!(
            "The alias {:?} is left out: another group has it, or its login method is gone",
            alias.name
        ));
        group.alias = present.cloned();
    }
    Ok(())
}

/// Returns the `ids` that still exist, and warns about the others. So nobody who was offboarded comes back.
fn existing(
    ctx: &Context<'_>,
    plan: &mut PutBack,
    noun: &str,
    ids: &[String],
    exists: fn(&Context<'_>, &str) -> Result<bool, Error>,
) -> Result<BTreeSet<String>, Error> {
    let mut found = BTreeSet::new();
    for id in ids {
        if exists(ctx, id)? {
            found.insert(id.clone());
        }
    }
    if found.len() < ids.len() {
        plan.warnings.push(format!(
            "Left out, because they no longer exist: {} of {} {noun}",
            ids.len() - found.len(),
            ids.len()
        ));
    }
    Ok(found)
}
