//! Stores entities and groups: each under its ID, with indexes by name and by alias.

use std::collections::BTreeMap;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Barrier, Context, Error, Stored, View, stored};
use conclave_proto::log::{Precondition, Txn};
use serde::{Deserialize, Serialize};

use super::name::normal;
use super::record::{Alias, Entity, EntityRecord, Group};

/// Maximum number of entities or groups that one response can list.
pub const LISTED_MAX: usize = 1_000_000;

/// An index entry, from a name or an alias to the ID.
#[derive(Clone, Serialize, Deserialize)]
struct IndexEntry {
    id: String,
    /// Set only for an alias whose metadata varies between logins.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    login: Option<LoginMetadata>,
}

/// The metadata of the newest login by an alias.
#[derive(Clone, Serialize, Deserialize)]
struct LoginMetadata {
    metadata: BTreeMap<String, String>,
    updated_ms: u64,
}

/// The group epoch: an empty record that is rewritten whenever any group changes.
#[derive(Serialize, Deserialize)]
struct Epoch {}

/// A record that was read, and its key.
pub type Keyed<T> = (Vec<u8>, Stored<T>);

/// Returns the key of the record whose revision changes with every change of any group, except for changes of
/// its member entities.
pub fn group_epoch_key() -> Vec<u8> {
    plain_key(Kind::GroupEpoch)
}

pub fn entity_key(barrier: &Barrier, id: &str) -> Vec<u8> {
    barrier.key(Kind::Entity, [id])
}

pub fn group_key(barrier: &Barrier, id: &str) -> Vec<u8> {
    barrier.key(Kind::Group, [id])
}

/// Loads the record under an entity's ID, and returns it with its key. Aliases get the metadata of their
/// newest logins.
pub fn entity_record(
    view: &dyn View,
    barrier: &Barrier,
    id: &str,
) -> Result<Option<Keyed<EntityRecord>>, Error> {
    let key = entity_key(barrier, id);
    let Some(mut found) = stored::load_cached::<EntityRecord>(view, barrier, &key, 0)? else {
        return Ok(None);
    };

    if let EntityRecord::Known(entity) = &mut found.value {
        if !entity.is_known_version() {
            return Err(stored::unknown());
        }
        for alias in entity.aliases.iter_mut().filter(|alias| alias.metadata_varies) {
            let entry = stored::load::<IndexEntry>(view, barrier, &login_metadata_key(barrier, alias), 0)?;
            if let Some(login) = entry.and_then(|entry| entry.value.login) {
                alias.metadata = login.metadata;
                alias.updated_ms = login.updated_ms;
            }
        }
    }
    Ok(Some((key, found)))
}

/// Returns the key of the record with an alias's newest login metadata, if that varies. It is the alias's
/// index entry.
fn login_metadata_key(barrier: &Barrier, alias: &Alias) -> Vec<u8> {
    alias_key(barrier, Kind::EntityAlias, &alias.mount_accessor, &alias.name)
}

/// Returns a precondition that no login changes the metadata of an alias meanwhile.
pub fn require_login_metadata(
    view: &dyn View,
    barrier: &Barrier,
    alias: &Alias,
) -> Result<Precondition, Error> {
    let key = login_metadata_key(barrier, alias);
    let revision = view.stamp(&key)?.map_or(0, |stamp| stamp.revision);
    Ok(Precondition { key: key.into(), revision })
}

/// Writes the metadata of a login by an alias of `entity_id` without reading the old metadata, so that logins
/// do not wait for each other and the last one wins. The caller must require that the entity is unchanged, so
/// that the alias still belongs to it.
pub fn put_login_metadata(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    alias: &Alias,
    entity_id: &str,
) -> Result<(), Error> {
    let login = LoginMetadata { metadata: alias.metadata.clone(), updated_ms: alias.updated_ms };
    let key = login_metadata_key(ctx.barrier, alias);
    stored::put(ctx, txn, &key, entity_id, &IndexEntry { id: entity_id.to_owned(), login: Some(login) }, 0)
}

/// Loads an entity by its ID. An entity that was merged into another is not found.
pub fn entity(ctx: &Context<'_>, id: &str) -> Result<Option<Stored<Entity>>, Error> {
    Ok(entity_record(ctx.view, ctx.barrier, id)?.and_then(|(_, found)| match found.value {
        EntityRecord::Known(value) => {
            Some(Stored { revision: found.revision, expires_at_ms: found.expires_at_ms, value })
        }
        EntityRecord::Merged { .. } => None,
    }))
}

pub fn entity_by_name(ctx: &Context<'_>, name: &str) -> Result<Option<Stored<Entity>>, Error> {
    let key = name_key(ctx.barrier, Kind::EntityName, name);
    indexed_id(ctx, &key)?.map_or(Ok(None), |id| entity(ctx, &id))
}

pub fn entity_by_alias(
    ctx: &Context<'_>,
    accessor: &str,
    name: &str,
) -> Result<Option<Stored<Entity>>, Error> {
    let key = alias_key(ctx.barrier, Kind::EntityAlias, accessor, name);
    indexed_id(ctx, &key)?.map_or(Ok(None), |id| entity(ctx, &id))
}

pub fn entity_by_alias_id(ctx: &Context<'_>, alias_id: &str) -> Result<Option<Stored<Entity>>, Error> {
    let key = ctx.barrier.key(Kind::EntityAliasId, [alias_id]);
    indexed_id(ctx, &key)?.map_or(Ok(None), |id| entity(ctx, &id))
}

pub fn group(view: &dyn View, barrier: &Barrier, id: &str) -> Result<Option<Stored<Group>>, Error> {
    let found = stored::load::<Group>(view, barrier, &group_key(barrier, id), 0)?;
    match found {
        Some(found) if !found.value.is_known_version() => Err(stored::unknown()),
        found => Ok(found),
    }
}

pub fn group_by_name(ctx: &Context<'_>, name: &str) -> Result<Option<Stored<Group>>, Error> {
    let key = name_key(ctx.barrier, Kind::GroupName, name);
    indexed_id(ctx, &key)?.map_or(Ok(None), |id| group(ctx.view, ctx.barrier, &id))
}

pub fn group_by_alias(ctx: &Context<'_>, accessor: &str, name: &str) -> Result<Option<Stored<Group>>, Error> {
    let key = alias_key(ctx.barrier, Kind::GroupAlias, accessor, name);
    indexed_id(ctx, &key)?.map_or(Ok(None), |id| group(ctx.view, ctx.barrier, &id))
}

pub fn group_by_alias_id(ctx: &Context<'_>, alias_id: &str) -> Result<Option<Stored<Group>>, Error> {
    let key = ctx.barrier.key(Kind::GroupAliasId, [alias_id]);
    indexed_id(ctx, &key)?.map_or(Ok(None), |id| group(ctx.view, ctx.barrier, &id))
}

pub fn is_entity(ctx: &Context<'_>, id: &str) -> Result<bool, Error> {
    Ok(entity(ctx, id)?.is_some())
}

pub fn is_group(ctx: &Context<'_>, id: &str) -> Result<bool, Error> {
    Ok(group(ctx.view, ctx.barrier, id)?.is_some())
}

/// Writes an entity, and the index entries that differ from `before`. Requires that the stored record is
/// still `before`, or that there is none.
pub fn put_entity(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    before: Option<&Stored<Entity>>,
    after: &Entity,
) -> Result<(), Error> {
    let key = entity_key(ctx.barrier, &after.id);
    txn.require(key.clone(), before.map_or(0, |before| before.revision));
    stored::put(ctx, txn, &key, &after.id, &EntityRecord::Known(after.clone()), 0)?;

    let old = before.map(|before| &before.value);
    if after.disabled || old.is_some_and(|old| old.disabled) {
        super::timed::plan_end_all(ctx, txn, after);
    }

    let old_name = old.map(|old| old.name.as_str());
    move_name(ctx, txn, Kind::EntityName, old_name, Some(&after.name), &after.id)?;

    let old_aliases = old.map_or(&[][..], |old| &old.aliases);
    for gone in old_aliases
        .iter()
        .filter(|gone| !after.aliases.iter().any(|alias| has_same_index_entries(alias, gone)))
    {
        delete_alias_indexes(ctx, txn, Kind::EntityAlias, Kind::EntityAliasId, gone);
    }
    for new in
        after.aliases.iter().filter(|new| !old_aliases.iter().any(|alias| has_same_index_entries(alias, new)))
    {
        put_alias_indexes(ctx, txn, Kind::EntityAlias, Kind::EntityAliasId, new, &after.id)?;
    }
    Ok(())
}

/// Deletes an entity and its indexes, but not its group memberships.
pub fn delete_entity(ctx: &Context<'_>, txn: &mut Txn, entity: &Stored<Entity>) {
    let key = entity_key(ctx.barrier, &entity.value.id);
    txn.require(key.clone(), entity.revision);
    txn.delete(key);
    delete_entity_indexes(ctx, txn, &entity.value);
    for merged in &entity.value.merged_ids {
        txn.delete(entity_key(ctx.barrier, merged));
    }
}

/// Deletes the indexes of an entity.
pub fn delete_entity_indexes(ctx: &Context<'_>, txn: &mut Txn, entity: &Entity) {
    txn.delete(name_key(ctx.barrier, Kind::EntityName, &entity.name));
    for alias in &entity.aliases {
        delete_alias_indexes(ctx, txn, Kind::EntityAlias, Kind::EntityAliasId, alias);
    }
}

/// Marks an entity as merged into another one. If `revision` is given, the entity's record must have it.
pub fn put_merged(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    id: &str,
    into: &str,
    revision: Option<u64>,
) -> Result<(), Error> {
    let key = entity_key(ctx.barrier, id);
    if let Some(revision) = revision {
        txn.require(key.clone(), revision);
    }
    stored::put(ctx, txn, &key, id, &EntityRecord::Merged { into: into.to_owned() }, 0)
}

/// Writes a group, and the index entries that differ from `before`. Requires that the stored record is still
/// `before`, or that there is none. The caller must also call `begin_group_epoch`.
pub fn put_group(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    before: Option<&Stored<Group>>,
    after: &Group,
) -> Result<(), Error> {
    let key = group_key(ctx.barrier, &after.id);
    txn.require(key.clone(), before.map_or(0, |before| before.revision));
    stored::put(ctx, txn, &key, &after.id, after, 0)?;

    let old = before.map(|before| &before.value);
    move_name(ctx, txn, Kind::GroupName, old.map(|old| old.name.as_str()), Some(&after.name), &after.id)?;

    let old_alias = old.and_then(|old| old.alias.as_ref());
    let is_same = match (old_alias, &after.alias) {
        (Some(old), Some(new)) => has_same_index_entries(old, new),
        (None, None) => true,
        _ => false,
    };
    if is_same {
        return Ok(());
    }
    if let Some(gone) = old_alias {
        delete_alias_indexes(ctx, txn, Kind::GroupAlias, Kind::GroupAliasId, gone);
    }
    match &after.alias {
        Some(new) => put_alias_indexes(ctx, txn, Kind::GroupAlias, Kind::GroupAliasId, new, &after.id),
        None => Ok(()),
    }
}

/// Deletes a group and its indexes, but not the records of its members.
pub fn delete_group(ctx: &Context<'_>, txn: &mut Txn, group: &Stored<Group>) {
    let key = group_key(ctx.barrier, &group.value.id);
    txn.require(key.clone(), group.revision);
    txn.delete(key);
    txn.delete(name_key(ctx.barrier, Kind::GroupName, &group.value.name));
    if let Some(alias) = &group.value.alias {
        delete_alias_indexes(ctx, txn, Kind::GroupAlias, Kind::GroupAliasId, alias);
    }
}

/// Rewrites the group epoch, which invalidates everything that was derived from groups.
///
/// The transaction also requires the epoch's present revision, so concurrent changes of groups conflict.
/// Otherwise two of them could together create a cycle.
pub fn begin_group_epoch(ctx: &mut Context<'_>, txn: &mut Txn) -> Result<(), Error> {
    let key = group_epoch_key();
    txn.require(key.clone(), ctx.view.stamp(&key)?.map_or(0, |stamp| stamp.revision));
    stored::put(ctx, txn, &key, "groups", &Epoch {}, 0)
}

/// Whether both aliases have the same index entries.
fn has_same_index_entries(one: &Alias, other: &Alias) -> bool {
    one.id == other.id && one.is_same_login(other)
}

fn move_name(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    kind: Kind,
    from: Option<&str>,
    to: Option<&str>,
    id: &str,
) -> Result<(), Error> {
    if from.map(normal) == to.map(normal) {
        return Ok(());
    }
    if let Some(from) = from {
        txn.delete(name_key(ctx.barrier, kind, from));
    }
    match to {
        Some(to) => {
            let key = name_key(ctx.barrier, kind, to);
            put_index_entry(ctx, txn, &key, id)
        }
        None => Ok(()),
    }
}

fn put_alias_indexes(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    by_name: Kind,
    by_id: Kind,
    alias: &Alias,
    owner: &str,
) -> Result<(), Error> {
    let key = alias_key(ctx.barrier, by_name, &alias.mount_accessor, &alias.name);
    put_index_entry(ctx, txn, &key, owner)?;
    let key = ctx.barrier.key(by_id, [alias.id.as_str()]);
    put_index_entry(ctx, txn, &key, owner)
}

fn delete_alias_indexes(ctx: &Context<'_>, txn: &mut Txn, by_name: Kind, by_id: Kind, alias: &Alias) {
    txn.delete(alias_key(ctx.barrier, by_name, &alias.mount_accessor, &alias.name));
    txn.delete(ctx.barrier.key(by_id, [alias.id.as_str()]));
}

/// Points an index at `id`. The transaction conflicts if the index entry is created or changed meanwhile.
fn put_index_entry(ctx: &mut Context<'_>, txn: &mut Txn, key: &[u8], id: &str) -> Result<(), Error> {
    txn.require(key.to_vec(), ctx.view.stamp(key)?.map_or(0, |stamp| stamp.revision));
    // An entry that is moved within this transaction is deleted and written: the later write counts.
    stored::put(ctx, txn, key, id, &IndexEntry { id: id.to_owned(), login: None }, 0)
}

/// Returns the ID that an index entry points to.
fn indexed_id(ctx: &Context<'_>, key: &[u8]) -> Result<Option<String>, Error> {
    Ok(stored::load_cached::<IndexEntry>(ctx.view, ctx.barrier, key, 0)?.map(|entry| entry.value.id))
}

fn name_key(barrier: &Barrier, kind: Kind, name: &str) -> Vec<u8> {
    barrier.key(kind, [normal(name).as_str()])
}

pub fn alias_key(barrier: &Barrier, kind: Kind, accessor: &str, name: &str) -> Vec<u8> {
    barrier.key(kind, [accessor, normal(name).as_str()])
}
