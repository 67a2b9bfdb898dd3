//! Finds stored settings that name a CA but do not use it. The table of record types says which settings to check.

use std::ops::ControlFlow;

use conclave_kernel::backend::RecordTypes;
use conclave_kernel::object::Source;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount};

use super::Finding;

/// Returns a finding for each connection of a mount that does not verify its server in spite of a CA.
pub fn findings(ctx: &Context<'_>, types: RecordTypes, mount: &Mount) -> Result<Vec<Finding>, Error> {
    let mut findings = Vec::new();
    for row in types.rows(Some(mount)) {
        let Some(find) = row.ignored_ca else { continue };
        scan(ctx.view, &row.prefix(ctx.barrier, Some(mount)), None, |key, record| {
            let opened = ctx.barrier.open(key, &record.sealed)?;
            let source = Source {
                mount_uuid: mount.uuid(),
                sealed_path: &opened.path,
                payload: &opened.payload,
                expires_at_ms: record.expires_at_ms,
            };

            if let Some((path, ignored)) = find(&source)? {
                let path = format!("{}{path}", mount.path());
                findings.push(ignored.finding(&path).about(path));
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(findings)
}
