//! `sys/trash` and `sys/protected`: one set of routes for mounts and for secrets.

use conclave_core::mount::{protection, trash as mounts};
use conclave_kernel::mount::record::TrashedMount;
use conclave_kernel::sorted_page::SortedPage;
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply, fields};
use conclave_kv::trash::{self as secrets, Selection};
use conclave_kv::{Location, search};
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use crate::service::plan::Permitted;

pub fn list(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let (caller, table, body) = (request.rights(ctx)?, request.mounts, request.fields);
    let (mut page, prefix) = (SortedPage::of(body)?, fields::text(body, "path")?.unwrap_or_default());
    let prefix = prefix.trim_start_matches('/');
    mounts::list(caller.acl(), table, ctx.now_ms, prefix, &mut page);
    secrets::list(ctx, caller, table, prefix, &mut page)?;
    let mut data = page.into_json("entries");
    data["retention"] = table.trash_retention_s.into();
    Ok(Reply::json(&data).into())
}

pub fn purge(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let (caller, table, path, body) =
        (request.rights(ctx)?, request.mounts, request.captured, request.fields);
    let purged = meant_mounts(ctx, table, path, body)?;
    if purged.is_empty() {
        return Selection::of(caller, location(table, path)?, body)?.plan_purge(ctx);
    }
    let txn = mounts::plan_purge(ctx, caller.acl(), table, &purged)?;
    answer(txn, json!({ "mount": true, "mounts": purged.len(), "secrets": 0, "next": null }), body)
}

pub fn list_protected(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let (caller, table) = (request.rights(ctx)?, request.mounts);
    let may_name = |mount: &Mount, below: &str| {
        let folder = if mount.is_versioned() { "data/" } else { "" };
        search::may_name(ctx, caller, table, &format!("{}{folder}{below}", mount.path()))
    };
    Ok(protection::list(caller.acl(), table, may_name).into())
}

pub fn set_protected(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    is_protected: bool,
) -> Result<Plan, Error> {
    let exists = |ctx: &Context<'_>| Location::find(request.mounts, request.captured)?.has_secrets(ctx);
    protection::plan_set(ctx, request.mounts, request.captured, is_protected, exists)
}

pub fn restore(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Plan, Error> {
    let (caller, table, path, body) =
        (request.rights(ctx)?, request.mounts, request.captured, request.fields);
    let (acl, to) = (caller.acl(), fields::text(body, "to")?.filter(|to| !to.is_empty()));
    let found = meant_mounts(ctx, table, path, body)?;
    if found.is_empty() {
        let target = to.map(|to| Location::find(table, &to)).transpose()?;
        return Selection::of(caller, location(table, path)?, body)?.plan_restore(
            ctx,
            request.author(),
            target,
        );
    }
    let newest = found.iter().rfind(|trashed| !trashed.is_incomplete).ok_or_else(|| {
        Error::invalid(format!(
            "the restore of {path} from a backup has not ended: wait for it, or start it again"
        ))
    })?;
    let to = mounts::check_target(acl, table, &newest.record, to.as_deref())?;
    let data = json!({ "mount": true, "to": to, "secrets": 0, "in_use": 0, "next": null });
    answer(mounts::plan_restore(ctx, table, &newest.record, to)?, data, body)
}

/// The mounts of the trash that a request means. If the path is mounted again, `recursive` means that mount's deleted secrets.
fn meant_mounts<'t>(
    ctx: &Context<'_>,
    table: &'t MountTable,
    path: &str,
    body: &Map<String, Value>,
) -> Result<Vec<&'t TrashedMount>, Error> {
    if fields::boolean(body, "recursive")? == Some(true) && Location::find(table, path).is_ok() {
        return Ok(Vec::new());
    }
    Ok(mounts::find(table, ctx.now_ms, path, fields::text(body, "id")?.as_deref()))
}

fn location<'t>(table: &'t MountTable, path: &str) -> Result<Location<'t>, Error> {
    if table.resolve(path).is_some_and(|(mount, _)| mount.is_kv()) {
        return Location::find(table, path);
    }
    Err(Error::invalid(format!(
        "the trash has nothing at {path}: see 'conclave trash list'. The secrets of a disabled mount come back with that mount"
    )))
}

fn answer(txn: Txn, data: Value, body: &Map<String, Value>) -> Result<Plan, Error> {
    let is_dry_run = fields::boolean(body, "dry_run")? == Some(true);
    Ok(Plan { txn: if is_dry_run { Txn::default() } else { txn }, reply: Reply::json(&data) })
}
