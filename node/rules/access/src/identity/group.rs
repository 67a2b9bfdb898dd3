//! `identity/group`: creates, updates, reads and deletes groups.

use std::collections::{BTreeMap, BTreeSet};

use conclave_api::identity::{GroupRequest, GroupResponse};
use conclave_kernel::backend::schema::{Field, ignored};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Plan, Reply, Stored, fields, stored};
use conclave_proto::log::Txn;
use conclave_schema::list::{Keys, KeysWithInfo};
use conclave_schema::payload::FieldGroup;
use conclave_schema::{OneOf, Payload};

use super::entity::{Selector, check_list_length, list_reply, sort_keys};
use super::mounts::AuthMounts;
use super::record::{Group, GroupKind};
use super::response::{self, IdAndName, ListedGroup};
use super::{clear, graph, member, name, policies, store};
use crate::policy::name::Spellings;

/// Fields of Vault that are accepted and have no effect. They are not in the request's own type, so that a
/// response with data can list them in its warning about ignored fields.
pub struct IgnoredGroupFields;

impl FieldGroup for IgnoredGroupFields {
    const FIELDS: &'static [Field] = &[ignored("scim_client_id")];
}

pub type GroupBody = (GroupRequest, IgnoredGroupFields);

pub fn find(ctx: &Context<'_>, which: Selector<'_>) -> Result<Option<Stored<Group>>, Error> {
    match which {
        Selector::Any => Ok(None),
        Selector::Id(id) => store::group(ctx.view, ctx.barrier, id),
        Selector::Name(name) => store::group_by_name(ctx, name),
    }
}

/// Creates a group, or updates the fields that are in the body.
pub fn write(
    ctx: &mut Context<'_>,
    which: Selector<'_>,
    payload: Payload<'_, GroupBody>,
) -> Result<Plan<IdAndName>, Error> {
    let (request, _) = payload.split();
    let request = request.parse()?;
    let (id, given_name) = which.id_and_name(&request.target);
    if let Some(given) = given_name {
        name::checked(given)?;
    }

    let before = match (id, given_name) {
        (Some(id), _) => {
            let found = store::group(ctx.view, ctx.barrier, id)?;
            Some(found.ok_or_else(|| Error::invalid("invalid group ID"))?)
        }
        (None, Some(name)) => store::group_by_name(ctx, name)?,
        (None, None) => None,
    };
    let kind = requested_kind(&request.settings.kind, before.as_ref().map(|before| before.value.kind))?;

    let mut after = match &before {
        Some(before) => Group { updated_ms: ctx.now_ms, ..before.value.clone() },
        None => fresh(ctx, given_name, kind),
    };
    if let Some(given) = given_name {
        name::refuse_new_padding(given, before.as_ref().map(|before| before.value.name.as_str()))?;
        let holder = store::group_by_name(ctx, given)?;
        if holder.is_some_and(|holder| holder.value.id != after.id) {
            return Err(Error::invalid("group name is already in use"));
        }
        given.clone_into(&mut after.name);
    }
    if let Some(metadata) = &request.settings.metadata {
        after.metadata = name::checked_metadata(metadata.clone(), "metadata")?;
    }
    if let Some(given) = &request.settings.policies {
        after.policies = policies::checked(given)?;
        after.spellings = Spellings::of(given);
    }

    let mut txn = Txn::default();
    change_members(ctx, &mut txn, before.as_ref(), &mut after, &request)?;
    after.modify_index += 1;
    store::put_group(ctx, &mut txn, before.as_ref(), &after)?;
    store::begin_group_epoch(ctx, &mut txn)?;
    if before.is_some() {
        return Ok(Plan { txn, reply: Reply::no_content() });
    }

    let warnings = fields::body_warnings(payload.json(), &[GroupRequest::FIELDS]);
    let reply = Reply::of(&IdAndName { id: after.id, name: after.name });
    Ok(Plan { txn, reply: Reply { warnings, ..reply } })
}

/// Updates the group with this ID. That never creates one, so the response has no data.
pub fn update(ctx: &mut Context<'_>, id: &str, payload: Payload<'_, GroupBody>) -> Result<Plan, Error> {
    write(ctx, Selector::Id(id), payload).map(Plan::erase_type)
}

/// The group that people join when they set up a second factor. `conclave auth totp` uses the same name.
pub const SECOND_FACTOR_GROUP: &str = "totp";

/// Adds an entity to the group of this name, which is created if it is missing, and returns the group's ID. The
/// group must grant no rights, because the caller joins it without a policy that allows that.
pub fn join_group_without_rights(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    name: &str,
    entity_id: &str,
) -> Result<String, Error> {
    let group = if let Some(found) = store::group_by_name(ctx, name)? {
        txn.require(store::group_key(ctx.barrier, &found.value.id), found.revision);
        found.value
    } else {
        let group = fresh(ctx, Some(name), GroupKind::Internal);
        store::put_group(ctx, txn, None, &group)?;
        store::begin_group_epoch(ctx, txn)?;
        group
    };

    if !group.is_without_rights() {
        return Err(Error::invalid(format!(
            "people join the group {name} by themselves, so it must be internal, have no policies and be in no other \
             group: ask an administrator to change or rename it"
        )));
    }

    let entity = store::entity(ctx, entity_id)?.ok_or(Error::Denied)?;
    member::join(ctx, txn, &entity, &group.id)?;
    Ok(group.id)
}

/// Builds a new group, which is not stored yet. Without a given name it gets a random one.
pub fn fresh(ctx: &mut Context<'_>, given_name: Option<&str>, kind: GroupKind) -> Group {
    let name = given_name.map_or_else(|| name::generate(ctx, "group"), str::to_owned);
    Group::new(name::new_id(ctx), name, kind, ctx.now_ms)
}

pub(super) fn requested_kind(
    given: &OneOf<GroupKind>,
    present: Option<GroupKind>,
) -> Result<GroupKind, Error> {
    let asked = given
        .known_or(present.unwrap_or(GroupKind::Internal))
        .ok_or_else(|| Error::invalid("invalid group type: it must be \"internal\" or \"external\""))?;
    if present.is_some_and(|present| present != asked) {
        return Err(Error::invalid("group type cannot be changed"));
    }
    Ok(asked)
}

/// Applies a request's changes of member groups and member entities.
pub(super) fn change_members(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    before: Option<&Stored<Group>>,
    after: &mut Group,
    request: &GroupRequest,
) -> Result<(), Error> {
    let groups = request.member_group_ids.clone().map(BTreeSet::from_iter);
    let entities = request.settings.member_entity_ids.get()?.map(BTreeSet::from_iter);
    let added = BTreeSet::from_iter(request.add_member_entity_ids.iter().cloned());
    let removed = BTreeSet::from_iter(request.remove_member_entity_ids.iter().cloned());
    let changes_some = !added.is_empty() || !removed.is_empty();
    if changes_some && (after.kind == GroupKind::External || entities.is_some()) {
        return Err(Error::invalid(
            "add_member_entity_ids and remove_member_entity_ids are for internal groups, without member_entity_ids",
        ));
    }

    if after.kind == GroupKind::External {
        if groups.is_some_and(|groups| !groups.is_empty()) {
            return Err(Error::invalid("member groups can't be set for external groups"));
        }
        if entities.is_some_and(|entities| !entities.is_empty()) {
            return Err(Error::invalid("member entities can't be set manually for external groups"));
        }
        return Ok(());
    }

    // Each member group lists its parents too, so its record changes as well.
    if let Some(wanted) = groups {
        graph::check_members(ctx, after, &wanted)?;
        let present: BTreeSet<String> = before
            .map_or_else(BTreeSet::new, |before| before.value.member_group_ids.iter().cloned().collect());
        for id in wanted.difference(&present) {
            let child = store::group(ctx.view, ctx.barrier, id)?;
            let child = child.ok_or_else(|| Error::invalid("invalid member group ID"))?;
            link(ctx, txn, &child, |parents| parents.push(after.id.clone()))?;
        }
        for id in present.difference(&wanted) {
            if let Some(child) = store::group(ctx.view, ctx.barrier, id)? {
                link(ctx, txn, &child, |parents| parents.retain(|parent| *parent != after.id))?;
            }
        }
        after.member_group_ids = wanted.into_iter().collect();
    }

    match entities {
        Some(wanted) => member::plan_change(ctx, txn, &after.id, &wanted),
        None => member::plan_some(ctx, txn, &after.id, &added, &removed),
    }
}

/// Updates the parents of a member group.
fn link(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    child: &Stored<Group>,
    change: impl FnOnce(&mut Vec<String>),
) -> Result<(), Error> {
    let mut after = child.value.clone();
    change(&mut after.parent_group_ids);
    after.parent_group_ids.sort_unstable();
    after.modify_index += 1;
    store::put_group(ctx, txn, Some(child), &after)
}

pub fn read(
    ctx: &Context<'_>,
    mounts: &AuthMounts,
    which: Selector<'_>,
) -> Result<Reply<GroupResponse>, Error> {
    let found = find(ctx, which)?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&describe(ctx, mounts, &found.value)?))
}

/// Builds the complete response about a group.
///
/// # Errors
/// [`Error::TooLarge`]: the group has more members than one response can list.
pub fn describe(ctx: &Context<'_>, mounts: &AuthMounts, group: &Group) -> Result<GroupResponse, Error> {
    let members = member::ids(ctx, &group.id, member::SHOWN_MAX)?;
    if members.len() > member::SHOWN_MAX {
        return Err(Error::TooLarge(format!("the group has more than {} members", member::SHOWN_MAX)));
    }
    Ok(response::group(group, &members, mounts))
}

/// Deletes a group. Its members lose its policies at once; the records of its memberships are
/// deleted later. It is no error if there is no such group.
pub fn delete(ctx: &mut Context<'_>, which: Selector<'_>) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    let Some(group) = find(ctx, which)? else { return Ok(Plan { txn, reply: Reply::no_content() }) };
    let id = group.value.id.clone();
    store::delete_group(ctx, &mut txn, &group);

    // Unlink the group from its member groups and from its parents.
    for child in &group.value.member_group_ids {
        if let Some(child) = store::group(ctx.view, ctx.barrier, child)? {
            link(ctx, &mut txn, &child, |parents| parents.retain(|parent| *parent != id))?;
        }
    }
    for parent in &group.value.parent_group_ids {
        if let Some(parent) = store::group(ctx.view, ctx.barrier, parent)? {
            let mut after = parent.value.clone();
            after.member_group_ids.retain(|member| *member != id);
            store::put_group(ctx, &mut txn, Some(&parent), &after)?;
        }
    }

    clear::put(ctx, &mut txn, &id)?;
    store::begin_group_epoch(ctx, &mut txn)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn list(ctx: &Context<'_>, mounts: &AuthMounts) -> Result<Reply<KeysWithInfo<ListedGroup>>, Error> {
    let mut keys = Vec::new();
    let mut info = BTreeMap::new();
    each(ctx, |group| {
        let members = member::count(ctx, &group.id, member::SHOWN_MAX)?;
        info.insert(group.id.clone(), response::listed_group(&group, members, mounts));
        keys.push(group.id);
        check_list_length(keys.len())
    })?;
    list_reply(keys, info)
}

pub fn list_names(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    let mut names = Vec::new();
    each(ctx, |group| {
        names.push(group.name);
        check_list_length(names.len())
    })?;
    Ok(Reply::of(&Keys { keys: sort_keys(names)? }))
}

/// Calls `visit` with all groups, in arbitrary order.
pub fn each(ctx: &Context<'_>, visit: impl FnMut(Group) -> Result<(), Error>) -> Result<(), Error> {
    stored::each::<Group>(ctx.view, ctx.barrier, Kind::Group, 0, visit)
}
