//! `auth/token/tidy`: checks all tokens, and deletes the records of invalid ones.
//!
//! Nothing depends on it: expired tokens are deleted by the expiry index, revoking a token queues a
//! job that deletes its descendants, and the remaining records are invalid. Only tidying finds:
//!
//! - tokens that are invalid because their parent has expired before them;
//! - the records that replace tokens whose children live on, after the last child is gone and all
//!   batch tokens among them have expired;
//! - tokens without a lease, because they were created before there was an index of leases.
//!
//! One record has the progress, from which the leader continues in batches, also after a change of
//! leader.
//!
//! The empty record of `revoke-orphan` stays for the maximum TTL of `auth/token/`, because batch tokens may
//! depend on it.

use bytes::Bytes;
use conclave_kernel::crypto::{Kind, after_prefix, plain_key};
use conclave_kernel::{Context, Error, MountTable, Plan, Reply, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::entry::TokenEntry;
use super::{clear, store};

/// Tokens that one batch checks.
const BATCH: usize = 256;
const MS_PER_S: u64 = 1_000;

#[derive(Serialize, Deserialize)]
struct Progress {
    /// The key to continue from, in hex.
    from: String,
}

/// Starts tidying, or starts it again from the beginning.
pub fn plan_start(ctx: &mut Context<'_>) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    put_progress(ctx, &mut txn, &plain_key(Kind::Token))?;
    let message = "Tidy operation successfully started: the leader checks all tokens, a batch at a time. \
                   Tokens expire without it; it deletes the records of tokens whose parents have expired.";
    Ok(Plan { txn, reply: Reply { warnings: vec![message.to_owned()], ..Reply::empty(202) } })
}

fn put_progress(ctx: &mut Context<'_>, txn: &mut Txn, from: &[u8]) -> Result<(), Error> {
    let progress = Progress { from: hex::encode(from) };
    stored::put(ctx, txn, &plain_key(Kind::TokenTidying), "tidying", &progress, 0)
}

/// The next batch of work, if there is any.
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    let progress_key = plain_key(Kind::TokenTidying);
    let Some(progress) = stored::load::<Progress>(ctx.view, ctx.barrier, &progress_key, 0)? else {
        return Ok(None);
    };
    let mut txn = Txn::default();
    txn.require(progress_key.clone(), progress.revision);

    let mut from = hex::decode(&progress.value.from).map_err(|_| stored::unknown())?;
    let tokens = plain_key(Kind::Token);
    for _ in 0..BATCH {
        let found = ctx.view.cursor_below(&tokens).seek(&from)?.filter(|(key, _)| key.starts_with(&tokens));
        let Some((key, record)) = found else {
            txn.delete(progress_key);
            return Ok(Some(txn));
        };
        from = after_prefix(&key).unwrap_or(key.clone());
        if stored::has_expired(record.expires_at_ms, ctx.now_ms) {
            continue;
        }
        let hash = ctx.barrier.open(&key, &record.sealed)?.path;
        tidy_token(ctx, &mut txn, key.into(), &hash)?;
    }

    put_progress(ctx, &mut txn, &from)?;
    Ok(Some(txn))
}

/// Deletes the token's record if the token is invalid; else adds its lease, if it has none.
fn tidy_token(ctx: &mut Context<'_>, txn: &mut Txn, key: Bytes, hash: &str) -> Result<(), Error> {
    let Some((member, expires_at_ms)) = store::member(ctx.view, ctx.barrier, key.clone(), ctx.now_ms)? else {
        return Ok(());
    };

    let entry: &TokenEntry = &member.entry;
    let is_needed = if entry.is_mount_root {
        true
    } else if entry.released {
        clear::has_children(ctx.view, ctx.barrier, hash)? || may_have_batch_children(ctx, entry)?
    } else {
        store::find(ctx.view, ctx.barrier, hash, ctx.now_ms)?.is_some()
    };

    if !is_needed {
        txn.require(key.clone(), member.revision);
        store::delete(ctx.barrier, txn, hash, entry);
        clear::put(ctx, txn, hash)?;
    } else if entry.has_lease() && !super::lease::is_listed(ctx.view, ctx.barrier, hash, entry)? {
        txn.require(key.clone(), member.revision);
        super::lease::put(ctx, txn, hash, entry, expires_at_ms)?;
    }
    Ok(())
}

/// Whether a token that was revoked without its children may still have a valid batch token as a child. No
/// index lists batch tokens. But each was created before the revocation, and lasts no longer than `auth/token/`
/// allows.
fn may_have_batch_children(ctx: &Context<'_>, released: &TokenEntry) -> Result<bool, Error> {
    let mounts = MountTable::load_shared(ctx.view, ctx.barrier)?;
    let longest_ms = mounts.token_mount().effective_max_lease_s().saturating_mul(MS_PER_S);
    Ok(ctx.now_ms < released.created_ms.saturating_add(longest_ms))
}
