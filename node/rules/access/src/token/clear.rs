//! Deletes the descendants of revoked tokens, and the tokens of deleted users and roles. They are already invalid and only take up space.
//!
//! Revoking a token queues a job with its hash; the leader processes the jobs in batches. When a token expires,
//! a job is queued only if descendants would outlast the token ([`fall_due`]).
//!
//! A lease falls due when its token was to expire. So a token gets an entry in the index of due work if a
//! child would outlast it, or if a renewal shortens it. At its expiry the leader then ends its descendants
//! and all their leases. Imported tokens get no entry, because the other server may have renewed them. Nor
//! does the parent of a token that was stored before release 0.4.0, until that child is renewed.

use std::ops::ControlFlow;

use conclave_kernel::crypto::Kind;
use conclave_kernel::lease::{record as lease, secret};
use conclave_kernel::scan::{any_below, scan};
use conclave_kernel::{Barrier, Context, Error, Mount, View, due, job_queue, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::account;
use super::entry::TokenEntry;
use super::store;

/// Tokens that one batch deletes.
const BATCH: usize = 256;

/// A job to delete the descendants of a token.
#[derive(Debug, Serialize, Deserialize)]
struct Job {
    /// The token's hash. With [`account::ID_PREFIX`], the job is for the mount's tokens whose user or role is gone.
    hash: String,
    /// For a mount root: the mount's path, below which the leases of its tokens are.
    #[serde(default)]
    mount: Option<String>,
    /// The key to continue from, in hex; empty: start at the beginning.
    #[serde(default)]
    from: String,
}

/// One page of the index records by which a job finds its tokens.
struct IndexPage {
    /// The keys of the index records, and the hashes of the tokens.
    index: Vec<(Vec<u8>, String)>,
    /// The key to continue from; `None`: there are no more.
    next: Option<Vec<u8>>,
}

/// Queues a job for the children of a token, if it has any, and ends the leases of its secrets.
pub fn put(ctx: &mut Context<'_>, txn: &mut Txn, hash: &str) -> Result<(), Error> {
    secret::end_all_of(ctx, txn, hash)?;
    if !has_children(ctx.view, ctx.barrier, hash)? {
        return Ok(());
    }
    put_job(ctx, txn, &Job { hash: hash.to_owned(), mount: None, from: String::new() })
}

/// Ends the descendants and leases of a token that has expired. If the token was renewed meanwhile, this work
/// is scheduled again for its new expiry.
pub fn fall_due(ctx: &mut Context<'_>, entry: &due::Entry, hash: &str) -> Result<Txn, Error> {
    let key = store::token_key(ctx.barrier, hash);
    let found = store::load(ctx.view, ctx.barrier, &key, ctx.now_ms)?;

    let mut txn = Txn::default();
    txn.require(key, found.as_ref().map_or(0, |found| found.revision));
    txn.delete(entry.key.clone());

    match found {
        Some(found) => {
            if has_children(ctx.view, ctx.barrier, hash)?
                || secret::has_any(ctx.view, ctx.barrier, hash, None)?
            {
                store::schedule_expiry(ctx, &mut txn, hash, &found.value, found.expires_at_ms)?;
            }
        }
        None => put(ctx, &mut txn, hash)?,
    }
    Ok(txn)
}

/// Queues a job for the tokens of logins at the mount that was at `path`. `hash` is the hash of the
/// mount's root record.
pub fn put_for_logins(ctx: &mut Context<'_>, txn: &mut Txn, hash: &str, path: &str) -> Result<(), Error> {
    put_job(ctx, txn, &Job { hash: hash.to_owned(), mount: Some(path.to_owned()), from: String::new() })
}

/// Ends the tokens of a user or role that `txn` deletes, with their descendants and leases.
pub fn end_account(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount, name: &str) -> Result<(), Error> {
    account::put_deletion(ctx, txn, mount, name)?;
    put_for_accounts(ctx, txn, mount)
}

/// Queues a job for the tokens of a login mount whose user or role is gone, or starts that job again.
pub fn put_for_accounts(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount) -> Result<(), Error> {
    put_for_logins(ctx, txn, &[account::ID_PREFIX, mount.uuid()].concat(), mount.path())
}

fn put_job(ctx: &mut Context<'_>, txn: &mut Txn, job: &Job) -> Result<(), Error> {
    let key = ctx.barrier.key(Kind::TokenClearing, [job.hash.as_str()]);
    stored::put(ctx, txn, &key, &job.hash, job, 0)
}

/// Whether this token still has children in the index.
pub fn has_children(view: &dyn View, barrier: &Barrier, hash: &str) -> Result<bool, Error> {
    let prefix = barrier.key(Kind::TokenChild, [hash]);
    any_below(view, &prefix)
}

/// Deletes the remaining children of an earlier token with this hash, since a new token with the
/// same custom ID would become their parent.
///
/// # Errors
/// [`Error::Invalid`]: the earlier token still exists, or has too many children to delete at once.
pub fn make_room(ctx: &mut Context<'_>, txn: &mut Txn, hash: &str) -> Result<(), Error> {
    if store::load(ctx.view, ctx.barrier, &store::token_key(ctx.barrier, hash), ctx.now_ms)?.is_some() {
        return Err(Error::invalid("cannot create a token with a duplicate ID"));
    }

    let still_clearing = || {
        Error::invalid(
            "the child tokens of an earlier token with this ID are being deleted: try again in a moment",
        )
    };
    if ctx.view.stamp(&ctx.barrier.key(Kind::TokenClearing, [hash]))?.is_some() {
        return Err(still_clearing());
    }

    let prefix = ctx.barrier.key(Kind::TokenChild, [hash]);
    let page = read_page(ctx, &prefix, "")?;
    if page.next.is_some() {
        return Err(still_clearing());
    }
    clear_children(ctx, txn, hash, &page.index)
}

/// The next batch of work, if there is any.
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    job_queue::next_batch(ctx, Kind::TokenClearing, clear)
}

/// Deletes one batch of a job's tokens, and then saves the job's position or deletes the finished job.
fn clear(ctx: &mut Context<'_>, txn: &mut Txn, job_key: &[u8], job: Job) -> Result<bool, Error> {
    let prefix = match &job.mount {
        None => ctx.barrier.key(Kind::TokenChild, [job.hash.as_str()]),
        Some(path) => lease::key(ctx.barrier, path),
    };
    let page = read_page(ctx, &prefix, &job.from)?;

    clear_children(ctx, txn, &job.hash, &page.index)?;
    match page.next {
        Some(next) => put_job(ctx, txn, &Job { from: hex::encode(next), ..job })?,
        None => txn.delete(job_key.to_vec()),
    }
    Ok(true)
}

/// Whether the job for `hash` deletes this token.
fn is_meant(ctx: &Context<'_>, hash: &str, token: &TokenEntry) -> Result<bool, Error> {
    if hash.starts_with(account::ID_PREFIX) {
        return account::has_ended(ctx.view, ctx.barrier, token);
    }
    // A lease may belong to a new mount at the same path.
    Ok(token.parent.as_deref() == Some(hash))
}

/// Deletes the tokens of these index records that the job for `parent` means.
fn clear_children(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    parent: &str,
    index: &[(Vec<u8>, String)],
) -> Result<(), Error> {
    for (index_key, hash) in index {
        let key = store::token_key(ctx.barrier, hash);
        match store::load(ctx.view, ctx.barrier, &key, 0)? {
            Some(child) if !is_meant(ctx, parent, &child.value)? => {}
            Some(child) => {
                txn.require(key, child.revision);
                store::delete(ctx.barrier, txn, hash, &child.value);
                put(ctx, txn, hash)?;
            }
            None => txn.delete(index_key.clone()),
        }
    }
    Ok(())
}

/// Reads the next batch of index records below `prefix`, with the hashes of their tokens.
fn read_page(ctx: &Context<'_>, prefix: &[u8], from: &str) -> Result<IndexPage, Error> {
    let from = hex::decode(from).map_err(|_| stored::unknown())?;
    let from = Some(from.as_slice()).filter(|from| !from.is_empty());

    let mut index = Vec::new();
    let next = scan(ctx.view, prefix, from, |key, record| {
        if index.len() == BATCH {
            return Ok(ControlFlow::Break(()));
        }
        let path = ctx.barrier.open(key, &record.sealed)?.path;
        let is_lease = Kind::Lease.matches(key);
        let hash = if is_lease { super::lease::hash_of(ctx.view, ctx.barrier, &path)? } else { None };
        index.push((key.to_vec(), hash.unwrap_or(path)));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(IndexPage { index, next })
}
