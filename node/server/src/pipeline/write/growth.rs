//! Refuses writes for which the cluster has no room ([`crate::cluster::space`]).
//!
//! | write | space is low | disks are full |
//! |---|---|---|
//! | deletes, revokes or renews something | taken | taken |
//! | is large | refused | refused |
//! | is an operator's, below `sys/` | taken | taken |
//! | is a heavy writer's | refused | refused |
//! | stores data in a secrets engine | taken | refused |
//! | any other, such as a login or a lease | taken | taken |

use conclave_kernel::Operation;
use conclave_kernel::crypto::Kind;
use conclave_proto::log::Txn;
use conclave_storage::{StateView, StorageError};

use crate::backup::slot::Slot;
use crate::cluster::Cluster;
use crate::cluster::writers::Writer;
use crate::disk::Shortage;
use crate::failure::Failure;
use crate::pipeline::call::Call;
use crate::pipeline::queueing::queue_caller;
use crate::pipeline::route::Route;
use crate::pipeline::{known_endpoint, known_mounts, quotas};

const LARGE_BYTES: usize = 64 * 1024;
/// How many bytes a deletion or revocation may add, for example for its record in the trash.
const BOOKKEEPING_BYTES: usize = 4 * 1024;
/// A writer is heavy if it has recently written more than the margin between the two shortages divided by
/// this.
const HEAVY_PART: u64 = 32;

/// Counts the first transaction of a request, and decides whether it may be proposed.
pub fn admit(cluster: &Cluster, route: &Route, call: &Call, txn: &Txn) -> Result<(), Failure> {
    let bytes = txn.size_bytes();
    cluster.writers.note(bytes as u64, || identify_writer(cluster, call));
    let Some(shortage) = cluster.shortage() else { return Ok(()) };

    // Writes that end something, and an operator's small writes, are always taken.
    let is_below = |prefixes: &[&str]| prefixes.iter().any(|prefix| call.path.starts_with(prefix));
    let is_operators = is_below(&["sys/"]) && !is_below(&["sys/wrapping/", "sys/import/"]);
    let endpoint = known_endpoint(cluster, call);
    // A withdrawal may do nothing but add records, as revoking a certificate does, so it is recognised by its
    // path.
    let pattern = endpoint.map_or(route.pattern, |endpoint| endpoint.pattern);
    let withdraws = ["revoke", "offboard", "leak"].iter().any(|word| pattern.contains(word));
    let slot = cluster.marker()?.slot;
    if call.operation == Operation::Delete
        || (is_operators && bytes <= LARGE_BYTES)
        || withdraws
        || cluster.reader.view(|view| ends_something(view, slot, txn)).map_err(Failure::internal)?
    {
        return Ok(());
    }

    let heavy_bytes =
        cluster.space.own().map_or(u64::MAX, |own| own.margin_bytes.unsigned_abs() / HEAVY_PART);
    let issues_credential = endpoint.is_some_and(|endpoint| endpoint.shares_no_record);
    let stores_data = route.is_engine() && call.changes() && !issues_credential;
    if bytes > LARGE_BYTES
        || (matches!(shortage, Shortage::Full(_)) && stores_data)
        || cluster.writers.bytes_of(&identify_writer(cluster, call)) > heavy_bytes
    {
        return Err(Failure::NoSpace(shortage));
    }
    Ok(())
}

/// Returns whether `txn` frees at least twice what it writes, or else is small and adds no record without
/// deleting one.
fn ends_something(view: &StateView<'_>, slot: Slot, txn: &Txn) -> Result<bool, StorageError> {
    let mut written = 0;
    let mut freed = 0;
    let mut adds = false;
    let mut deletes = false;
    for write in &txn.writes {
        let before = view.get(&write.key)?;
        let is_idempotency_key = slot.key_at(&write.key).is_some_and(|key| Kind::Dedup.matches(&key));
        adds |= before.is_none() && write.value.is_some() && !is_idempotency_key;
        deletes |= before.is_some() && write.value.is_none();
        freed += before.map_or(0, |record| record.sealed.len());
        written += write.value.as_ref().map_or(0, |value| value.len());
    }

    let frees_much = freed >= 2 * written;
    let is_small = written <= LARGE_BYTES.min(freed + BOOKKEEPING_BYTES);
    Ok(frees_much || (is_small && (deletes || !adds)))
}

fn identify_writer(cluster: &Cluster, call: &Call) -> Writer {
    let mount =
        known_mounts(cluster).and_then(|mounts| Some(mounts.resolve_shown(&call.path)?.path().to_owned()));
    let first_segment = || call.path.split_inclusive('/').next().unwrap_or_default().to_owned();
    Writer {
        caller: queue_caller(cluster, call),
        mount: mount.unwrap_or_else(first_segment),
        is_login: quotas::login_method(cluster, call).is_some(),
    }
}
