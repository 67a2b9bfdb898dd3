//! The events of a static role's password.

use conclave_kernel::{Context, Error};
use conclave_proto::log::Txn;

use super::{AREA, StaticRole};
use crate::announcement::announcement;

/// Adds the event that storing `role` causes: a creation, a rotation or a failed rotation. The stored role is
/// compared with `role`, so this serves both requests and scheduled rotations.
pub fn announce_rotation(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    name: &str,
    role: &StaticRole,
) -> Result<(), Error> {
    let failures = |role: &StaticRole| role.rotation.failure.as_ref().map_or(0, |failure| failure.times);
    let (operation, area, read_at) = match load_established(ctx, mount_uuid, name)? {
        None if role.current.is_some() => ("static-role-create", AREA, AREA),
        Some(before) if before.version() != role.version() => ("rotate", "rotate-role", "static-creds"),
        Some(before) if failures(&before) < failures(role) => ("rotate-fail", "rotate-role", AREA),
        _ => return Ok(()),
    };
    announcement(operation, area, read_at, name).put(ctx, txn, mount_uuid)
}

/// Loads a static role. Returns `None` if the role does not exist, or is still being created.
pub fn load_established(
    ctx: &Context<'_>,
    mount_uuid: &str,
    name: &str,
) -> Result<Option<StaticRole>, Error> {
    let role = super::load(ctx, mount_uuid, name)?.map(|found| found.value);
    Ok(role.filter(|role| role.current.is_some()))
}
