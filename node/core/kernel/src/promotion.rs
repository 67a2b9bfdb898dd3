//! When this site was promoted. The old site may have used further numbers of key versions and CRLs.

use conclave_proto::log::Txn;

use crate::crypto::Kind;
use crate::time::DAY_MS;
use crate::{Error, View, stored};

/// As all records of this kind, it is not sealed, in no backup, and outlasts restores.
const KEY: &[u8] = &[Kind::RestoreMarker as u8, b'e'];
/// For so long the old site's data is expected back.
const KEPT_MS: u64 = 90 * DAY_MS;

pub fn put(txn: &mut Txn, now_ms: u64) {
    txn.put_until(KEY, now_ms.to_be_bytes().to_vec(), now_ms + KEPT_MS);
}

/// The cluster's time of the last promotion; 0: there was none lately.
pub fn time_ms(view: &dyn View) -> Result<u64, Error> {
    let Some(record) = view.get(KEY)? else { return Ok(0) };
    record.sealed[..].try_into().map(u64::from_be_bytes).map_err(|_| stored::unknown())
}
