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
    table.change(mount.uuid(), |mount| mount.record.has_resource_policies = true)?;
    // A transaction can write to the mounts of several regions. Then each of its notes must have all of them.
    let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
    let has_region = |mount: &Mount| mount.is_versioned() && settings.region_of(mount.path()).is_some();
    if has_region(mount) {
        let regional = table.mounts.values_mut().filter(|other| has_region(other));
        regional.for_each(|other| other.record.has_resource_policies = true);
    }
    txn.writes.retain(|write| write.key != key);
    txn.append(table.into_txn(ctx)?);
    Ok(())
}
