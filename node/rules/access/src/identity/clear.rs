//! Removes the memberships of deleted groups. A deleted group grants no rights; only the records of its
//! memberships are left. The leader deletes them, in batches.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, job_queue, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::{member, store};

/// Maximum number of members that one batch removes.
const BATCH: usize = 256;

/// A job to clear away the members of a group.
#[derive(Serialize, Deserialize)]
struct Job {
    group: String,
}

/// Queues a job that removes the memberships of a deleted group.
pub fn put(ctx: &mut Context<'_>, txn: &mut Txn, group: &str) -> Result<(), Error> {
    let key = ctx.barrier.key(Kind::GroupClearing, [group]);
    stored::put(ctx, txn, &key, group, &Job { group: group.to_owned() }, 0)
}

/// Whether a deleted group with this ID may still have members.
pub(super) fn is_pending(ctx: &Context<'_>, group: &str) -> Result<bool, Error> {
    Ok(ctx.view.stamp(&ctx.barrier.key(Kind::GroupClearing, [group]))?.is_some())
}

/// The next batch of work, if there is any.
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    job_queue::next_batch(ctx, Kind::GroupClearing, clear)
}

fn clear(ctx: &mut Context<'_>, txn: &mut Txn, job_key: &[u8], job: Job) -> Result<bool, Error> {
    let group = job.group;
    let members = member::ids(ctx, &group, BATCH)?;
    for id in members.iter().take(BATCH) {
        match store::entity(ctx, id)? {
            Some(entity) => member::leave(ctx, txn, &entity, &group)?,
            None => txn.delete(member::key(ctx.barrier, &group, id)),
        }
    }

    if members.len() <= BATCH {
        txn.delete(job_key.to_vec());
    }
    Ok(true)
}
