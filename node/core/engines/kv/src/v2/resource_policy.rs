//! Notes in the mount table that a mount has a secret with a resource policy. Requests to other mounts then need not look for one.

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;

use super::meta::Meta;

/// Belongs into every transaction that writes a metadata record: without it, the policy would have no effect.
pub(crate) fn note(ctx: &mut Context<'_>, txn: &mut Txn, mount: &Mount, meta: &Meta) -> Result<(), Error> {
    if meta.resource_policy.is_empty() || mount.record.has_resource_policies {
        return Ok(());
    }
    let (mut table, key) = (MountTable::load(ctx.view, ctx.barrier)?, MountTable::record_key(ctx.barrier));
    // A transaction can write to the mounts of several regions, also in the trash. Then each of its notes must have all of them.
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let has_region = |path: &str| settings.region_of(path).is_some();
    let is_regional = has_region(mount.path()) || meta.links().next().is_some();
    let live = table.mounts.values_mut().filter(|other| other.is_versioned()).map(|other| &mut other.record);
    for record in live.chain(table.trashed.iter_mut().map(|trashed| &mut trashed.record)) {
        record.has_resource_policies |= record.uuid == mount.uuid()
            || (is_regional && has_region(&record.path))
            || meta.links().any(|link| link.mount_uuid == record.uuid);
    }
    txn.writes.retain(|write| write.key != key);
    txn.append(table.into_txn(ctx)?);
    Ok(())
}
