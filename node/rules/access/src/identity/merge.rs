//! `identity/entity/merge`: merges entities that stand for the same user.
//!
//! The remaining entity gets the aliases and the group memberships of the others, but not their policies: a
//! merge gives no right that does not come from a group. The tokens of the merged entities then belong to the
//! remaining one.
//!
//! A merged entity's record names the entity that it was merged into. Each merge rewrites the records that
//! led to the merged entity, so the lookup is always one step.
//!
//! An MFA enforcement of a merged entity then applies to the remaining one, which needs its own TOTP secret.

use std::collections::BTreeSet;

use conclave_kernel::{Context, Error, Plan, Reply, Stored};
use conclave_proto::log::Txn;
use conclave_schema::{Payload, Request};

use super::record::Entity;
use super::{alias, former, member, store};
use crate::policy::name::HELD_BACK;

/// Maximum number of entities that one request merges.
const SOURCES_MAX: usize = 100;
/// Maximum number of entities that are merged into one over its lifetime.
pub const MERGED_MAX: usize = 1_000;

#[derive(Request)]
pub struct MergeRequest {
    /// The entities that are merged and then deleted.
    #[api(required)]
    from_entity_ids: Vec<String>,
    /// The entity that gets their aliases.
    #[api(required)]
    to_entity_id: String,
    /// The IDs of the aliases to keep if two entities have an alias at the same auth mount.
    #[api(drop_blanks)]
    conflicting_alias_ids_to_keep: Vec<String>,
    /// Merge even if a denial, a lock-out or a second factor stops applying.
    #[api(rename = "force")]
    _force: bool,
}

pub fn merge(ctx: &mut Context<'_>, payload: Payload<'_, MergeRequest>) -> Result<Plan, Error> {
    let request = payload.parse()?;
    let to = request.to_entity_id;
    if to.is_empty() {
        return Err(Error::invalid("missing entity id to merge to"));
    }
    let from: BTreeSet<String> = request.from_entity_ids.into_iter().collect();
    if from.is_empty() {
        return Err(Error::invalid("missing entity ids to merge from"));
    }
    if from.len() > SOURCES_MAX {
        return Err(Error::invalid(format!("at most {SOURCES_MAX} entities can be merged at once")));
    }
    if from.contains(&to) {
        return Err(Error::invalid("to_entity_id should not be present in from_entity_ids"));
    }

    let kept = request.conflicting_alias_ids_to_keep;
    if kept.len() > alias::ALIASES_MAX {
        return Err(Error::invalid(format!("at most {} aliases can be kept", alias::ALIASES_MAX)));
    }

    let target =
        store::entity(ctx, &to)?.ok_or_else(|| Error::invalid("entity id to merge to is invalid"))?;
    let mut after = Entity { updated_ms: ctx.now_ms, ..target.value.clone() };
    let mut txn = Txn::default();
    let mut warnings = Vec::new();
    for id in &from {
        let source =
            store::entity(ctx, id)?.ok_or_else(|| Error::invalid("entity id to merge from is invalid"))?;
        absorb(ctx, &mut txn, &mut after, &source, &kept)?;
        warnings.extend(loss_warning(&source.value, &target.value));
    }

    if after.merged_ids.len() > MERGED_MAX {
        return Err(Error::invalid(format!("at most {MERGED_MAX} entities can be merged into one")));
    }
    store::put_entity(ctx, &mut txn, Some(&target), &after)?;
    Ok(Plan { txn, reply: Reply { warnings, ..Reply::no_content() } })
}

/// Warns of the policies that `source` has and `target` does not get. The server's guard refuses the loss of a denial, of
/// a lock-out and of a second factor.
fn loss_warning(source: &Entity, target: &Entity) -> Option<String> {
    let lost = source.policies.iter().filter(|name| *name != HELD_BACK && !target.policies.contains(name));
    let lost = Vec::from_iter(lost.map(String::as_str)).join(", ");
    let from = &source.id;
    let to = &target.id;
    (!lost.is_empty()).then(|| {
        format!(
            "These policies of entity {from} no longer apply to it: {lost}. To keep them, add them to the policies of \
             identity/entity/id/{to}"
        )
    })
}

/// Takes over the aliases and groups of `source`, and marks it as merged.
fn absorb(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    target: &mut Entity,
    source: &Stored<Entity>,
    kept: &[String],
) -> Result<(), Error> {
    store::delete_entity_indexes(ctx, txn, &source.value);

    // An entity has one alias at a mount. Where both have one, the request must say which stays.
    for alias in &source.value.aliases {
        let rival =
            target.aliases_at(&alias.mount_accessor).find(|own| !own.merged_from.contains(&source.value.id));
        if let Some(rival) = rival {
            match (kept.contains(&rival.id), kept.contains(&alias.id)) {
                (true, false) => continue,
                (false, true) => target
                    .aliases
                    .retain(|one| one.mount_accessor != alias.mount_accessor || kept.contains(&one.id)),
                _ => {
                    return Err(Error::invalid(
                        "both entities have an alias at the same mount: set conflicting_alias_ids_to_keep \
                         to the ID of the alias to keep, or delete the other alias",
                    ));
                }
            }
        }
        let mut moved = alias.clone();
        moved.merged_from.push(source.value.id.clone());
        moved.updated_ms = ctx.now_ms;
        alias::add(target, moved)?;
    }

    for group in &source.value.group_ids {
        txn.delete(member::key(ctx.barrier, group, &source.value.id));
        member::add(ctx, txn, target, group)?;
    }

    // Point the source's ID, and those that were merged into it earlier, straight at the target.
    former::put(ctx, txn, &Entity { aliases: Vec::new(), ..source.value.clone() })?;
    store::put_merged(ctx, txn, &source.value.id, &target.id, Some(source.revision))?;
    for earlier in &source.value.merged_ids {
        store::put_merged(ctx, txn, earlier, &target.id, None)?;
    }

    // The source's tokens from before its reset or restore are invalid, and must stay so for the target.
    target.not_before_ms = target.not_before_ms.max(source.value.not_before_ms);
    target.merged_ids.push(source.value.id.clone());
    target.merged_ids.extend(source.value.merged_ids.iter().cloned());
    Ok(())
}
