//! Whether a URL that could mean something else belongs to a mount.

use conclave_kernel::MountTable;

use crate::pipeline::{Service, known_mounts, plan};

/// Returns whether `path` is below a mount, according to this node's state.
pub fn is_mounted(path: &str, service: &Service) -> bool {
    let Ok(cluster) = service.unsealed_cluster() else { return false };
    let has_path = |table: &MountTable| table.resolve(path.trim_start_matches("/v1/")).is_some();
    let found = plan::read_state(&cluster, |ctx| {
        let revision = ctx.view.stamp(&MountTable::record_key(ctx.barrier))?.map(|stamp| stamp.revision);
        match known_mounts(&cluster).filter(|table| Some(table.revision()) == revision) {
            Some(table) => Ok(has_path(&table)),
            None => Ok(has_path(&MountTable::load(ctx.view, ctx.barrier)?)),
        }
    });
    found.unwrap_or(false)
}
