//! The mounts that quotas name.

use conclave_kernel::lease::quota::LeaseQuotas;
use conclave_kernel::object::Source;
use conclave_kernel::reference::Reference;
use conclave_kernel::{Context, Error, MountTable};

use super::Quotas;

type Named = (String, Reference);

pub fn of_rate_limits(
    _: &Context<'_>,
    mounts: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<Named>, Error> {
    let quotas: Quotas = source.parse()?;
    Ok(quotas
        .rules
        .iter()
        .filter_map(|rule| missing_mount(mounts, "rate-limit", &rule.name, &rule.path))
        .collect())
}

pub fn of_lease_quotas(
    _: &Context<'_>,
    mounts: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<Named>, Error> {
    let quotas: LeaseQuotas = source.parse()?;
    Ok(quotas
        .rules
        .iter()
        .filter_map(|rule| missing_mount(mounts, "lease-count", &rule.name, &rule.path))
        .collect())
}

fn missing_mount(mounts: &MountTable, kind: &str, name: &str, path: &str) -> Option<Named> {
    let path = path.trim_end_matches('*');
    let is_served =
        mounts.iter_shown().any(|mount| path.starts_with(mount.path()) || mount.path().starts_with(path));
    (!is_served).then(|| (format!("sys/quotas/{kind}/{name}"), Reference::Mount(path.to_owned())))
}
