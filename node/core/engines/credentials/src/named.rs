//! Records of an engine that have a name, such as roles: where they lie, and how they are listed.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, Mount, Plan, Query, Reply, fields, paging, stored};
use conclave_schema::list::Keys;

/// Longest name, in bytes.
pub const NAME_BYTES_MAX: usize = 256;

/// Where the record with this name lies. `area`: the part of the mount's paths that it belongs to.
pub fn record_key(barrier: &Barrier, mount_uuid: &str, area: &str, name: &str) -> Vec<u8> {
    barrier.key(Kind::EngineRecord, [mount_uuid, area, name])
}

/// The same for a name that is a path, whose parts can be listed.
pub fn path_key(barrier: &Barrier, mount_uuid: &str, path: &str) -> Vec<u8> {
    barrier.key(Kind::EngineRecord, std::iter::once(mount_uuid).chain(path.split('/')))
}

/// The names in one area of a mount.
///
/// # Errors
/// [`Error::NotFound`]: there are none. As [`stored::names_below`].
pub fn list(ctx: &Context<'_>, mount: &Mount, area: &str, query: &Query) -> Result<Plan, Error> {
    let below = ctx.barrier.key(Kind::EngineRecord, [mount.uuid(), area]);
    let names = stored::names_below(ctx.view, ctx.barrier, &below, ctx.now_ms)?;
    Ok(Reply::of(&Keys { keys: paging::page(names, query)? }).into())
}

/// Deletes a record, whether it exists or not.
pub fn delete(ctx: &Context<'_>, mount: &Mount, area: &str, name: &str) -> Plan {
    let mut txn = mount.guarded_txn(ctx);
    txn.delete(record_key(ctx.barrier, mount.uuid(), area, name));
    Plan { txn, reply: Reply::no_content() }
}

/// # Errors
/// [`Error::Invalid`]: nothing can have this name.
pub fn check_name(name: &str) -> Result<(), Error> {
    if name.len() > NAME_BYTES_MAX || !fields::is_name(name) {
        return Err(Error::invalid(format!(
            "a name has 1 to {NAME_BYTES_MAX} letters, digits and signs of _-., and begins and ends with a letter or digit"
        )));
    }
    Ok(())
}
