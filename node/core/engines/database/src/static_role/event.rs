//! The events of a static role's password.

use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;

use super::{AREA, StaticRole};
use crate::announcement::announcement;

/// Announces what becomes of a static role's password by storing `role`, for a request or on schedule.
pub fn announce_rotation(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    name: &str,
    role: &StaticRole,
) -> Result<(), Error> {
    let failures = |role: &StaticRole| role.rotation.failure.as_ref().map_or(0, |failure| failure.times);
    let (operation, area, read_at) = match established(ctx, mount_uuid, name)? {
        None if role.current.is_some() => ("static-role-create", AREA, AREA),
        Some(before) if before.version() != role.version() => ("rotate", "rotate-role", "static-creds"),
        Some(before) if failures(&before) < failures(role) => ("rotate-fail", "rotate-role", AREA),
        _ => return Ok(()),
    };
    announcement(operation, area, read_at, name).put(ctx, txn, mount_uuid)
}

/// The static role as it is now; `None`: there is none, or it is still being created.
pub fn established(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<Option<StaticRole>, Error> {
    let role = super::load(ctx, mount_uuid, name)?.map(|found| found.value);
    Ok(role.filter(|role| role.current.is_some()))
}
