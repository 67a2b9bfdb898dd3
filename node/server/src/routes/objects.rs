//! What the handlers for objects' history, trash and protection share.

use conclave_access::policy::Caller;
use conclave_access::rights::PathProperties;
use conclave_kernel::{Context, Error, MountTable, Operation};
use conclave_system::undo::{Realm, Undo};

use super::TABLE;
use crate::pipeline::access;
use crate::pipeline::plan::Permitted;
use crate::registry::RECORD_TYPES;

/// Returns the `Undo` for the objects at a full API path, and the part of that path below their mount.
pub fn find_undo<'r, 'p>(
    ctx: &Context<'_>,
    request: &'r Permitted<'_>,
    path: &'p str,
) -> Result<(Undo<'r>, &'p str), Error> {
    let (realm, below) = Realm::of(RECORD_TYPES, request.mounts, path);
    Ok((Undo { realm, caller: request.rights(ctx)?, author: request.author(), place_of }, below))
}

/// Calls [`access::path_properties`] with the server's routes, for rules that take a plain function.
pub fn place_of(
    ctx: &Context<'_>,
    operation: Operation,
    path: &str,
    mounts: &MountTable,
    caller: &Caller,
) -> PathProperties {
    access::path_properties(&TABLE, ctx, operation, path, mounts, caller)
}
