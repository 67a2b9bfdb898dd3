//! Access for a time: a policy that an entity has until a set time, and only while it is in certain groups.
//!
//! The entity lists the IDs of such access, and a separate record describes each. No backup has these
//! records, so no restore brings back access that was ended early. No token ever has the policy among its
//! own, so it cannot be passed on to a token that lasts longer.
//!
//! The policy is compiled with that end as its expiry, so nothing is written when the access ends.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, View, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::record::Entity;
use super::store;

/// Maximum number of timed accesses that one entity has at once.
const TIMED_MAX: usize = 32;

/// One policy that an entity has for a time. The record is never rewritten, and may still be loaded after the
/// access has ended.
#[derive(Clone, Serialize, Deserialize)]
pub struct TimedAccess {
    pub id: String,
    pub policy: String,
    /// The access counts only while the entity is in one of these groups.
    pub group_ids: Vec<String>,
    /// Unix milliseconds of the cluster's time.
    pub ends_ms: u64,
}

impl TimedAccess {
    /// Adjusts the end of this access for a pending clock jump. During a jump, expiry is judged by the nodes'
    /// clocks, which are ahead of the cluster's time. Access that was granted after the jump would then end too
    /// early, so its end is moved ahead by the size of the jump.
    pub(crate) fn adjust_for_clock_jump(&self, view: &dyn View, barrier: &Barrier) -> Result<Self, Error> {
        let jump = view.clock_jump();
        let is_newer = jump.is_pending()
            && view.stamp(&key(barrier, &self.id))?.is_some_and(|stamp| stamp.revision > jump.revision);
        let ends_ms = if is_newer { self.ends_ms + jump.ahead_ms } else { self.ends_ms };
        Ok(Self { ends_ms, ..self.clone() })
    }
}

pub fn key(barrier: &Barrier, id: &str) -> Vec<u8> {
    barrier.key(Kind::TimedAccess, [id])
}

pub(super) fn load(view: &dyn View, barrier: &Barrier, entity: &Entity) -> Result<Vec<TimedAccess>, Error> {
    let mut all = Vec::new();
    for id in &entity.timed_ids {
        all.extend(stored::load(view, barrier, &key(barrier, id), 0)?.map(|found| found.value));
    }
    Ok(all)
}

pub fn plan_grant(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    entity_id: &str,
    access: &TimedAccess,
) -> Result<(), Error> {
    let before = store::entity(ctx, entity_id)?.ok_or(Error::Denied)?;
    let others =
        load(ctx.view, ctx.barrier, &before.value)?.into_iter().filter(|other| ctx.now_ms < other.ends_ms);
    let timed_ids: Vec<_> = others.map(|other| other.id).chain([access.id.clone()]).collect();
    if timed_ids.len() > TIMED_MAX {
        return Err(Error::invalid(format!(
            "a person can have at most {TIMED_MAX} active access requests: cancel one of them first"
        )));
    }

    let key = key(ctx.barrier, &access.id);
    stored::put(ctx, txn, &key, &access.id, access, access.ends_ms)?;
    store::put_entity(ctx, txn, Some(&before), &Entity { timed_ids, ..before.value.clone() })
}

/// Ends the entity's timed access that depends on this group. It does not resume if the entity joins again.
pub fn plan_end(ctx: &Context<'_>, txn: &mut Txn, entity: &Entity, group_id: &str) -> Result<(), Error> {
    for access in load(ctx.view, ctx.barrier, entity)? {
        if access.group_ids.iter().any(|id| id == group_id) {
            txn.delete(key(ctx.barrier, &access.id));
        }
    }
    Ok(())
}

/// Ends all timed access of an entity that is or was disabled, so that it does not resume when the entity is enabled.
pub(super) fn plan_end_all(ctx: &Context<'_>, txn: &mut Txn, entity: &Entity) {
    for key in entity.timed_ids.iter().map(|id| key(ctx.barrier, id)) {
        if txn.writes.iter().all(|write| write.key != key) {
            txn.delete(key);
        }
    }
}
