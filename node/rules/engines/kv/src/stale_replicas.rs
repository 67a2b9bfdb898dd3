//! Finds replicas that differ from their primaries. They catch up before their mount comes back from the
//! trash, and `doctor` reports any others.

use std::ops::ControlFlow;

use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::finding::Finding;
use conclave_kernel::mount::record::MountRecord;
use conclave_kernel::{Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;

use crate::store::{Location, Secret};
use crate::transfer::Batch;
use crate::v2::{Meta, Slot, replicas};

/// Maximum number of findings for one mount.
const FINDINGS_MAX: usize = 100;

/// Calls `visit` with each stale replica and its primary, or with `None` if the replica has lost its primary.
/// `from` and the result are as for [`Location::each`].
fn each_stale<'m>(
    ctx: &Context<'_>,
    table: &MountTable,
    mount: &'m Mount,
    from: Option<&[u8]>,
    visit: &mut dyn FnMut(Secret<'m>, Option<(Mount, Meta)>) -> ControlFlow<()>,
) -> Result<Option<Vec<u8>>, Error> {
    // If regions were never configured, nothing can have been replicated.
    if !mount.is_versioned() || ctx.view.stamp(&CloudApis::record_key())?.is_none() {
        return Ok(None);
    }

    Location { mount, path: None }.each(ctx, from, |secret| {
        let Some(meta) = secret.meta.as_ref().filter(|meta| meta.primary.is_some()) else {
            return Ok(ControlFlow::Continue(()));
        };
        let primary = replicas::primary(ctx, table, (mount, &secret.path), meta)?;
        let is_current = primary
            .as_ref()
            .is_some_and(|(_, primary)| *meta == replicas::as_replica(primary, meta.primary.clone()));
        Ok(if is_current { ControlFlow::Continue(()) } else { visit(secret, primary) })
    })
}

/// Updates the next stale replica in a trashed mount. A batch has only one replica, because a single replica may fill a
/// transaction.
pub fn catch_up_replicas(
    ctx: &mut Context<'_>,
    table: &MountTable,
    record: &MountRecord,
    from: Option<&[u8]>,
) -> Result<Batch, Error> {
    let mount = table.mount_of(record.clone());
    let mut found = None;
    let next = each_stale(ctx, table, &mount, from, &mut |secret, primary| {
        found = primary.map(|primary| (secret.path, primary));
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    let Some((path, (primary_mount, meta))) = found else {
        return Ok(Batch { txn: Txn::default(), written: 0, next: None });
    };

    let primary = Slot::load(ctx, &primary_mount, &path)?;
    let replica = Slot::load(ctx, &mount, &path)?;
    let mut txn = mount.guarded_txn(ctx);
    txn.append(primary.guard());

    let before = replica.meta.as_ref();
    let meta = replicas::as_replica(&meta, before.and_then(|before| before.primary.clone()));
    replicas::copy(ctx, &mut txn, &primary, (&replica, before), &meta)?;
    Ok(Batch { txn, written: 1, next })
}

pub(crate) fn findings(ctx: &Context<'_>, table: &MountTable, mount: &Mount) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    each_stale(ctx, table, mount, None, &mut |secret, primary| {
        let (problem, remedy) = match primary {
            Some(_) => ("differs from its primary", "Call ReplicateSecretToRegions for its region again"),
            None => (
                "has lost its primary, and gets no new values",
                "Promote it with StopReplicationToReplica. Then it can be changed or deleted",
            ),
        };
        let finding =
            Finding::new("stale-replica", format!("The replica {} {problem}", secret.shown()), remedy);
        findings.push(finding.about(format!("{}metadata/{}", mount.path(), secret.path.as_str())));
        if findings.len() < FINDINGS_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(findings)
}
