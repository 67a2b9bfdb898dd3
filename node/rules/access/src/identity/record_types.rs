//! The record types of entities and groups. A restore brings back their earlier settings, but people who are
//! locked out stay locked out.

use std::collections::BTreeMap;

use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::Source;
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::{Difference, Merge, Outcome};
use conclave_kernel::{Context, Error, MountTable, Stored};
use conclave_proto::log::Txn;

use super::record::{Alias, Entity, EntityRecord};
use super::{entity, former, group_object, name, offboard, offboarded, store, users};

/// The class of index records. Restores take them from the backup; the merge rule for entities updates their
/// indexes itself.
const INDEX: Class = Class::Derived(Merge::Backup);

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::Entity, "entities", Class::Credential(None, Merge::With(merge)))
        .with_references(references)
        .with_gate_rule(offboarded::gate_rule),
    RecordType::new(Kind::FormerEntity, "names of deleted entities", Class::Derived(Merge::Union)),
    RecordType::new(Kind::EntityName, "names of entities", INDEX),
    RecordType::new(Kind::EntityAlias, "aliases of entities", INDEX),
    RecordType::new(Kind::EntityAliasId, "IDs of entities' aliases", INDEX),
    RecordType::new(Kind::Group, "groups", Class::Configuration(&group_object::GROUP, Merge::Backup))
        .with_references(group_object::references),
    RecordType::new(Kind::GroupName, "names of groups", INDEX),
    RecordType::new(Kind::GroupAlias, "aliases of groups", INDEX),
    RecordType::new(Kind::GroupAliasId, "IDs of groups' aliases", INDEX),
    RecordType::new(Kind::GroupMember, "memberships", INDEX),
    RecordType::new(Kind::GroupEpoch, "epochs of groups", INDEX),
    RecordType::new(Kind::GroupClearing, "jobs to delete memberships", INDEX),
];

fn references(
    _: &Context<'_>,
    _: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let EntityRecord::Known(entity) = source.parse()? else { return Ok(Vec::new()) };
    let mut named = Reference::policies(&entity.policies);
    // Aliases count as references only if the entity has policies or groups. Every first login creates an
    // entity, and one without rights loses nothing when its login mount is gone.
    if !entity.policies.is_empty() || !entity.group_ids.is_empty() {
        named.extend(entity.aliases.iter().map(|alias| Reference::Mount(alias.mount_accessor.clone())));
    }
    Ok(named.into_iter().map(|target| (format!("identity/entity/name/{}", entity.name), target)).collect())
}

/// Merges an entity at a restore. The backup's settings return, but an entity that was offboarded or disabled
/// since stays so, and tokens that have ended stay invalid.
fn merge(ctx: &mut Context<'_>, txn: &mut Txn, difference: &mut Difference<'_>) -> Result<(), Error> {
    let id = difference.path(ctx)?;
    let restored = store::entity(ctx, &id)?;
    let present_view = difference.present_view;
    if difference.present.is_none() && former::is_offboarded(present_view, ctx.barrier, &id)? {
        return restored.map_or(Ok(()), |restored| keep_offboarded(ctx, txn, difference, &restored));
    }

    let record = |id: &str| {
        Ok::<_, Error>(store::entity_record(present_view, ctx.barrier, id)?.map(|(_, found)| found.value))
    };
    let present = match record(&id)? {
        Some(EntityRecord::Merged { into }) => record(&into)?,
        own => own,
    };
    let is_blocking =
        matches!(&present, Some(EntityRecord::Known(present)) if offboard::is_blocking(present));
    let latest = match &present {
        Some(EntityRecord::Known(present)) => Some(present.clone()),
        _ => former::load(present_view, ctx.barrier, &id)?,
    };
    let (disabled, not_before_ms) = match present {
        _ if !difference.is_present_newer && !is_blocking => return Ok(()),
        Some(EntityRecord::Known(present)) if present.disabled && present.id == id => {
            return keep_disabled(ctx, txn, difference, restored.as_ref(), &present);
        }
        Some(EntityRecord::Known(present)) => (present.disabled, present.not_before_ms),
        _ => (latest.as_ref().is_some_and(|last| last.disabled), Some(ctx.now_ms)),
    };

    let Some(restored) = restored else { return Ok(()) };
    let mut merged = restored.value.clone();
    if let Some(latest) = &latest {
        users::keep_detached(&mut merged, latest);
    }
    merged.disabled |= disabled;
    merged.not_before_ms = merged.not_before_ms.max(not_before_ms);
    if merged.not_before_ms != restored.value.not_before_ms {
        merged.timed_ids.clear();
    }
    if merged == restored.value {
        return Ok(());
    }

    let what = if disabled { "disabled entities" } else { "sessions of deleted or reset entities" };
    difference.count(Outcome::StaysEnded, what, 1);
    store::put_entity(ctx, txn, Some(&restored), &merged)
}

fn keep_offboarded(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    difference: &mut Difference<'_>,
    restored: &Stored<Entity>,
) -> Result<(), Error> {
    entity::remove(ctx, txn, restored);
    difference.count(Outcome::StaysEnded, "offboarded people", 1);

    // A login mount that was purged after the backup comes back with all its users. So block the person's
    // aliases at such mounts: nothing else would stop their logins.
    let table = MountTable::load(difference.present_view, ctx.barrier)?;
    let exists = |accessor: &str| {
        table.iter().chain([table.token_mount()]).any(|mount| mount.accessor() == accessor)
            || table.trashed.iter().any(|trashed| trashed.record.accessor == accessor)
    };
    let open: Vec<_> = restored.value.aliases.iter().filter(|alias| !exists(&alias.mount_accessor)).collect();
    offboard::plan_block(ctx, txn, &open).map(drop)
}

/// Keeps an entity disabled through a restore, with all aliases that it has now, even if it is newer than the
/// backup. Without the entity, the next login by one of these aliases would get a fresh one.
fn keep_disabled(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    difference: &mut Difference<'_>,
    restored: Option<&Stored<Entity>>,
    present: &Entity,
) -> Result<(), Error> {
    let mut merged = match restored {
        Some(restored) => restored.value.clone(),
        None => {
            let is_taken = store::entity_by_name(ctx, &present.name)?.is_some();
            let name = if is_taken { name::generate(ctx, "entity") } else { present.name.clone() };
            Entity::new(present.id.clone(), name, present.created_ms)
        }
    };
    users::keep_detached(&mut merged, present);
    merged.disabled = true;
    merged.not_before_ms = merged.not_before_ms.max(present.not_before_ms);

    // The restored state may give these aliases to other entities, which then lose them.
    let mut others = BTreeMap::new();
    for alias in &present.aliases {
        let owner = store::entity_by_alias(ctx, &alias.mount_accessor, &alias.name)?;
        if owner.as_ref().is_none_or(|owner| owner.value.id != merged.id) {
            others.extend(owner.map(|owner| (owner.value.id.clone(), owner)));
            let is_present = |own: &Alias| present.aliases.iter().any(|alias| alias.is_same_login(own));
            merged.aliases.retain(|own| own.mount_accessor != alias.mount_accessor || is_present(own));
            merged.aliases.push(alias.clone());
        }
    }

    if restored.is_some_and(|restored| restored.value == merged) {
        return Ok(());
    }
    for other in others.values() {
        let mut without = other.value.clone();
        without.aliases.retain(|own| !present.aliases.iter().any(|alias| alias.is_same_login(own)));
        store::put_entity(ctx, txn, Some(other), &without)?;
    }
    difference.count(Outcome::StaysEnded, "disabled entities", 1);
    store::put_entity(ctx, txn, restored, &merged)
}
