//! `identity/lookup`: finds entities and groups by ID, name or alias.

use std::collections::BTreeSet;

use conclave_api::identity::{EntityResponse, GroupResponse, IdentityLookupRequest};
use conclave_kernel::{Context, Error, MountTable, Reply, Stored};
use conclave_schema::Payload;

use super::mounts::AuthMounts;
use super::record::Entity;
use super::{entity, group, store};

/// The properties that a lookup can go by.
enum LookupKey {
    Id(String),
    Name(String),
    AliasId(String),
    Alias { accessor: String, name: String },
}

impl LookupKey {
    fn parse(payload: Payload<'_, IdentityLookupRequest>) -> Result<Self, Error> {
        let IdentityLookupRequest { id, name, alias_id, alias_name, alias_mount_accessor } =
            payload.parse()?;
        let alias = match (alias_name, alias_mount_accessor) {
            (Some(name), Some(accessor)) => Some(Self::Alias { accessor, name }),
            (None, None) => None,
            _ => {
                return Err(Error::invalid("both 'alias_name' and 'alias_mount_accessor' needs to be set"));
            }
        };
        let given = [id.map(Self::Id), name.map(Self::Name), alias_id.map(Self::AliasId), alias];
        let mut given = given.into_iter().flatten();
        match (given.next(), given.next()) {
            (Some(one), None) => Ok(one),
            (None, _) => Err(Error::invalid("query parameter not supplied")),
            (Some(_), Some(_)) => Err(Error::invalid(
                "query parameter conflict; please supply distinct set of query parameters",
            )),
        }
    }
}

/// Returns the ID of the entity with this ID or else this name, and the IDs of the entities that were merged
/// into it.
///
/// # Errors
/// A record cannot be read.
pub fn ids_of_entity(ctx: &Context<'_>, id_or_name: &str) -> Result<Vec<String>, Error> {
    let found = store::entity(ctx, id_or_name)?.or(store::entity_by_name(ctx, id_or_name)?);
    Ok(found.into_iter().flat_map(with_merged_ids).collect())
}

/// Returns the IDs of all entities with this name, ID or alias, and of the entities that were merged into
/// them.
///
/// # Errors
/// A record cannot be read.
pub fn entity_ids(ctx: &Context<'_>, mounts: &MountTable, name: &str) -> Result<BTreeSet<String>, Error> {
    let mut found = vec![store::entity(ctx, name)?, store::entity_by_name(ctx, name)?];
    for mount in mounts.iter().chain([mounts.token_mount()]).filter(|mount| mount.path().starts_with("auth/"))
    {
        found.push(store::entity_by_alias(ctx, mount.accessor(), name)?);
    }
    Ok(found.into_iter().flatten().flat_map(with_merged_ids).collect())
}

fn with_merged_ids(found: Stored<Entity>) -> impl Iterator<Item = String> {
    found.value.merged_ids.into_iter().chain([found.value.id])
}

/// Handles `identity/lookup/entity`.
///
/// # Errors
/// [`Error::Invalid`]: the query is malformed. It is no error if no entity matches.
pub fn find_entity(
    ctx: &Context<'_>,
    mounts: &AuthMounts,
    payload: Payload<'_, IdentityLookupRequest>,
) -> Result<Reply<EntityResponse>, Error> {
    let found = match LookupKey::parse(payload)? {
        LookupKey::Id(id) => store::entity(ctx, &id)?,
        LookupKey::Name(name) => store::entity_by_name(ctx, &name)?,
        LookupKey::AliasId(id) => store::entity_by_alias_id(ctx, &id)?,
        LookupKey::Alias { accessor, name } => store::entity_by_alias(ctx, &accessor, &name)?,
    };
    let described = found.map_or(Ok(None), |found| entity::describe(ctx, mounts, &found.value.id))?;
    Ok(described.map_or_else(Reply::no_content, |described| Reply::of(&described)))
}

/// Handles `identity/lookup/group`.
///
/// # Errors
/// [`Error::Invalid`]: the query is malformed. It is no error if no group matches.
pub fn find_group(
    ctx: &Context<'_>,
    mounts: &AuthMounts,
    payload: Payload<'_, IdentityLookupRequest>,
) -> Result<Reply<GroupResponse>, Error> {
    let found = match LookupKey::parse(payload)? {
        LookupKey::Id(id) => store::group(ctx.view, ctx.barrier, &id)?,
        LookupKey::Name(name) => store::group_by_name(ctx, &name)?,
        LookupKey::AliasId(id) => store::group_by_alias_id(ctx, &id)?,
        LookupKey::Alias { accessor, name } => store::group_by_alias(ctx, &accessor, &name)?,
    };
    let described = found.map(|found| group::describe(ctx, mounts, &found.value)).transpose()?;
    Ok(described.map_or_else(Reply::no_content, |described| Reply::of(&described)))
}
