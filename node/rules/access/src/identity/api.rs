//! `identity/*`: the requests about entities, aliases and groups.

use conclave_kernel::{Context, Error, Plan};
use serde_json::{Map, Value};

use super::entity::{self, Selector};
use super::mounts::AuthMounts;
use super::{alias, group, group_alias, import, lookup, merge};

/// The requests about entities, aliases and groups. Requests by ID or by name have that in their path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum IdentityRequest {
    EntityCreate,
    EntityWriteById,
    EntityWriteByName,
    EntityReadById,
    EntityReadByName,
    EntityDeleteById,
    EntityDeleteByName,
    EntityListById,
    EntityListByName,
    EntityMerge,
    EntityDeleteAll,
    EntityLookup,
    EntityAliasCreate,
    EntityAliasWrite,
    EntityAliasRead,
    EntityAliasDelete,
    EntityAliasList,
    GroupCreate,
    GroupWriteById,
    GroupWriteByName,
    GroupReadById,
    GroupReadByName,
    GroupDeleteById,
    GroupDeleteByName,
    GroupListById,
    GroupListByName,
    GroupLookup,
    GroupAliasCreate,
    GroupAliasWrite,
    GroupAliasRead,
    GroupAliasDelete,
    GroupAliasList,
    EntityImport,
    EntityAliasImport,
    GroupImport,
    GroupAliasImport,
}

/// Plans a request that policies have allowed. `captured` is the ID or the name in the path.
pub fn handle(
    ctx: &mut Context<'_>,
    request: IdentityRequest,
    mounts: &AuthMounts,
    on_delete: entity::OnDelete,
    captured: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    use IdentityRequest as R;
    let (by_id, by_name) = (Selector::Id(captured), Selector::Name(captured));
    match request {
        R::EntityCreate => entity::write(ctx, Selector::Any, body),
        R::EntityWriteById => entity::write(ctx, by_id, body),
        R::EntityWriteByName => entity::write(ctx, by_name, body),
        R::EntityReadById => entity::read(ctx, mounts, by_id),
        R::EntityReadByName => entity::read(ctx, mounts, by_name),
        R::EntityDeleteById => entity::delete(ctx, on_delete, by_id),
        R::EntityDeleteByName => entity::delete(ctx, on_delete, by_name),
        R::EntityListById => entity::list(ctx, mounts, false),
        R::EntityListByName => entity::list(ctx, mounts, true),
        R::EntityMerge => merge::merge(ctx, on_delete, body),
        R::EntityDeleteAll => entity::delete_all(ctx, on_delete, body),
        R::EntityLookup => lookup::find_entity(ctx, mounts, body),
        R::EntityAliasCreate => alias::write(ctx, mounts, None, body),
        R::EntityAliasWrite => alias::write(ctx, mounts, Some(captured), body),
        R::EntityAliasRead => alias::read(ctx, mounts, captured),
        R::EntityAliasDelete => alias::delete(ctx, captured),
        R::EntityAliasList => alias::list(ctx, mounts),
        R::GroupCreate => group::write(ctx, Selector::Any, body),
        R::GroupWriteById => group::write(ctx, by_id, body),
        R::GroupWriteByName => group::write(ctx, by_name, body),
        R::GroupReadById => group::read(ctx, mounts, by_id),
        R::GroupReadByName => group::read(ctx, mounts, by_name),
        R::GroupDeleteById => group::delete(ctx, by_id),
        R::GroupDeleteByName => group::delete(ctx, by_name),
        R::GroupListById => group::list(ctx, mounts, false),
        R::GroupListByName => group::list(ctx, mounts, true),
        R::GroupLookup => lookup::find_group(ctx, mounts, body),
        R::GroupAliasCreate => group_alias::write(ctx, mounts, None, body),
        R::GroupAliasWrite => group_alias::write(ctx, mounts, Some(captured), body),
        R::GroupAliasRead => group_alias::read(ctx, mounts, captured),
        R::GroupAliasDelete => group_alias::delete(ctx, captured),
        R::GroupAliasList => group_alias::list(ctx, mounts),
        R::EntityImport => import::entity(ctx, body),
        R::EntityAliasImport => import::entity_alias(ctx, body),
        R::GroupImport => import::group(ctx, body),
        R::GroupAliasImport => import::group_alias(ctx, body),
    }
}
