//! The gauge of the day on which a role of a PKI mount begins to fail. A background task sets it, because it reads all roles.

use conclave_kernel::{Error, MountTable};
use metrics::gauge;

use crate::cluster::Cluster;
use crate::registry::ENGINES;
use crate::telemetry::metrics::ISSUER_DEADLINE;

/// The most paths that are reported, because each is a series and an alert. The earliest deadlines are kept.
const PATHS_MAX: usize = 100;

pub fn observe(cluster: &Cluster) -> Result<(), Error> {
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(()) };
    cluster.plan(&unsealed, |ctx| {
        let table = MountTable::load(ctx.view, ctx.barrier)?;
        let mut all = Vec::new();
        for mount in table.iter() {
            let Ok(engine) = ENGINES.of(mount) else { continue };
            let own = engine.issuer_deadlines(ctx, &table, mount)?;
            all.extend(own.into_iter().map(|(path, from_s)| (from_s, format!("{}{path}", mount.path()))));
        }

        all.sort_unstable();
        for (from_s, path) in all.into_iter().take(PATHS_MAX) {
            gauge!(ISSUER_DEADLINE, "path" => path).set(from_s as f64);
        }
        Ok(())
    })
}
