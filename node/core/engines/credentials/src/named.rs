//! Records of an engine that have a name, such as roles: how they are listed and deleted.

use conclave_kernel::backend::RecordType;
use conclave_kernel::{Context, Error, Mount, Plan, Query, Reply, fields, paging, stored};
use conclave_schema::list::Keys;

/// Longest name, in bytes.
pub const NAME_BYTES_MAX: usize = 256;

/// The names in one area of a mount.
///
/// # Errors
/// [`Error::NotFound`]: there are none. As [`stored::names_below`].
pub fn list(ctx: &Context<'_>, mount: &Mount, row: &RecordType, query: &Query) -> Result<Plan, Error> {
    let below = row.key(ctx.barrier, mount.uuid(), &[]);
    let names = stored::names_below(ctx.view, ctx.barrier, &below, ctx.now_ms)?;
    Ok(Reply::of(&Keys { keys: paging::page(names, query)? }).into())
}

/// Deletes a record, whether it exists or not.
pub fn delete(ctx: &Context<'_>, mount: &Mount, row: &RecordType, name: &str) -> Plan {
    let mut txn = mount.guarded_txn(ctx);
    txn.delete(row.key(ctx.barrier, mount.uuid(), &[name]));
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
