//! Stores tokens. A token's record is stored under its accessor, which is derived from the token's keyed hash.
//! Index records list the token below its parent, and as a lease below the path that created it.
//!
//! So no record has to map an accessor to its token. A token of a login has no record below its parent: when
//! its mount is disabled, it is found by its lease. Each token names its mount's root, so the tokens of a new
//! mount at the same path are spared.
//!
//! A client with `sudo` that chooses a token's text, and uses it again after the token has ended, gets the
//! same accessor and lease ID.

use std::sync::Arc;

use bytes::Bytes;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Barrier, Context, Error, Stored, View, due, stored};
use conclave_proto::log::{Precondition, Txn};
use serde::{Deserialize, Serialize};

use super::account::{self, Tie};
use super::ancestry::{self, Member, decode_mac};
use super::entry::{TokenEntry, batch_id};
use super::envelope::Envelope;
use super::{batch, imported, shared, text};

/// A token as loaded from storage.
#[derive(Clone)]
pub struct StoredToken {
    /// The token's keyed hash, in hex.
    pub hash: String,
    /// The token with the present policies of its user or role.
    pub entry: Arc<TokenEntry>,
    /// The token as it is stored.
    pub recorded: Arc<TokenEntry>,
    /// Unix milliseconds of the cluster's time at which it expires; 0: never.
    pub expires_at_ms: u64,
    /// Preconditions that the token and its ancestors are unchanged. The token's own comes first, if the
    /// token has a record.
    pub preconditions: Vec<Precondition>,
    /// Whether the token's parent was revoked without its children, so that the token lives on as an orphan.
    pub is_released: bool,
}

impl StoredToken {
    /// Whether this service token has expired, counting a pending clock jump as real: see [`Context::is_overdue`].
    pub fn is_overdue(&self, ctx: &Context<'_>) -> bool {
        self.preconditions.first().is_some_and(|own| ctx.is_overdue(own.revision, self.expires_at_ms))
    }

    fn without_preconditions(hash: String, entry: Arc<TokenEntry>, expires_at_ms: u64) -> Self {
        Self {
            hash,
            recorded: Arc::clone(&entry),
            entry,
            expires_at_ms,
            preconditions: Vec::new(),
            is_released: false,
        }
    }

    pub fn is_orphan(&self) -> bool {
        self.entry.parent.is_none() || self.is_released
    }
}

/// Marks a token as the child of another.
#[derive(Serialize, Deserialize)]
struct Child {}

/// Derives the accessor from a token's hash. Imported tokens have other accessors.
pub fn accessor_of(barrier: &Barrier, hash: &str) -> String {
    text::accessor(&barrier.accessor_mac(hash))
}

/// Returns the accessor of any token, imported or not, whose record was read without the accessor.
pub fn accessor_in(barrier: &Barrier, hash: &str, entry: &TokenEntry) -> String {
    entry.imported.as_ref().map_or_else(|| accessor_of(barrier, hash), |imported| imported.accessor.clone())
}

/// Returns the keyed hash of a token, which may be given in one of Vault's long forms.
pub fn hash_of(barrier: &Barrier, token: &str) -> String {
    barrier.token_hash(Envelope::open(token).as_ref().map_or(token, Envelope::token).as_bytes())
}

/// Returns the same ID as [`TokenEntry::public_id`], but from the token's text alone, so that it also works
/// for a token that has ended.
pub fn public_id(view: &dyn View, barrier: &Barrier, token: &str) -> Result<String, Error> {
    let hash = hash_of(barrier, token);
    if batch::is_batch(token) {
        return Ok(batch_id(&hash).to_owned());
    }
    Ok(imported::accessor(view, barrier, &hash)?.unwrap_or_else(|| accessor_of(barrier, &hash)))
}

pub fn token_key(barrier: &Barrier, hash: &str) -> Vec<u8> {
    key_at(barrier, &accessor_of(barrier, hash))
}

pub fn key_at(barrier: &Barrier, accessor: &str) -> Vec<u8> {
    barrier.key(Kind::Token, [accessor])
}

pub fn child_key(barrier: &Barrier, parent: &str, hash: &str) -> Vec<u8> {
    barrier.key(Kind::TokenChild, [parent, hash])
}

/// Loads a token's record. Its ancestors are not checked.
pub fn load(
    view: &dyn View,
    barrier: &Barrier,
    key: &[u8],
    now_ms: u64,
) -> Result<Option<Stored<TokenEntry>>, Error> {
    Ok(load_with_hash(view, barrier, key, now_ms)?.map(|(_, found)| found))
}

/// Like [`load`], but also returns the token's hash.
fn load_with_hash(
    view: &dyn View,
    barrier: &Barrier,
    key: &[u8],
    now_ms: u64,
) -> Result<Option<(String, Stored<TokenEntry>)>, Error> {
    let Some((hash, mut found)) = stored::load_named::<TokenEntry>(view, barrier, key, now_ms)? else {
        return Ok(None);
    };
    if !found.value.is_known_version() {
        return Err(stored::unknown());
    }

    found.value = shared::join(view, barrier, found.value)?;
    if !found.value.released {
        found.value.accessor = accessor_in(barrier, &hash, &found.value);
    }
    Ok(Some((hash, found)))
}

/// Loads the token's record at `key` as a member of an ancestry, and returns it with its expiry time.
pub fn member(
    view: &dyn View,
    barrier: &Barrier,
    key: Bytes,
    now_ms: u64,
) -> Result<Option<(Member, u64)>, Error> {
    let Some(found) = load(view, barrier, &key, now_ms)? else { return Ok(None) };
    let parent = found.value.parent.as_deref().map(decode_mac).transpose()?;
    let account_key = found.value.login.as_ref().and_then(|origin| account::key(barrier, origin));
    let member = Member { key, revision: found.revision, entry: Arc::new(found.value), parent, account_key };
    Ok(Some((member, found.expires_at_ms)))
}

/// Finds a service or batch token by its text, if it is valid at `now_ms`.
pub fn find_token(
    view: &dyn View,
    barrier: &Barrier,
    token: &str,
    now_ms: u64,
) -> Result<Option<StoredToken>, Error> {
    let hash = hash_of(barrier, token);
    if !batch::is_batch(token) {
        let Some(found) = find(view, barrier, &hash, now_ms)? else { return Ok(None) };
        let fits_envelope = Envelope::open(token).is_none_or(|envelope| envelope.fits(&found.entry));
        return Ok(fits_envelope.then_some(found));
    }

    let Some((entry, expires_at_ms)) = batch::open(barrier, token, now_ms)? else { return Ok(None) };
    if batch::is_revoked(view, barrier, &hash, &entry)? {
        return Ok(None);
    }
    with_ancestry(
        view,
        barrier,
        now_ms,
        StoredToken::without_preconditions(hash, Arc::new(entry), expires_at_ms),
    )
}

/// Finds the token with this hash, if it is valid at `now_ms`.
pub fn find(
    view: &dyn View,
    barrier: &Barrier,
    hash: &str,
    now_ms: u64,
) -> Result<Option<StoredToken>, Error> {
    let key = token_key(barrier, hash);
    let Some((token, expires_at_ms)) = member(view, barrier, key.into(), now_ms)? else { return Ok(None) };
    if token.entry.released {
        return Ok(None);
    }

    let mut found =
        StoredToken::without_preconditions(hash.to_owned(), Arc::clone(&token.entry), expires_at_ms);
    found.preconditions.push(token.precondition());
    with_ancestry(view, barrier, now_ms, found)
}

/// Adds the preconditions of the token's ancestors, and follows its user or role; `None`: one of them has ended.
fn with_ancestry(
    view: &dyn View,
    barrier: &Barrier,
    now_ms: u64,
    mut found: StoredToken,
) -> Result<Option<StoredToken>, Error> {
    let parent = found.entry.parent.as_deref().map(decode_mac).transpose()?;
    let ancestor = |mac| {
        let key = token_key(barrier, &hex::encode(mac)).into();
        Ok(member(view, barrier, key, now_ms)?.map(|(member, _)| Arc::new(member)))
    };
    let Some(ancestry) = ancestry::follow(parent, ancestor)? else { return Ok(None) };
    found.is_released = ancestry.is_released;
    found.preconditions.extend(ancestry.preconditions);

    match Tie::load(view, barrier, ancestry.login.as_ref().map_or(&found.recorded, |login| &login.entry))? {
        Tie::None => {}
        Tie::Holds(standing) => found.entry = standing.follow(&found.recorded),
        Tie::Ended => return Ok(None),
    }
    Ok(Some(found))
}

/// Finds the token with this accessor, if it is valid.
pub fn find_by_accessor(
    view: &dyn View,
    barrier: &Barrier,
    accessor: &str,
    now_ms: u64,
) -> Result<Option<StoredToken>, Error> {
    let hash = match load_with_hash(view, barrier, &key_at(barrier, accessor), now_ms)? {
        Some((hash, _)) => Some(hash),
        None => imported::hash(view, barrier, accessor)?,
    };
    let Some(hash) = hash else { return Ok(None) };
    // Compare the accessor, because another token with the same custom ID may have taken this hash.
    Ok(find(view, barrier, &hash, now_ms)?.filter(|found| found.entry.accessor == accessor))
}

/// Writes a new token and its index records.
///
/// # Errors
/// [`Error::LeaseQuota`]: a quota allows no more leases. Otherwise as for [`stored::put`].
pub fn put_new(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    hash: &str,
    entry: &TokenEntry,
    expires_at_ms: u64,
) -> Result<(), Error> {
    super::lease::admit(ctx, txn, hash, entry, expires_at_ms)?;
    txn.require(token_key(ctx.barrier, hash), 0);
    put_again(ctx, txn, hash, entry, expires_at_ms)?;
    put_index(ctx, txn, hash, entry, expires_at_ms)
}

/// Overwrites a token's record, with its new expiry time. The caller adds the preconditions.
pub fn put_again(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    hash: &str,
    entry: &TokenEntry,
    expires_at_ms: u64,
) -> Result<(), Error> {
    let key = token_key(ctx.barrier, hash);
    let own = shared::split(ctx, txn, entry, expires_at_ms)?;
    stored::put(ctx, txn, &key, hash, &own, expires_at_ms)
}

/// Writes the index records of a token, which expire with it.
pub fn put_index(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    hash: &str,
    entry: &TokenEntry,
    expires_at_ms: u64,
) -> Result<(), Error> {
    if let Some(parent) = entry.listed_below() {
        let key = child_key(ctx.barrier, parent, hash);
        stored::put(ctx, txn, &key, hash, &Child {}, expires_at_ms)?;

        // A child that outlasts its parent must be deleted when the parent expires.
        if let Some(found) = load(ctx.view, ctx.barrier, &token_key(ctx.barrier, parent), ctx.now_ms)?
            && (expires_at_ms == 0 || expires_at_ms > found.expires_at_ms)
        {
            schedule_expiry(ctx, txn, parent, &found.value, found.expires_at_ms)?;
        }
    }

    if let Some(origin) = &entry.imported {
        imported::put(ctx, txn, hash, &origin.accessor, expires_at_ms)?;
    }
    super::lease::put(ctx, txn, hash, entry, expires_at_ms)
}

/// Schedules due work for the time at which a token expires, to end the descendants and leases that would
/// outlast it.
pub(super) fn schedule_expiry(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    hash: &str,
    entry: &TokenEntry,
    expires_at_ms: u64,
) -> Result<(), Error> {
    // An imported token is skipped, because a later import may show that the other server has renewed it.
    if expires_at_ms == 0 || entry.released || entry.imported.is_some() {
        return Ok(());
    }
    due::put(ctx, txn, expires_at_ms, &due::Item::Token(hash.to_owned()))
}

/// Deletes a token, its index records and its cubbyhole, but not its children.
pub fn delete(barrier: &Barrier, txn: &mut Txn, hash: &str, entry: &TokenEntry) {
    txn.delete(token_key(barrier, hash));
    delete_index(barrier, txn, hash, entry);
}

/// Deletes the index records and the cubbyhole of a token.
pub fn delete_index(barrier: &Barrier, txn: &mut Txn, hash: &str, entry: &TokenEntry) {
    let cubbyhole_key = super::cubbyhole::key(barrier, hash);
    // Drop data that the token's last use writes to its cubbyhole in the same transaction.
    txn.writes.retain(|write| write.key != cubbyhole_key);
    txn.delete(cubbyhole_key);

    if let Some(parent) = entry.listed_below() {
        txn.delete(child_key(barrier, parent, hash));
    }
    if let Some(origin) = &entry.imported {
        txn.delete(imported::accessor_key(barrier, &origin.accessor));
    }
    super::lease::delete(barrier, txn, hash, entry);
}

/// The accessors of all service tokens that have not expired, sorted.
///
/// # Errors
/// [`Error::TooLarge`]: there are more than one response can list.
pub fn accessors(view: &dyn View, barrier: &Barrier, now_ms: u64) -> Result<Vec<String>, Error> {
    let mut accessors = Vec::new();
    stored::each_below::<TokenEntry>(view, barrier, &plain_key(Kind::Token), now_ms, |hash, entry| {
        if !entry.released {
            accessors.push(accessor_in(barrier, hash, &entry));
        }
        if accessors.len() > ACCESSORS_MAX {
            return Err(Error::TooLarge(format!("there are more than {ACCESSORS_MAX} tokens")));
        }
        Ok(())
    })?;
    accessors.sort_unstable();
    Ok(accessors)
}

/// Maximum number of accessors in one response.
const ACCESSORS_MAX: usize = 1_000_000;
