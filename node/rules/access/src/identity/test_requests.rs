//! Lets tests name the requests below `identity/` as values, whatever the types of their bodies and responses.

use conclave_kernel::{Context, Error, Plan};
use conclave_schema::payload::Payload;
use serde_json::{Map, Value};

use super::{AuthMounts, OnDelete, Selector, alias, entity, group, group_alias, import, lookup, merge};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IdentityRequest {
    EntityCreate,
    EntityWriteById,
    EntityListById,
    EntityLookup,
    EntityImport,
    EntityAliasImport,
    EntityReadById,
    EntityDeleteById,
    EntityReadByName,
    EntityDeleteByName,
    EntityAliasCreate,
    EntityAliasRead,
    EntityAliasDelete,
    GroupCreate,
    GroupWriteById,
    GroupWriteByName,
    GroupListById,
    GroupImport,
    GroupAliasImport,
    GroupReadById,
    GroupDeleteById,
    GroupDeleteByName,
    GroupAliasCreate,
    GroupAliasWrite,
    EntityMerge,
}

/// Plans a request. `captured` is the ID or the name in its path.
pub fn handle(
    ctx: &mut Context<'_>,
    request: IdentityRequest,
    mounts: &AuthMounts,
    on_delete: OnDelete,
    captured: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    use IdentityRequest as R;
    match request {
        R::EntityCreate => entity::write(ctx, Selector::Any, Payload::new(body)).map(Plan::erase_type),
        R::EntityWriteById => entity::update(ctx, captured, Payload::new(body)).map(Plan::erase_type),
        R::EntityListById => Ok(entity::list(ctx, mounts)?.erase_type().into()),
        R::EntityLookup => Ok(lookup::find_entity(ctx, mounts, Payload::new(body))?.erase_type().into()),
        R::EntityImport => import::entity(ctx, Payload::new(body)).map(Plan::erase_type),
        R::EntityAliasImport => import::entity_alias(ctx, Payload::new(body)).map(Plan::erase_type),
        R::EntityReadById => Ok(entity::read(ctx, mounts, Selector::Id(captured))?.erase_type().into()),
        R::EntityDeleteById => entity::delete(ctx, on_delete, Selector::Id(captured)).map(Plan::erase_type),
        R::EntityReadByName => Ok(entity::read(ctx, mounts, Selector::Name(captured))?.erase_type().into()),
        R::EntityDeleteByName => {
            entity::delete(ctx, on_delete, Selector::Name(captured)).map(Plan::erase_type)
        }
        R::EntityAliasCreate => alias::write(ctx, mounts, None, Payload::new(body)).map(Plan::erase_type),
        R::EntityAliasRead => Ok(alias::read(ctx, mounts, captured)?.erase_type().into()),
        R::EntityAliasDelete => alias::delete(ctx, captured).map(Plan::erase_type),
        R::GroupCreate => group::write(ctx, Selector::Any, Payload::new(body)).map(Plan::erase_type),
        R::GroupWriteById => group::update(ctx, captured, Payload::new(body)).map(Plan::erase_type),
        R::GroupWriteByName => {
            group::write(ctx, Selector::Name(captured), Payload::new(body)).map(Plan::erase_type)
        }
        R::GroupListById => Ok(group::list(ctx, mounts)?.erase_type().into()),
        R::GroupImport => import::group(ctx, Payload::new(body)).map(Plan::erase_type),
        R::GroupAliasImport => import::group_alias(ctx, Payload::new(body)).map(Plan::erase_type),
        R::GroupReadById => Ok(group::read(ctx, mounts, Selector::Id(captured))?.erase_type().into()),
        R::GroupDeleteById => group::delete(ctx, Selector::Id(captured)).map(Plan::erase_type),
        R::GroupDeleteByName => group::delete(ctx, Selector::Name(captured)).map(Plan::erase_type),
        R::GroupAliasCreate => {
            group_alias::write(ctx, mounts, None, Payload::new(body)).map(Plan::erase_type)
        }
        R::GroupAliasWrite => {
            group_alias::write(ctx, mounts, Some(captured), Payload::new(body)).map(Plan::erase_type)
        }
        R::EntityMerge => merge::merge(ctx, Payload::new(body)).map(Plan::erase_type),
    }
}
