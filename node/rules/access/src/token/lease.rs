//! The lease of a token: an entry in the index of leases, which is written, extended and deleted in the token's own transactions.
//!
//! A lease has no state of its own. Its ID names the token (`PATH/h` and the token's keyed hash), and the
//! token's record says whether the lease is valid. So nothing has to be kept in memory, and nothing is loaded
//! when leadership changes. The lease of an imported token keeps its old ID, and has the hash in its record.

use conclave_kernel::crypto::Kind;
use conclave_kernel::lease::quota;
use conclave_kernel::lease::record::{HASH_MARK, hash_in, key, segments};
use conclave_kernel::{Barrier, Context, Error, View, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::entry::TokenEntry;

/// The content of a token's lease record. Each login writes one, so fields with default values are left out.
#[derive(Default, Serialize, Deserialize)]
struct Lease {
    #[serde(rename = "h", default, skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
}

/// Returns the hash of the token whose lease has this ID; `None`: the lease does not belong to a token.
pub fn hash_of(view: &dyn View, barrier: &Barrier, id: &str) -> Result<Option<String>, Error> {
    if let Some(hash) = hash_in(id) {
        return Ok(Some(hash.to_owned()));
    }
    Ok(stored::load::<Lease>(view, barrier, &key(barrier, id), 0)?.and_then(|found| found.value.hash))
}

/// The id of a token's lease.
pub fn id_of(entry: &TokenEntry, hash: &str) -> String {
    let mut id = String::with_capacity(entry.path.len() + 2 + hash.len());
    for segment in segments(&entry.path) {
        id.push_str(segment);
        id.push('/');
    }
    if let Some(imported) = &entry.imported {
        return id + &imported.lease_name;
    }
    id.push(HASH_MARK);
    id.push_str(hash);
    id
}

/// Returns the key under which a login's lease is counted for its role; `None`: the token is not from a
/// login.
pub fn role_key(barrier: &Barrier, hash: &str, entry: &TokenEntry) -> Option<Vec<u8>> {
    let origin = entry.login.as_ref()?;
    Some(barrier.key(Kind::LeaseOfRole, [&origin.mount_uuid, &origin.subject, hash]))
}

/// Whether a token's lease is in the index.
pub fn is_listed(view: &dyn View, barrier: &Barrier, hash: &str, entry: &TokenEntry) -> Result<bool, Error> {
    Ok(view.stamp(&key(barrier, &id_of(entry, hash)))?.is_some())
}

/// Writes a token's lease.
pub fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    hash: &str,
    entry: &TokenEntry,
    expires_at_ms: u64,
) -> Result<(), Error> {
    if !entry.has_lease() {
        return Ok(());
    }
    let id = id_of(entry, hash);
    let key = key(ctx.barrier, &id);
    // The ID of an imported token's lease does not contain the hash, so the record must.
    let lease = Lease { hash: entry.imported.is_some().then(|| hash.to_owned()) };
    stored::put(ctx, txn, &key, &id, &lease, expires_at_ms)
}

/// Extends the record that counts a token's lease for its role to the token's new expiry, if there is such a record.
pub fn prolong_for_role(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    hash: &str,
    entry: &TokenEntry,
    expires_at_ms: u64,
) -> Result<(), Error> {
    match role_key(ctx.barrier, hash, entry) {
        Some(key) if ctx.view.stamp(&key)?.is_some() => put_for_role(ctx, txn, &key, expires_at_ms),
        _ => Ok(()),
    }
}

/// Counts a lease for its role until it expires.
pub fn put_for_role(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    key: &[u8],
    expires_at_ms: u64,
) -> Result<(), Error> {
    stored::put(ctx, txn, key, "", &Lease::default(), expires_at_ms)
}

pub fn delete(barrier: &Barrier, txn: &mut Txn, hash: &str, entry: &TokenEntry) {
    if entry.has_lease() {
        txn.delete(key(barrier, &id_of(entry, hash)));
        if let Some(key) = role_key(barrier, hash, entry) {
            txn.delete(key);
        }
    }
}

/// Requires that the quota allows one more lease, for a new token.
///
/// # Errors
/// [`Error::LeaseQuota`]: the quota is used up. [`Error::Corrupt`], [`Error::View`].
pub fn admit(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    hash: &str,
    entry: &TokenEntry,
    expires_at_ms: u64,
) -> Result<(), Error> {
    if !entry.has_lease() {
        return Ok(());
    }

    let role = entry.login.as_ref().map(|origin| origin.subject.as_str());
    let quotas = quota::required(ctx, txn)?;

    // Leases are counted by role only where a quota for that role applies.
    if let Some(key) = role_key(ctx.barrier, hash, entry)
        && quotas.rules().iter().any(|rule| !rule.role.is_empty() && rule.fits(&entry.path, role))
    {
        put_for_role(ctx, txn, &key, expires_at_ms)?;
    }

    let Some(rule) = quotas.rules().iter().find(|rule| rule.fits(&entry.path, role)) else { return Ok(()) };
    let mount_uuid = entry.login.as_ref().map(|origin| origin.mount_uuid.as_str()).unwrap_or_default();
    quota::limit(ctx, txn, rule, mount_uuid, &entry.path)
}
