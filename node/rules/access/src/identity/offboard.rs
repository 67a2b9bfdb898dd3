//! The changes of an entity when a person leaves, or is locked out.

use conclave_kernel::credential::revocation;
use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Stored};
use conclave_proto::log::Txn;

use super::entity::{self, OnDelete};
use super::record::{Alias, Entity};
use super::{former, name, store};

/// Disables the entity, so that all its tokens and logins are refused.
pub fn plan_disable(ctx: &mut Context<'_>, txn: &mut Txn, found: &Stored<Entity>) -> Result<(), Error> {
    let disabled = Entity { disabled: true, updated_ms: ctx.now_ms, ..found.value.clone() };
    store::put_entity(ctx, txn, Some(found), &disabled)
}

/// Invalidates all tokens that were issued to the entity so far, including batch tokens. Returns the entity's
/// new `not_before_ms`, which differs each time.
pub fn plan_refuse_tokens(ctx: &mut Context<'_>, txn: &mut Txn, id: &str) -> Result<u64, Error> {
    let found = store::entity(ctx, id)?.ok_or(Error::NotFound)?;
    let not_before_ms = found.value.not_before_ms.unwrap_or_default().max(ctx.now_ms) + 1;
    let entity = Entity { not_before_ms: Some(not_before_ms), updated_ms: ctx.now_ms, ..found.value.clone() };
    store::put_entity(ctx, txn, Some(&found), &entity)?;
    Ok(not_before_ms)
}

/// The name prefix of the disabled entities that block the logins of people who have left.
const BLOCKING: &str = "offboarded";

pub fn is_blocking(entity: &Entity) -> bool {
    entity.disabled && entity.name.starts_with(BLOCKING)
}

/// Deletes the entity, if it still exists. The aliases in `blocked` go to a new entity that is disabled and has
/// no rights, so that nobody can log in by these aliases and get a fresh entity. Returns the name of the
/// blocking entity, if one is created.
pub fn plan_delete(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    on_delete: OnDelete,
    found: Option<&Stored<Entity>>,
    blocked: &[&Alias],
) -> Result<Option<String>, Error> {
    if let Some(found) = found {
        entity::add_deletion(ctx, on_delete, txn, found)?;
    }
    plan_block(ctx, txn, blocked)
}

pub(super) fn plan_block(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    blocked: &[&Alias],
) -> Result<Option<String>, Error> {
    if blocked.is_empty() {
        return Ok(None);
    }

    let name = name::generate(ctx, BLOCKING);
    let mut barred = Entity { disabled: true, ..entity::fresh(ctx, Some(&name))? };
    for alias in blocked {
        barred.aliases.push(Alias::new(name::new_id(ctx), &alias.mount_accessor, &alias.name, ctx.now_ms));
    }
    store::put_entity(ctx, txn, None, &barred)?;
    Ok(Some(name))
}

/// Records an offboarded user who has never logged in. They get a former entity and a revocation, as users
/// who have logged in do.
pub fn plan_former_user(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_accessor: &str,
    user: &str,
) -> Result<(), Error> {
    let mut entity = Entity::new(name::new_id(ctx), user.to_owned(), ctx.now_ms);
    entity.aliases.push(Alias::new(name::new_id(ctx), mount_accessor, user, ctx.now_ms));
    former::put(ctx, txn, &entity)?;
    revocation::put(ctx, txn, &entity.id, false, 0)
}

/// Makes `txn` conflict if a first login creates an entity for this alias meanwhile.
pub fn require_no_entity(ctx: &Context<'_>, txn: &mut Txn, mount_accessor: &str, alias: &str) {
    txn.require(store::alias_key(ctx.barrier, Kind::EntityAlias, mount_accessor, alias), 0);
}
