//! Deletes the secret IDs of deleted roles. They are already invalid and only take up space.
//! Deleting a role queues a job; the leader processes the jobs in batches.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Context, Error, job_queue, scan, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

/// Maximum number of records that one batch deletes.
const BATCH_RECORDS_MAX: usize = 256;

#[derive(Serialize, Deserialize)]
struct Job {
    mount_uuid: String,
    role_uid: String,
}

/// Queues a job to delete the secret IDs of a role.
pub fn queue(ctx: &mut Context<'_>, txn: &mut Txn, mount_uuid: &str, role_uid: &str) -> Result<(), Error> {
    let key = ctx.barrier.key(Kind::AppRoleClearing, [mount_uuid, role_uid]);
    let job = Job { mount_uuid: mount_uuid.to_owned(), role_uid: role_uid.to_owned() };
    stored::put(ctx, txn, &key, role_uid, &job, 0)
}

/// Plans the next batch of deletions, or returns `None` if there is nothing to do.
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    job_queue::next_batch(ctx, Kind::AppRoleClearing, clear)
}

/// Deletes a batch of a job's records, and the job itself once no records are left.
fn clear(ctx: &mut Context<'_>, txn: &mut Txn, job_key: &[u8], job: Job) -> Result<bool, Error> {
    let ids = [job.mount_uuid.as_str(), &job.role_uid];
    let prefixes =
        [Kind::SecretId, Kind::SecretIdAccessor, Kind::SecretIdLogin].map(|kind| ctx.barrier.key(kind, ids));
    if scan::delete_below(ctx.view, txn, prefixes, BATCH_RECORDS_MAX)? {
        txn.delete(job_key.to_vec());
    }
    Ok(true)
}
