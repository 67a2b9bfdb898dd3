//! Revokes tokens, each with its descendants, and a login also with the narrow tokens that it has made.

use conclave_kernel::lease::secret;
use conclave_kernel::{Context, Error, ErrorCode, restore};
use conclave_proto::log::Txn;

use super::entry::{TokenEntry, TokenKind};
use super::store::{self, StoredToken};
use super::{clear, imported, narrow, replaced};

/// When a token is revoked without its children, a record takes its place and keeps them valid. If no child is
/// known, that record lasts for this long: ten years. It is needed for children that are created at the same
/// moment, and for batch tokens, which no index lists.
const RELEASED_MS: u64 = 10 * 365 * 24 * 3_600 * 1_000;

/// Revokes a token, even if it is renewed or used meanwhile. Its descendants become invalid at the
/// same moment; their records are deleted later.
///
/// # Errors
/// [`Error::Invalid`]: the token is a batch token. Also fails if the active key has reached its limit of
/// encryptions.
pub fn plan_revoke(ctx: &mut Context<'_>, token: &StoredToken) -> Result<Txn, Error> {
    check_kind(token)?;
    let mut txn = Txn::default();
    end_all(ctx, &mut txn, [(token.hash.as_str(), &*token.entry)])?;
    Ok(txn)
}

/// Like [`plan_revoke`], for the token's own holder. Their narrow tokens stay valid.
pub fn plan_logout(ctx: &mut Context<'_>, token: &StoredToken) -> Result<Txn, Error> {
    check_kind(token)?;
    let mut txn = Txn::default();
    replaced::require_none(ctx, &mut txn)?;
    end(ctx, &mut txn, &token.hash, &token.entry)?;
    Ok(txn)
}

/// Revokes a token only if its record is unchanged, so that only one of several such transactions is
/// committed.
pub fn plan_revoke_once(ctx: &mut Context<'_>, token: &StoredToken) -> Result<Txn, Error> {
    let mut txn = plan_revoke(ctx, token)?;
    txn.preconditions.extend(token.preconditions.first().cloned());
    Ok(txn)
}

/// Revokes tokens by their hashes and records; the records may be older than the stored ones.
///
/// # Errors
/// [`Error::View`]. The active key has reached its limit of encryptions.
pub fn end_all<'a>(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    tokens: impl IntoIterator<Item = (&'a str, &'a TokenEntry)>,
) -> Result<(), Error> {
    replaced::require_none(ctx, txn)?;
    let mut logins = Vec::new();
    for (hash, entry) in tokens {
        end(ctx, txn, hash, entry)?;
        if entry.is_persons_login() {
            logins.push(store::accessor_in(ctx.barrier, hash, entry));
        }
    }
    end_narrow(ctx, txn, &logins)
}

fn end(ctx: &mut Context<'_>, txn: &mut Txn, hash: &str, entry: &TokenEntry) -> Result<(), Error> {
    store::delete(ctx.barrier, txn, hash, entry);
    clear::put(ctx, txn, hash)
}

/// Revokes the narrow tokens that the logins with these accessors have made, unless `txn` does so already.
fn end_narrow(ctx: &mut Context<'_>, txn: &mut Txn, accessors: &[String]) -> Result<(), Error> {
    for token in narrow::of_logins(ctx, accessors)? {
        let key = store::token_key(ctx.barrier, &token.hash);
        if txn.writes.iter().all(|write| write.key != key) {
            end(ctx, txn, &token.hash, &token.entry)?;
        }
    }
    Ok(())
}

/// Revokes a token that is not valid now, but could become valid again. That happens if the restore that
/// removed the token is undone, or if a later import shows that the token or its parent was renewed.
pub fn end_invalid(ctx: &mut Context<'_>, accessor: &str) -> Result<Txn, Error> {
    let Context { view, barrier, .. } = *ctx;
    let mut txn = Txn::default();
    restore::end_rolled_back(view, &mut txn, &store::key_at(barrier, accessor))?;
    // The thief of a login can make a narrow token, and then log out.
    end_narrow(ctx, &mut txn, &[accessor.to_owned()])?;

    // The rest concerns imported tokens, whose accessors have an index of their own.
    let Some(hash) = imported::hash(view, barrier, accessor)? else { return Ok(txn) };
    let key = store::token_key(barrier, &hash);
    let accessor_key = imported::accessor_key(barrier, accessor);
    restore::end_rolled_back(view, &mut txn, &key)?;
    restore::end_rolled_back(view, &mut txn, &accessor_key)?;
    txn.delete(accessor_key);

    match store::load(view, barrier, &key, ctx.now_ms)? {
        Some(found) if found.value.accessor == accessor => {
            end_all(ctx, &mut txn, [(hash.as_str(), &found.value)])?
        }
        // Another token has the same custom ID by now.
        Some(_) => {}
        None => {
            txn.require(key, 0);
            clear::put(ctx, &mut txn, &hash)?;
        }
    }
    Ok(txn)
}

/// Revokes a token, but not its children, which live on as orphans. A record in the token's place
/// says so. It is written even if no child is known, since one may be created at the same moment.
/// The token must be unchanged: replacing one that was revoked meanwhile would make its children
/// valid again.
///
/// # Errors
/// [`Error::Invalid`]: the token is a batch token. Also fails if the active key has reached its limit of
/// encryptions.
pub fn plan_revoke_orphan(ctx: &mut Context<'_>, token: &StoredToken) -> Result<Txn, Error> {
    check_kind(token)?;
    let mut txn = Txn::default();
    txn.preconditions.extend(token.preconditions.first().cloned());

    let has_children = clear::has_children(ctx.view, ctx.barrier, &token.hash)?;
    let ends_ms = if has_children { 0 } else { ctx.now_ms.saturating_add(RELEASED_MS) };

    store::delete_index(ctx.barrier, &mut txn, &token.hash, &token.entry);
    store::put_again(ctx, &mut txn, &token.hash, &TokenEntry::released(ctx.now_ms), ends_ms)?;
    secret::end_all_of(ctx, &mut txn, &token.hash)?;
    if token.entry.is_persons_login() {
        end_narrow(ctx, &mut txn, std::slice::from_ref(&token.entry.accessor))?;
    }
    replaced::note(ctx, &mut txn)?;
    Ok(txn)
}

/// Refuses batch tokens, which have no record that could be deleted.
fn check_kind(token: &StoredToken) -> Result<(), Error> {
    match token.entry.kind {
        TokenKind::Service => Ok(()),
        TokenKind::Batch => Err(Error::coded(ErrorCode::BatchToken, "batch tokens cannot be revoked")),
    }
}
