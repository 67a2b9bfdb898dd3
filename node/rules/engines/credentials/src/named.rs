//! Lists and deletes an engine's named records, such as roles.

use conclave_kernel::backend::RecordType;
use conclave_kernel::{Context, Error, Mount, Plan, Query, Reply, fields, paging, stored};
use conclave_schema::list::Keys;

/// Longest name, in bytes.
pub const NAME_BYTES_MAX: usize = 256;

/// Responds with one page of the names of a mount's records of one type.
///
/// # Errors
/// [`Error::NotFound`]: there are no names. Also the errors of [`stored::names_below`].
pub fn list(
    ctx: &Context<'_>,
    mount: &Mount,
    record_type: &RecordType,
    query: &Query,
) -> Result<Reply<Keys>, Error> {
    Ok(Reply::of(&Keys { keys: paging::page(names(ctx, mount, record_type)?, query)? }))
}

/// Returns the sorted names of a mount's records of one type.
///
/// # Errors
/// The errors of [`stored::names_below`].
pub fn names(ctx: &Context<'_>, mount: &Mount, record_type: &RecordType) -> Result<Vec<String>, Error> {
    stored::names_below(ctx.view, ctx.barrier, &record_type.key(ctx.barrier, mount.uuid(), &[]), ctx.now_ms)
}

/// Deletes a record. Succeeds even if the record does not exist.
pub fn delete(ctx: &Context<'_>, mount: &Mount, record_type: &RecordType, name: &str) -> Plan {
    let mut txn = mount.guarded_txn(ctx);
    txn.delete(record_type.key(ctx.barrier, mount.uuid(), &[name]));
    Plan { txn, reply: Reply::no_content() }
}

/// Checks that a record may have this name.
///
/// # Errors
/// [`Error::Invalid`]: the name is empty, too long, or has forbidden characters.
pub fn check_name(name: &str) -> Result<(), Error> {
    if name.len() > NAME_BYTES_MAX || !fields::is_name(name) {
        return Err(Error::invalid(format!(
            "a name has 1 to {NAME_BYTES_MAX} letters, digits and the characters _-., and begins and ends \
             with a letter or digit"
        )));
    }
    Ok(())
}
