//! The time at which this site was promoted. The old site may have used key version numbers and CRL numbers
//! that this site does not know of, so engines must skip them.

use conclave_proto::log::Txn;

use crate::crypto::Kind;
use crate::time::DAY_MS;
use crate::{Error, View, stored};

/// The record's key. Like all records of this kind, the record is not sealed, is in no backup, and outlasts
/// restores.
const KEY: &[u8] = &[Kind::RestoreMarker as u8, b'e'];
/// How long the record is kept, which is how long the old site's data may still come back.
const KEPT_MS: u64 = 90 * DAY_MS;

pub fn put(txn: &mut Txn, now_ms: u64) {
    txn.put_until(KEY, now_ms.to_be_bytes().to_vec(), now_ms + KEPT_MS);
}

/// Returns the cluster's time at the last promotion, or 0 if there was no recent one.
pub fn time_ms(view: &dyn View) -> Result<u64, Error> {
    let Some(record) = view.get(KEY)? else { return Ok(0) };
    record.sealed[..].try_into().map(u64::from_be_bytes).map_err(|_| stored::unknown())
}
