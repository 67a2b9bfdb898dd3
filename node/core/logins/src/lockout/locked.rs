//! `sys/locked-users`: lists and unlocks locked-out users.

use conclave_access::token::Method;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Query, Reply, stored};
use serde_json::{Value, json};

use super::failures;

/// Lists the locked-out names by mount, or only those of the mount that `mount_accessor` names.
///
/// # Errors
/// [`Error::TooLarge`]: there are more than one response can list.
pub fn locked_users(ctx: &Context<'_>, table: &MountTable, query: &Query) -> Result<Plan, Error> {
    let of = query.first("mount_accessor");
    let mut total = 0;
    let mut mounts = Vec::new();
    let is_asked = |mount: &&Mount| of.is_none_or(|accessor| mount.accessor() == accessor);
    for mount in mounts_with_lockout(table).filter(is_asked) {
        let prefix = failures::prefix(ctx.barrier, mount.uuid());
        let mut locked = Vec::new();
        for name in stored::names_below(ctx.view, ctx.barrier, &prefix, ctx.now_ms)? {
            if failures::load(ctx, mount, &name)?.is_locked {
                locked.push(name);
            }
        }
        total += locked.len();
        if !locked.is_empty() {
            mounts.push(shown(mount.accessor(), locked.len(), json!(locked)));
        }
    }
    if let Some(accessor) = of.filter(|_| mounts.is_empty()) {
        mounts.push(shown(accessor, 0, Value::Null));
    }
    let all = json!({
        "namespace_id": "root",
        "namespace_path": "",
        "counts": total,
        "mount_accessors": mounts,
    });
    Ok(Reply::json(&json!({ "by_namespace": [all], "total": total })).into())
}

/// Unlocks a user: `path` is `ACCESSOR/unlock/NAME`. It is no error if the user is not locked out.
///
/// # Errors
/// [`Error::NotFound`]: the path has another form.
pub fn unlock_user(ctx: &mut Context<'_>, table: &MountTable, path: &str) -> Result<Plan, Error> {
    let (accessor, name) = path.split_once("/unlock/").ok_or(Error::NotFound)?;
    let mount = mounts_with_lockout(table).find(|mount| mount.accessor() == accessor);
    let Some(mount) = mount else { return Ok(Reply::no_content().into()) };
    let name = name.to_lowercase();
    let counted = failures::load(ctx, mount, &name)?;
    let mut txn = mount.guarded_txn(ctx);
    if counted.revision > 0 {
        failures::forget(ctx, mount, &name, &counted, &mut txn);
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

fn mounts_with_lockout(table: &MountTable) -> impl Iterator<Item = &Mount> {
    table.iter().filter(|mount| Method::of(mount).is_some_and(Method::has_lockout))
}

fn shown(accessor: &str, count: usize, names: Value) -> Value {
    json!({ "mount_accessor": accessor, "counts": count, "alias_identifiers": names })
}
