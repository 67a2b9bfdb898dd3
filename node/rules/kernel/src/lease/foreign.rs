//! Leases that Vault or OpenBao issued, in the form in which an engine takes them over.

use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::record;
use crate::context::Context;
use crate::error::Error;
use crate::stored::has_expired;

/// Upper bound for imported times and durations, in milliseconds. It is a thousand years, so that every sum
/// of them can still be shown as a date.
const TIME_MS_MAX: u64 = 1_000 * 366 * 24 * 3_600 * 1_000;

/// The data that the other server stored about a leased secret.
pub struct ForeignLease<'a> {
    /// The path below the mount at which the secret was requested, such as `creds/ROLE`.
    pub path: &'a str,
    /// The data that the other server's engine kept for renewals and the revocation.
    pub internal: &'a Map<String, Value>,
    /// The data that the client received.
    pub data: &'a Map<String, Value>,
}

/// The fields of an imported lease that the engine supplies, as in [`super::secret::NewSecret`].
#[derive(Default)]
pub struct Adopted {
    pub group: String,
    pub data: Value,
    /// The role's TTL, or 0 to use the TTL of the imported lease or else of the mount.
    pub ttl_s: u64,
    pub max_ttl_s: u64,
    /// The password or key that the client received, so that a leak can be traced to the lease. Empty if
    /// there is none.
    pub handed_out: Zeroizing<String>,
}

/// Splits a lease ID into the lease's path and the last segment.
pub fn split_id(id: &str) -> Result<(&str, &str), Error> {
    let is_usable =
        SecretPath::parse(id).is_ok() && !id.split('/').any(str::is_empty) && record::hash_in(id).is_none();
    match id.rsplit_once('/') {
        Some(parts) if is_usable => Ok(parts),
        _ => Err(Error::invalid("lease_id is not the ID of a lease of Vault or OpenBao")),
    }
}

/// Refuses imported times and durations that are too large to be milliseconds.
pub fn check_times(times_ms: &[u64]) -> Result<(), Error> {
    if times_ms.iter().any(|time_ms| *time_ms > TIME_MS_MAX) {
        return Err(Error::invalid("a time or duration is too large: give it in milliseconds"));
    }
    Ok(())
}

/// Converts wall-clock times to the cluster's time, which may be ahead. The offset is rounded down to whole
/// seconds, so that the times usually stay unchanged.
pub fn to_cluster_time(ctx: &Context<'_>, times_ms: &mut [&mut u64]) {
    let ahead_ms = ctx.now_ms.saturating_sub(ctx.agreed_ms) / 1_000 * 1_000;
    for time_ms in times_ms.iter_mut().filter(|time_ms| ***time_ms > 0) {
        **time_ms = time_ms.saturating_add(ahead_ms);
    }
}

/// Returns the revision of the record at `key`, and makes `txn` require it. Returns 0 if the record is absent
/// or has expired.
pub fn revision(ctx: &Context<'_>, txn: &mut Txn, key: Vec<u8>) -> Result<u64, Error> {
    let stamp = ctx.view.stamp(&key)?.filter(|stamp| !has_expired(stamp.expires_at_ms, ctx.now_ms));
    let revision = stamp.map_or(0, |stamp| stamp.revision);
    txn.require(key, revision);
    Ok(revision)
}

/// Returns the error for an import that cannot be parsed. The parser's own message is not used, because it
/// might repeat a secret.
pub fn malformed() -> Error {
    Error::invalid(
        "a field is unknown or of the wrong type: import with the cluster's own release of conclave",
    )
}
