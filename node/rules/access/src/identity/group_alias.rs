//! `identity/group-alias`: the name of an external group at a login mount.

use std::collections::BTreeMap;

use conclave_api::identity::non_empty;
use conclave_kernel::{Context, Error, Plan, Reply, Stored, fields};
use conclave_proto::log::Txn;
use conclave_schema::list::KeysWithInfo;
use conclave_schema::{Payload, Request};

use super::alias::check_mount;
use super::entity::{check_list_length, list_reply};
use super::mounts::AuthMounts;
use super::record::{Alias, Group, GroupKind};
use super::response::{self, AliasIds, AliasResponse, ListedAlias};
use super::{group, name, store};

#[derive(Request)]
pub struct GroupAliasRequest {
    /// The ID of the alias to update, if the path has no ID.
    #[api(with = non_empty)]
    id: Option<String>,
    /// The name by which the login method knows the group.
    #[api(required, with = non_empty)]
    name: Option<String>,
    /// The accessor of the auth mount.
    #[api(required, with = non_empty)]
    mount_accessor: Option<String>,
    /// The ID of the external group.
    #[api(with = non_empty)]
    canonical_id: Option<String>,
}

/// Gives an external group its alias, or changes the one with this `id`.
pub fn write(
    ctx: &mut Context<'_>,
    mounts: &AuthMounts,
    id: Option<&str>,
    payload: Payload<'_, GroupAliasRequest>,
) -> Result<Plan<AliasIds>, Error> {
    let request = payload.parse()?;
    let id = id.map(str::to_owned).or(request.id);
    let held_by = match &id {
        Some(id) => {
            let found = store::group_by_alias_id(ctx, id)?;
            Some(found.ok_or_else(|| Error::invalid("invalid group alias ID"))?)
        }
        None => None,
    };

    let given = request.name.ok_or_else(|| Error::invalid("missing alias name"))?;
    name::checked(&given)?;
    let accessor = request.mount_accessor.ok_or_else(|| Error::invalid("missing mount_accessor"))?;
    check_mount(mounts, &accessor)?;

    let owner = owner(ctx, request.canonical_id, held_by.as_ref())?;
    let owner_id = owner.as_ref().map(|owner| owner.value.id.as_str());
    let holder = store::group_by_alias(ctx, &accessor, &given)?;
    if holder.is_some_and(|holder| Some(holder.value.id.as_str()) != owner_id) {
        return Err(Error::invalid("combination of mount and group alias name is already in use"));
    }

    let mut after = match &owner {
        Some(owner) => Group { updated_ms: ctx.now_ms, ..owner.value.clone() },
        None => group::fresh(ctx, None, GroupKind::External),
    };
    let known = held_by.as_ref().and_then(|held_by| held_by.value.alias.clone());
    let known = known.or_else(|| after.alias.clone());
    name::refuse_new_padding(&given, known.as_ref().map(|known| known.name.as_str()))?;
    let mut alias = match known {
        Some(known) => Alias { updated_ms: ctx.now_ms, ..known },
        None => Alias::new(name::new_id(ctx), &accessor, &given, ctx.now_ms),
    };
    alias.name = given;
    alias.mount_accessor = accessor;
    let reply = Reply::of(&AliasIds { id: alias.id.clone(), canonical_id: after.id.clone() });
    after.alias = Some(alias);
    after.modify_index += 1;

    // If the alias moves to another group, remove it from its previous group.
    let mut txn = Txn::default();
    if let Some(held_by) = held_by.as_ref().filter(|held_by| held_by.value.id != after.id) {
        let mut without = held_by.value.clone();
        without.alias = None;
        without.modify_index += 1;
        store::put_group(ctx, &mut txn, Some(held_by), &without)?;
    }
    store::put_group(ctx, &mut txn, owner.as_ref(), &after)?;
    store::begin_group_epoch(ctx, &mut txn)?;

    let warnings = fields::body_warnings(payload.json(), &[GroupAliasRequest::FIELDS]);
    Ok(Plan { txn, reply: Reply { warnings, ..reply } })
}

/// Returns the group that is to have the alias; `None`: a new group must be created.
fn owner(
    ctx: &Context<'_>,
    canonical_id: Option<String>,
    held_by: Option<&Stored<Group>>,
) -> Result<Option<Stored<Group>>, Error> {
    let owner = match canonical_id {
        Some(id) => {
            let found = store::group(ctx.view, ctx.barrier, &id)?;
            Some(found.ok_or_else(|| Error::invalid("invalid group ID given in 'canonical_id'"))?)
        }
        None => held_by.cloned(),
    };
    match owner {
        Some(owner) if owner.value.kind == GroupKind::Internal => {
            Err(Error::invalid("alias can't be set on an internal group"))
        }
        owner => Ok(owner),
    }
}

pub fn read(ctx: &Context<'_>, mounts: &AuthMounts, id: &str) -> Result<Reply<AliasResponse>, Error> {
    let owner = store::group_by_alias_id(ctx, id)?.ok_or(Error::NotFound)?.value;
    let alias = owner.alias.as_ref().ok_or(Error::NotFound)?;
    Ok(Reply::of(&response::lone_alias(alias, &owner.id, mounts)))
}

/// Deletes an alias; it is no error if there is none. The group stays, with its members.
pub fn delete(ctx: &mut Context<'_>, id: &str) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    if let Some(owner) = store::group_by_alias_id(ctx, id)? {
        let mut after = owner.value.clone();
        after.alias = None;
        after.modify_index += 1;
        store::put_group(ctx, &mut txn, Some(&owner), &after)?;
        store::begin_group_epoch(ctx, &mut txn)?;
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn list(ctx: &Context<'_>, mounts: &AuthMounts) -> Result<Reply<KeysWithInfo<ListedAlias>>, Error> {
    let mut keys = Vec::new();
    let mut info = BTreeMap::new();
    group::each(ctx, |group| {
        if let Some(alias) = &group.alias {
            info.insert(alias.id.clone(), response::listed_alias(alias, &group.id, mounts));
            keys.push(alias.id.clone());
        }
        check_list_length(keys.len())
    })?;
    list_reply(keys, info)
}
