//! What the writes and reads of KV v2 do about guarded keys. [`crate::guarded`] has the design.

mod change;
mod copies;
mod description;
mod former;
mod list;
mod stand_ins;

use conclave_kernel::{Context, Error, Mount};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;

pub(crate) use self::change::{GuardChange, check_value};
pub(crate) use self::copies::{adopt, end_all, leave_out, purge, without_placeholders};
pub(crate) use self::description::describe;
pub(crate) use self::former::{HarmToOthers, added_key_harms, former_guard_harms};
pub(crate) use self::list::{Guard, Guards};
pub(crate) use self::stand_ins::{check_stand_ins, stand_ins};
use super::whole;
use crate::guarded_value::{self as record, GuardedValue};

/// The folder of KV v2's API at which guarded keys are used.
pub(crate) const FOLDER: &str = "use";

/// Returns a secret's own guarded key with this name, if its current version has one. No right is checked.
pub fn find(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &SecretPath,
    key: &str,
) -> Result<Option<GuardedValue>, Error> {
    let Some(meta) = whole::meta(ctx, mount, path)? else { return Ok(None) };
    let Some(guard) = meta.live_guards(ctx.now_ms).find(|guard| guard.key == key) else { return Ok(None) };
    Ok(record::load_owned(ctx, (mount, path), &guard.placeholder)?.map(|found| found.value))
}

/// Gives a guarded key a value that no person knows, for a rotation. This writes no version, and checks no right. Returns
/// whether the key is guarded.
pub(crate) fn replace_value(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    path: &SecretPath,
    key: &str,
    value: &str,
) -> Result<bool, Error> {
    let Some(mut guarded) = find(ctx, mount, path, key)? else { return Ok(false) };
    check_value(key, value)?;
    super::leaked::refuse_value(ctx, mount, path, key, value)?;
    guarded.set(value, ctx.now_ms, "");
    record::put(ctx, txn, mount, &guarded, 0)?;
    Ok(true)
}
