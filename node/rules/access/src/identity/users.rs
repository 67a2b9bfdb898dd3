//! Keeps the alias of a userpass user in step with the user, so that a namesake inherits nothing.
//!
//! A deleted user's alias is *detached*: the entity keeps it, but no login finds the entity by it. The alias is attached
//! again if the user is restored from the trash. Changes are detected in the transaction's writes, so this covers every route.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, stored};
use conclave_proto::log::Txn;
use serde::Deserialize;

use super::record::{Alias, Entity};
use super::{alias, entity, name, offboard, store};

/// For this long, an alias without a user counts as prepared for one: Terraform creates the two in any order.
const PREPARED_MS: u64 = 3_600_000;

/// What matters here of a user's record.
#[derive(Deserialize)]
struct User {
    params: Params,
}

#[derive(Deserialize)]
struct Params {
    #[serde(default)]
    policies: Vec<String>,
}

/// Why a transaction creates users.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    New,
    /// They were deleted, and come back.
    Restored,
    /// They come from another server, with their aliases.
    Imported,
}

/// Adds to `txn` what follows for entities from the users that it deletes or creates. Returns the harm of a new user who
/// would get the entity of an earlier one.
pub fn follow(
    ctx: &mut Context<'_>,
    mounts: &MountTable,
    txn: &mut Txn,
    arrival: Arrival,
) -> Result<Vec<Harm>, Error> {
    let mut harms = Vec::new();
    let writes =
        Vec::from_iter(txn.writes.iter().filter(|write| Kind::UserpassUser.matches(&write.key)).cloned());
    for write in writes {
        let present = ctx.view.get(&write.key)?.map(|record| record.sealed);
        // Only creations and deletions count. A change has a record both before and after, and is skipped.
        let Some(sealed) = present.as_ref().xor(write.value.as_ref()) else { continue };
        let path = ctx.barrier.open(&write.key, sealed)?.path;
        let (uuid, user) = path.split_once('/').ok_or_else(stored::unknown)?;
        let Some(mount) = mounts.iter().find(|mount| mount.uuid() == uuid) else { continue };

        match arrival {
            _ if present.is_some() => {
                let deleted = stored::load::<User>(ctx.view, ctx.barrier, &write.key, 0)?;
                detach(
                    ctx,
                    txn,
                    mount,
                    user,
                    deleted.map(|found| found.value.params.policies).unwrap_or_default(),
                )?;
            }
            Arrival::New => harms.extend(harm_of_namesake(ctx, mount, user)?),
            Arrival::Restored => attach(ctx, txn, mount, user)?,
            Arrival::Imported => {}
        }
    }
    Ok(harms)
}

fn is_alias_of(alias: &Alias, mount: &Mount, user: &str) -> bool {
    alias.mount_accessor == mount.accessor() && name::normal(&alias.name) == name::normal(user)
}

fn detach(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    user: &str,
    policies: Vec<String>,
) -> Result<(), Error> {
    let Some(owner) = store::entity_by_alias(ctx, mount.accessor(), user)? else {
        offboard::require_no_entity(ctx, txn, mount.accessor(), user);
        return Ok(());
    };
    // An offboarding deletes the entity in the same transaction.
    let key = store::entity_key(ctx.barrier, &owner.value.id);
    if offboard::is_blocking(&owner.value) || txn.writes.iter().any(|write| write.key == key) {
        return Ok(());
    }

    let mut after = Entity { updated_ms: ctx.now_ms, ..owner.value.clone() };
    after.detached.retain(|earlier| earlier.mount_accessor != mount.accessor());
    after.detached.extend(after.aliases.extract_if(.., |alias| is_alias_of(alias, mount, user)));
    after.detached_policies = policies;
    // With a person's last login end their other credentials, such as access keys and open invitations.
    if after.aliases.is_empty() {
        after.not_before_ms = Some(after.not_before_ms.unwrap_or_default().max(ctx.now_ms) + 1);
        after.timed_ids.clear();
    }
    store::put_entity(ctx, txn, Some(&owner), &after)
}

/// Gives a restored user their entity back, with its denials and its second factor.
fn attach(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount, user: &str) -> Result<(), Error> {
    let mut candidates = Vec::new();
    entity::each(ctx, |one| {
        if one.alias_at(mount.accessor()).is_none()
            && let Some(alias) = one.detached.iter().find(|alias| is_alias_of(alias, mount, user))
        {
            candidates.push((alias.created_ms, one.id.clone()));
        }
        Ok(())
    })?;

    // If namesakes were deleted one after the other, the trash has the last one.
    let Some((_, id)) = candidates.into_iter().max() else { return Ok(()) };
    let Some(owner) = store::entity(ctx, &id)? else { return Ok(()) };
    if store::entity_by_alias(ctx, mount.accessor(), user)?.is_some() {
        return Ok(());
    }

    let mut after = Entity { updated_ms: ctx.now_ms, ..owner.value.clone() };
    for restored in Vec::from_iter(after.detached.extract_if(.., |alias| is_alias_of(alias, mount, user))) {
        alias::add(&mut after, restored)?;
    }
    store::put_entity(ctx, txn, Some(&owner), &after)
}

/// Earlier releases, Vault and OpenBao leave the alias of a deleted user with its entity.
fn harm_of_namesake(ctx: &Context<'_>, mount: &Mount, user: &str) -> Result<Option<Harm>, Error> {
    let Some(owner) = store::entity_by_alias(ctx, mount.accessor(), user)? else { return Ok(None) };
    let Entity { id, policies, group_ids, aliases, .. } = &owner.value;
    if policies.is_empty() && group_ids.is_empty() {
        return Ok(None);
    }

    let left = aliases
        .iter()
        .find(|alias| is_alias_of(alias, mount, user) && alias.updated_ms + PREPARED_MS < ctx.now_ms);
    Ok(left.map(|alias| {
        let text = format!(
            "The new user gets the roles and policies of the entity {id}, which has an alias of that name. If that was \
             somebody else, first run: conclave delete identity/entity-alias/id/{}",
            alias.id
        );
        Harm::new(HarmKind::WiderAudience, text)
    }))
}

/// Detaches from an entity that a restore brings back the aliases which its `latest` known state has detached.
pub(super) fn keep_detached(restored: &mut Entity, latest: &Entity) {
    let is_detached = |alias: &mut Alias| latest.detached.iter().any(|detached| detached.id == alias.id);
    let stay_detached = Vec::from_iter(restored.aliases.extract_if(.., is_detached));
    if !stay_detached.is_empty() {
        restored.detached.extend(stay_detached);
        restored.detached_policies.clone_from(&latest.detached_policies);
    }
}
