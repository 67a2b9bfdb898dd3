//! Leases that Vault or OpenBao has issued, as an engine takes them over.

use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use super::record;
use crate::context::Context;
use crate::error::Error;
use crate::stored::has_expired;

/// The latest time and the longest duration, in milliseconds: a thousand years, so that all sums can be shown as dates.
const TIME_MS_MAX: u64 = 1_000 * 366 * 24 * 3_600 * 1_000;

/// What the other server has stored of a secret.
pub struct ForeignLease<'a> {
    /// Where it was asked for, below the mount: `creds/ROLE`.
    pub path: &'a str,
    /// What its engine kept for renewals and the revocation.
    pub internal: &'a Map<String, Value>,
    /// What its client was given.
    pub data: &'a Map<String, Value>,
}

/// The engine's part of the lease here, as in [`super::secret::NewSecret`].
#[derive(Default)]
pub struct Adopted {
    pub group: String,
    pub data: Value,
    /// As the role says; 0: as the lease or else the mount does.
    pub ttl_s: u64,
    pub max_ttl_s: u64,
    /// The password or key by which a leak finds the lease; empty: none.
    pub handed_out: Zeroizing<String>,
}

/// The path of a lease, and the last segment of its ID.
pub fn split_id(id: &str) -> Result<(&str, &str), Error> {
    let is_usable =
        SecretPath::parse(id).is_ok() && !id.split('/').any(str::is_empty) && record::hash_in(id).is_none();
    let parts = id.rsplit_once('/').filter(|_| is_usable);
    parts.ok_or_else(|| Error::invalid("lease_id is not the ID of a lease of Vault or OpenBao"))
}

pub fn check_times(times_ms: &[u64]) -> Result<(), Error> {
    match times_ms.iter().all(|time_ms| *time_ms <= TIME_MS_MAX) {
        true => Ok(()),
        false => Err(Error::invalid("a time or duration is too large: give it in milliseconds")),
    }
}

/// Turns times by the wall clock into the cluster's, which may be ahead. By whole seconds, so that they usually stay as they are.
pub fn to_cluster_time(ctx: &Context<'_>, times_ms: &mut [&mut u64]) {
    let ahead_ms = ctx.now_ms.saturating_sub(ctx.agreed_ms) / 1_000 * 1_000;
    for time_ms in times_ms.iter_mut().filter(|time_ms| ***time_ms > 0) {
        **time_ms = time_ms.saturating_add(ahead_ms);
    }
}

/// The revision of a record, which `txn` comes to require; 0: the key is free.
pub fn revision(ctx: &Context<'_>, txn: &mut Txn, key: Vec<u8>) -> Result<u64, Error> {
    let stamp = ctx.view.stamp(&key)?.filter(|stamp| !has_expired(stamp.expires_at_ms, ctx.now_ms));
    let revision = stamp.map_or(0, |stamp| stamp.revision);
    txn.require(key, revision);
    Ok(revision)
}

/// The parser's own message might repeat a secret.
pub fn malformed() -> Error {
    Error::invalid(
        "a field is unknown or of the wrong type: import with the cluster's own release of conclave",
    )
}
