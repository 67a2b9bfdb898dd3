//! `identity/entity-alias`: the names of entities at login mounts.
//!
//! A name at a mount belongs to one entity, so logins by one name always lead to the same entity. An entity has
//! one name at a mount, unless an import gave it several. A template that names the mount reads the first.

use std::collections::BTreeMap;

use conclave_api::identity::EntityAliasRequest;
use conclave_kernel::backend::schema::{Field, ignored};
use conclave_kernel::{Context, Error, Plan, Reply, Stored, fields};
use conclave_proto::log::Txn;
use conclave_schema::Payload;
use conclave_schema::list::KeysWithInfo;
use conclave_schema::payload::FieldGroup;

use super::mounts::AuthMounts;
use super::record::{Alias, Entity};
use super::response::{self, AliasIds, AliasResponse, ListedAlias};
use super::{entity, name, store};

/// Maximum number of aliases of an entity.
pub const ALIASES_MAX: usize = 128;

/// Fields of Vault that are accepted and have no effect. They are not in the request's own type, so that a
/// response with data can list them in its warning about ignored fields.
pub struct IgnoredAliasFields;

impl FieldGroup for IgnoredAliasFields {
    const FIELDS: &'static [Field] = &[ignored("external_id issuer")];
}

pub type AliasBody = (EntityAliasRequest, IgnoredAliasFields);

/// Creates an alias, or updates the fields that the body has. An existing alias is found by its `id`, or else
/// by its mount and name.
pub fn write(
    ctx: &mut Context<'_>,
    mounts: &AuthMounts,
    id: Option<&str>,
    payload: Payload<'_, AliasBody>,
) -> Result<Plan<AliasIds>, Error> {
    let (request, _) = payload.split();
    let mut request = request.parse()?;
    request.id = id.map(str::to_owned).or(request.id);
    request.canonical_id = request.canonical_id.or(request.entity_id.take());
    if let Some(metadata) = request.custom_metadata {
        request.custom_metadata = Some(name::checked_metadata(metadata, "custom_metadata")?);
    }
    if let Some(given) = &request.name {
        name::checked(given)?;
    }

    let owner = match (&request.id, &request.mount_accessor, &request.name) {
        (Some(id), ..) => {
            let owner = store::entity_by_alias_id(ctx, id)?;
            Some(owner.ok_or_else(|| Error::invalid("invalid alias ID provided"))?)
        }
        (None, Some(accessor), Some(name)) => store::entity_by_alias(ctx, accessor, name)?,
        _ => return Err(Error::invalid("'id' or 'mount_accessor' and 'name' must be provided")),
    };
    if let Some(accessor) = &request.mount_accessor {
        check_mount(mounts, accessor)?;
    }

    let is_meant = |alias: &&Alias| match (&request.id, &request.mount_accessor, &request.name) {
        (Some(id), ..) => alias.id == *id,
        (None, Some(accessor), Some(name)) => {
            alias.mount_accessor == *accessor && name::normal(&alias.name) == name::normal(name)
        }
        _ => false,
    };
    let existing = owner.as_ref().and_then(|owner| owner.value.aliases.iter().find(is_meant)).cloned();
    if let Some(given) = &request.name {
        name::refuse_new_padding(given, existing.as_ref().map(|alias| alias.name.as_str()))?;
    }

    let mut plan = match (owner, existing) {
        (Some(owner), Some(alias)) => change(ctx, &owner, &alias, &request)?,
        _ => create(ctx, &request)?,
    };
    if plan.reply.status == 200 {
        plan.reply.warnings = fields::body_warnings(payload.json(), &[EntityAliasRequest::FIELDS]);
    }
    Ok(plan)
}

/// Checks that a login mount exists.
///
/// # Errors
/// [`Error::Invalid`]: no mount has this accessor.
pub fn check_mount(mounts: &AuthMounts, accessor: &str) -> Result<(), Error> {
    match mounts.find(accessor) {
        Some(_) => Ok(()),
        None => Err(Error::invalid("invalid mount accessor")),
    }
}

fn create(ctx: &mut Context<'_>, request: &EntityAliasRequest) -> Result<Plan<AliasIds>, Error> {
    let (Some(accessor), Some(given)) = (&request.mount_accessor, &request.name) else {
        return Err(Error::invalid("'id' or 'mount_accessor' and 'name' must be provided"));
    };

    let before = match &request.canonical_id {
        Some(id) => Some(store::entity(ctx, id)?.ok_or_else(|| Error::invalid("invalid canonical ID"))?),
        None => None,
    };
    let mut after = match &before {
        Some(before) => before.value.clone(),
        None => entity::fresh(ctx, None)?,
    };
    if after.alias_at(accessor).is_some() {
        return Err(Error::invalid("Alias already exists for requested entity and mount accessor"));
    }

    let mut alias = Alias::new(name::new_id(ctx), accessor, given, ctx.now_ms);
    alias.custom_metadata = request.custom_metadata.clone().unwrap_or_default();
    let reply = ids_reply(&after.id, &alias.id);
    add(&mut after, alias)?;

    let mut txn = Txn::default();
    store::put_entity(ctx, &mut txn, before.as_ref(), &after)?;
    Ok(Plan { txn, reply })
}

fn change(
    ctx: &mut Context<'_>,
    owner: &Stored<Entity>,
    alias: &Alias,
    request: &EntityAliasRequest,
) -> Result<Plan<AliasIds>, Error> {
    let mut changed = alias.clone();
    if let Some(name) = &request.name {
        changed.name.clone_from(name);
    }
    if let Some(accessor) = &request.mount_accessor {
        changed.mount_accessor.clone_from(accessor);
    }
    if let Some(metadata) = &request.custom_metadata {
        changed.custom_metadata.clone_from(metadata);
    }

    let moves_to = request.canonical_id.as_ref().filter(|id| **id != owner.value.id);
    if changed == *alias && moves_to.is_none() {
        return Ok(Reply::no_content().into());
    }
    changed.updated_ms = ctx.now_ms;

    // A name at a mount belongs to only one alias.
    let holder = store::entity_by_alias(ctx, &changed.mount_accessor, &changed.name)?;
    let is_other = |held: &Alias| {
        held.id != alias.id
            && held.mount_accessor == changed.mount_accessor
            && name::normal(&held.name) == name::normal(&changed.name)
    };
    if holder.is_some_and(|holder| holder.value.aliases.iter().any(is_other)) {
        return Err(Error::invalid("another alias has this name at this mount"));
    }

    // Remove the alias from its entity. Then add the changed alias to the same entity, or to its new one.
    let mut before = owner.value.clone();
    before.aliases.retain(|own| own.id != alias.id);
    let target = match moves_to {
        Some(id) => Some(store::entity(ctx, id)?.ok_or_else(|| Error::invalid("invalid canonical ID"))?),
        None => None,
    };
    let mut after = target.as_ref().map_or_else(|| before.clone(), |target| target.value.clone());
    let stays = target.is_none() && changed.mount_accessor == alias.mount_accessor;
    if !stays && after.alias_at(&changed.mount_accessor).is_some() {
        let message = "Alias cannot be updated as the given entity already has an alias for this mount ";
        return Err(Error::invalid(message));
    }

    let reply = ids_reply(&after.id, &changed.id);
    match owner.value.aliases.iter().position(|own| own.id == alias.id) {
        // The alias keeps its position, because templates read the first alias at a mount.
        Some(place) if stays => after.aliases.insert(place, changed),
        _ => add(&mut after, changed)?,
    }

    let mut txn = Txn::default();
    if target.is_some() {
        store::put_entity(ctx, &mut txn, Some(owner), &before)?;
    }
    store::put_entity(ctx, &mut txn, Some(target.as_ref().unwrap_or(owner)), &after)?;
    Ok(Plan { txn, reply })
}

/// Gives an entity a further alias.
///
/// # Errors
/// [`Error::Invalid`]: the entity has too many aliases.
pub fn add(entity: &mut Entity, alias: Alias) -> Result<(), Error> {
    if entity.aliases.len() >= ALIASES_MAX {
        return Err(Error::invalid(format!("an entity has at most {ALIASES_MAX} aliases")));
    }
    entity.aliases.push(alias);
    Ok(())
}

fn ids_reply(entity_id: &str, alias_id: &str) -> Reply<AliasIds> {
    Reply::of(&AliasIds { id: alias_id.to_owned(), canonical_id: entity_id.to_owned() })
}

pub fn read(ctx: &Context<'_>, mounts: &AuthMounts, id: &str) -> Result<Reply<AliasResponse>, Error> {
    let owner = store::entity_by_alias_id(ctx, id)?.ok_or(Error::NotFound)?.value;
    let alias = owner.aliases.iter().find(|alias| alias.id == id).ok_or(Error::NotFound)?;
    Ok(Reply::of(&response::lone_alias(alias, &owner.id, mounts)))
}

/// Deletes an alias; it is no error if there is none. The entity stays.
pub fn delete(ctx: &mut Context<'_>, id: &str) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    if let Some(owner) = store::entity_by_alias_id(ctx, id)? {
        let mut after = owner.value.clone();
        after.aliases.retain(|alias| alias.id != id);
        store::put_entity(ctx, &mut txn, Some(&owner), &after)?;
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn list(ctx: &Context<'_>, mounts: &AuthMounts) -> Result<Reply<KeysWithInfo<ListedAlias>>, Error> {
    let mut keys = Vec::new();
    let mut info = BTreeMap::new();
    entity::each(ctx, |entity| {
        for alias in &entity.aliases {
            info.insert(alias.id.clone(), response::listed_alias(alias, &entity.id, mounts));
            keys.push(alias.id.clone());
        }
        entity::check_list_length(keys.len())
    })?;
    entity::list_reply(keys, info)
}
