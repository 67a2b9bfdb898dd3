//! Deletes the secrets of deleted MFA methods. They are already invalid. Deleting a method queues a
//! job; the leader processes the jobs in batches.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, job_queue, scan, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::{check, secret};

/// Records that one batch deletes.
const BATCH: usize = 256;

/// A job to delete the secrets of a method.
#[derive(Serialize, Deserialize)]
struct Job {
    method: String,
}

/// Queues a job.
pub fn put(ctx: &mut Context<'_>, txn: &mut Txn, method: &str) -> Result<(), Error> {
    let key = ctx.barrier.key(Kind::TotpClearing, [method]);
    stored::put(ctx, txn, &key, method, &Job { method: method.to_owned() }, 0)
}

/// Cancels the job for a method that comes back, so that its new secrets are not deleted.
pub(super) fn cancel(ctx: &Context<'_>, txn: &mut Txn, method: &str) {
    txn.delete(ctx.barrier.key(Kind::TotpClearing, [method]));
}

/// The next batch of work, if there is any.
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    job_queue::next_batch(ctx, Kind::TotpClearing, clear)
}

fn clear(ctx: &mut Context<'_>, txn: &mut Txn, job_key: &[u8], job: Job) -> Result<bool, Error> {
    let method = job.method;
    let below = [secret::prefix(ctx.barrier, &method), check::prefix(ctx.barrier, &method)];
    if scan::delete_below(ctx.view, txn, below, BATCH)? {
        txn.delete(job_key.to_vec());
    }
    Ok(true)
}
