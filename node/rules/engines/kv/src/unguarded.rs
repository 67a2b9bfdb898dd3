//! Finds *unguarded* references: those from a secret whose changes need approval to a secret whose changes do not. Such
//! a reference is a way around the approval.
//!
//! New references of this kind are refused. Those from before approval was turned on keep working, because
//! services need them, and are reported.

use std::ops::ControlFlow;

use conclave_kernel::finding::Finding;
use conclave_kernel::{Context, Error, Mount, MountTable};

use crate::references::{self, Rights};
use crate::store::{Location, Secret};
use crate::v2::reference_target::present_path;

pub const REMEDY: &str = "Propose the value itself, or keep the target in an environment that demands approval \
    ('conclave project update -approve-changes')";
/// Maximum number of findings for one mount.
const FINDINGS_MAX: usize = 100;

/// Whether changes of `own` need approval, and changes of `target` do not.
pub fn is_unguarded(table: &MountTable, own: &str, target: &str) -> bool {
    let needs_approval =
        |typed: &str| table.resolve(typed).is_some_and(|(mount, path)| mount.needs_approval(path));
    needs_approval(own) && !needs_approval(&present_path(table, target))
}

/// Refuses a new version of the secret at `own` if its `targets` include an unguarded one that the secret
/// does not have yet.
pub(crate) fn refuse_new(
    ctx: &Context<'_>,
    rights: &Rights<'_>,
    own: &str,
    targets: &[String],
) -> Result<(), Error> {
    let mut new: Vec<_> = targets.iter().filter(|target| is_unguarded(rights.table, own, target)).collect();
    if new.is_empty() {
        return Ok(());
    }

    // The known targets are first taken from the metadata. A trial read finds no targets if the secret is deleted or
    // broken, and repairing such a secret must not count as adding targets.
    if let Some(meta) = references::find(ctx, rights.table, own)?.and_then(|found| found.meta) {
        new.retain(|target| {
            meta.targets(meta.current()).all(|known| present_path(rights.table, known) != **target)
        });
    }
    let read = references::targets(ctx, rights.table, own)?.used_targets();
    let Some(target) = new.into_iter().find(|target| read.iter().all(|known| known.path != **target)) else {
        return Ok(());
    };

    let target = if references::is_known(ctx, rights, target)? { target } else { "a secret" };
    Err(Error::invalid(format!(
        "{own} would follow {target}, whose changes need no approval, so one person could change it. {REMEDY}"
    )))
}

/// Calls `visit` with the secret and the target of each unguarded reference in a mount.
pub fn each(
    ctx: &Context<'_>,
    table: &MountTable,
    mount: &Mount,
    mut visit: impl FnMut(&str, &str),
) -> Result<(), Error> {
    for folder in &mount.record.approval_folders {
        Location { mount, path: crate::prefix_to_list(folder)? }.each(ctx, None, |secret: Secret<'_>| {
            let own = secret.shown();
            let readable = secret.meta.as_ref().zip(secret.readable_version(ctx.now_ms));
            let targets = readable.into_iter().flat_map(|(meta, number)| meta.targets(number));
            for target in targets.filter(|target| is_unguarded(table, &own, target)) {
                visit(&own, target);
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    Ok(())
}

/// Describes an unguarded reference for a warning or a finding.
pub fn problem(secret: &str, target: &str) -> String {
    format!("{secret} refers to {target}, whose changes need no approval, so one person can change it")
}

pub(crate) fn findings(ctx: &Context<'_>, table: &MountTable, mount: &Mount) -> Result<Vec<Finding>, Error> {
    let api_path = |typed: &str| match table.resolve(typed) {
        Some((mount, path)) if mount.is_versioned() => format!("{}metadata/{path}", mount.path()),
        _ => typed.to_owned(),
    };
    let mut findings = Vec::new();
    each(ctx, table, mount, |secret, target| {
        if findings.len() < FINDINGS_MAX {
            let finding = Finding::new("unguarded-reference", problem(secret, target), REMEDY);
            findings.push(finding.about(api_path(secret)).about(api_path(target)));
        }
    })?;
    Ok(findings)
}
