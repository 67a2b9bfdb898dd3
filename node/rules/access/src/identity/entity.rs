//! `identity/entity`: creates, updates, reads and deletes entities.

use std::collections::BTreeMap;

use conclave_api::identity::{CreatedEntity, EntityRequest, EntityResponse, WriteTarget};
use conclave_kernel::backend::schema::{Field, ignored};
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Plan, Reply, Stored, fields, stored};
use conclave_proto::log::Txn;
use conclave_schema::list::{Keys, KeysWithInfo};
use conclave_schema::payload::FieldGroup;
use conclave_schema::{Payload, Request, Response};

use super::mounts::AuthMounts;
use super::record::{Entity, EntityRecord};
use super::resolved_entity::ResolvedEntity;
use super::response;
use super::response::ListedEntity;
use super::{former, member, name, policies, store};
use crate::policy::name::Spellings;

/// Maximum number of entities that one request deletes.
pub const BATCH_MAX: usize = 1_000;

/// How a request names an entity or a group.
#[derive(Debug, Clone, Copy)]
pub enum Selector<'a> {
    /// The body names the entity or group, or else a new one is created.
    Any,
    Id(&'a str),
    Name(&'a str),
}

impl<'a> Selector<'a> {
    /// Returns the ID and the name that a write gives. The path takes precedence over the body.
    pub fn id_and_name(self, in_body: &'a WriteTarget) -> (Option<&'a str>, Option<&'a str>) {
        match self {
            Self::Any => (in_body.id.as_deref(), in_body.name.as_deref()),
            Self::Id(id) => (Some(id), in_body.name.as_deref()),
            Self::Name(name) => (None, Some(name)),
        }
    }
}

#[derive(Request)]
pub struct BatchDeleteRequest {
    /// The entities to delete.
    #[api(drop_blanks)]
    entity_ids: Vec<String>,
}

/// Fields of Vault that are accepted and have no effect. They are not in the request's own type, so that a
/// response with data can list them in its warning about ignored fields.
pub struct IgnoredEntityFields;

impl FieldGroup for IgnoredEntityFields {
    const FIELDS: &'static [Field] = &[ignored("external_id scim_client_id")];
}

pub type EntityBody = (EntityRequest, IgnoredEntityFields);

pub fn find(ctx: &Context<'_>, which: Selector<'_>) -> Result<Option<Stored<Entity>>, Error> {
    match which {
        Selector::Any => Ok(None),
        Selector::Id(id) => store::entity(ctx, id),
        Selector::Name(name) => store::entity_by_name(ctx, name),
    }
}

/// Creates an entity, or updates the fields that are in the body.
pub fn write(
    ctx: &mut Context<'_>,
    which: Selector<'_>,
    payload: Payload<'_, EntityBody>,
) -> Result<Plan<CreatedEntity>, Error> {
    let (request, _) = payload.split();
    let request = request.parse()?;
    let (id, given_name) = which.id_and_name(&request.target);
    if let Some(given) = given_name {
        name::checked(given)?;
    }

    let before = match (id, given_name) {
        (Some(id), _) => {
            Some(store::entity(ctx, id)?.ok_or_else(|| Error::unknown_item("entity not found from id"))?)
        }
        (None, Some(name)) => store::entity_by_name(ctx, name)?,
        (None, None) => None,
    };

    let mut after = match &before {
        Some(before) => Entity { updated_ms: ctx.now_ms, ..before.value.clone() },
        None => fresh(ctx, given_name)?,
    };
    if let Some(given) = given_name {
        name::refuse_new_padding(given, before.as_ref().map(|before| before.value.name.as_str()))?;
        let holder = store::entity_by_name(ctx, given)?;
        if holder.is_some_and(|holder| holder.value.id != after.id) {
            return Err(Error::invalid("entity name is already in use"));
        }
        given.clone_into(&mut after.name);
    }
    if let Some(metadata) = request.settings.metadata {
        after.metadata = name::checked_metadata(metadata, "metadata")?;
    }
    if let Some(given) = &request.settings.policies {
        after.policies = policies::checked(given)?;
        after.spellings = Spellings::of(given);
    }
    if let Some(disabled) = request.settings.disabled {
        after.disabled = disabled;
    }

    let mut txn = Txn::default();
    store::put_entity(ctx, &mut txn, before.as_ref(), &after)?;
    if before.is_some() {
        return Ok(Plan { txn, reply: Reply::no_content() });
    }

    let warnings = fields::body_warnings(payload.json(), &[EntityRequest::FIELDS]);
    let data = CreatedEntity { id: after.id, name: after.name, aliases: None };
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::of(&data) } })
}

/// Updates the entity with this ID. That never creates one, so the response has no data.
pub fn update(ctx: &mut Context<'_>, id: &str, payload: Payload<'_, EntityBody>) -> Result<Plan, Error> {
    write(ctx, Selector::Id(id), payload).map(Plan::erase_type)
}

/// Builds a new entity, which is not stored yet. Without a given name it gets a random one.
pub fn fresh(ctx: &mut Context<'_>, given_name: Option<&str>) -> Result<Entity, Error> {
    let name = given_name.map_or_else(|| name::generate(ctx, "entity"), str::to_owned);
    Ok(Entity::new(name::new_id(ctx), name, ctx.now_ms))
}

pub fn read(
    ctx: &Context<'_>,
    mounts: &AuthMounts,
    which: Selector<'_>,
) -> Result<Reply<EntityResponse>, Error> {
    let found = find(ctx, which)?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&describe(ctx, mounts, &found.value.id)?.ok_or(Error::NotFound)?))
}

/// Builds the complete response about an entity; `None`: there is no such entity.
pub fn describe(ctx: &Context<'_>, mounts: &AuthMounts, id: &str) -> Result<Option<EntityResponse>, Error> {
    let resolved = ResolvedEntity::load(ctx.view, ctx.barrier, id)?;
    Ok(resolved.map(|resolved| response::entity(&resolved, mounts)))
}

/// Deletes an entity, which invalidates its tokens. It is no error if there is none.
pub fn delete(ctx: &mut Context<'_>, on_delete: OnDelete, which: Selector<'_>) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    if let Some(entity) = find(ctx, which)? {
        add_deletion(ctx, on_delete, &mut txn, &entity)?;
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn delete_all(
    ctx: &mut Context<'_>,
    on_delete: OnDelete,
    payload: Payload<'_, BatchDeleteRequest>,
) -> Result<Plan, Error> {
    let mut ids = payload.parse()?.entity_ids;
    if ids.is_empty() {
        return Err(Error::invalid("missing entity ids to delete"));
    }
    if ids.len() > BATCH_MAX {
        return Err(Error::invalid(format!("at most {BATCH_MAX} entities can be deleted at once")));
    }
    ids.sort_unstable();
    ids.dedup();

    let mut txn = Txn::default();
    for id in ids {
        if let Some(entity) = store::entity(ctx, &id)? {
            add_deletion(ctx, on_delete, &mut txn, &entity)?;
        }
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Deletes an entity and what other modules store about it, and keeps a record of it as a former entity.
pub(super) fn add_deletion(
    ctx: &mut Context<'_>,
    on_delete: OnDelete,
    txn: &mut Txn,
    entity: &Stored<Entity>,
) -> Result<(), Error> {
    remove(ctx, txn, entity);
    entity.value.ids().try_for_each(|id| on_delete(ctx, txn, id))?;
    former::put(ctx, txn, &entity.value)
}

/// Deletes an entity with its indexes and memberships.
pub(super) fn remove(ctx: &Context<'_>, txn: &mut Txn, entity: &Stored<Entity>) {
    store::delete_entity(ctx, txn, entity);
    for group in &entity.value.group_ids {
        txn.delete(member::key(ctx.barrier, group, &entity.value.id));
    }
}

pub fn list(ctx: &Context<'_>, mounts: &AuthMounts) -> Result<Reply<KeysWithInfo<ListedEntity>>, Error> {
    let mut keys = Vec::new();
    let mut info = BTreeMap::new();
    each(ctx, |entity| {
        info.insert(entity.id.clone(), response::listed_entity(&entity, mounts));
        keys.push(entity.id);
        check_list_length(keys.len())
    })?;
    list_reply(keys, info)
}

pub fn list_names(ctx: &Context<'_>) -> Result<Reply<Keys>, Error> {
    let mut names = Vec::new();
    each(ctx, |entity| {
        names.push(entity.name);
        check_list_length(names.len())
    })?;
    Ok(Reply::of(&Keys { keys: sort_keys(names)? }))
}

/// Calls `visit` with all entities, in arbitrary order.
pub fn each(ctx: &Context<'_>, mut visit: impl FnMut(Entity) -> Result<(), Error>) -> Result<(), Error> {
    stored::each::<EntityRecord>(ctx.view, ctx.barrier, Kind::Entity, 0, |record| match record {
        EntityRecord::Known(entity) => visit(entity),
        EntityRecord::Merged { .. } => Ok(()),
    })
}

/// Checks the length of a list that is being collected.
///
/// # Errors
/// [`Error::TooLarge`]: one response cannot hold so many entries.
pub fn check_list_length(listed: usize) -> Result<(), Error> {
    if listed > store::LISTED_MAX {
        let message =
            format!("there are more than {} entries, which is too many for one list", store::LISTED_MAX);
        return Err(Error::TooLarge(message));
    }
    Ok(())
}

/// Builds the sorted response to a list request.
pub(super) fn list_reply<T: Response>(
    keys: Vec<String>,
    key_info: BTreeMap<String, T>,
) -> Result<Reply<KeysWithInfo<T>>, Error> {
    Ok(Reply::of(&KeysWithInfo { keys: sort_keys(keys)?, key_info }))
}

/// Sorts the keys of a list. As in Vault, an empty list gives the error "not found".
pub(super) fn sort_keys(mut keys: Vec<String>) -> Result<Vec<String>, Error> {
    if keys.is_empty() {
        return Err(Error::NotFound);
    }
    keys.sort_unstable();
    Ok(keys)
}

/// Deletes what other modules store about the entity with this ID, such as its MFA secrets. The deletions are
/// added to the transaction that deletes the entity.
pub type OnDelete = fn(&Context<'_>, &mut Txn, &str) -> Result<(), Error>;
