//! `sys/trash` and `sys/protected`: one set of routes for mounts, secrets and objects.

use conclave_api::kv::{
    FolderRequest, ProtectedPaths, TrashBatch, TrashList, TrashRestoreRequest, TrashSelection,
};
use conclave_kernel::mount::record::TrashedMount;
use conclave_kernel::sorted_page::{Rows, SortedPage};
use conclave_kernel::{Context, Error, Mount, MountTable, Plan, Reply};
use conclave_kv::trash::{self as secrets, Selection};
use conclave_kv::{Location, search};
use conclave_schema::payload::Payload;
use conclave_system::mount::{protection, trash as mounts};
use conclave_system::undo::{self, Batch};
use conclave_teams::project::{Project, audience};

use crate::pipeline::plan::Permitted;
use crate::routes::objects::find_undo;

pub fn list(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<TrashList>, Error> {
    let caller = request.rights(ctx)?;
    let table = request.mounts;
    let mut page = SortedPage::parse(request.fields)?;
    let prefix = FolderRequest::parse(request.fields)?.path.unwrap_or_default();
    let prefix = prefix.trim_start_matches('/');

    mounts::list(caller.acl(), table, ctx.now_ms, prefix, &mut page);
    secrets::list(ctx, caller, table, prefix, &mut page)?;
    for path in table.iter().map(Mount::path).chain(["sys"]) {
        let (undo, _) = find_undo(ctx, request, path)?;
        undo.each_trashed(ctx, prefix, &mut |key, entry| page.add(key, || entry))?;
    }

    let Rows { rows, total, next } = page.into_rows();
    Ok(Reply::of(&TrashList { entries: rows, retention: table.trash_retention_s, total, next }))
}

pub fn purge(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, TrashSelection>,
) -> Result<Plan<TrashBatch>, Error> {
    let selection = payload.parse()?;
    let plan = plan_purge(ctx, request, &selection)?;
    Ok(plan.with_dry_run(selection.batch.dry_run.get()?))
}

fn plan_purge(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    selection: &TrashSelection,
) -> Result<Plan<TrashBatch>, Error> {
    let caller = request.rights(ctx)?;
    let table = request.mounts;
    let path = request.captured;
    let purged = meant_mounts(ctx, table, path, selection)?;

    if purged.is_empty() && means_objects(ctx, request, selection)? {
        let (undo, below) = find_undo(ctx, request, path)?;
        return undo.purge(ctx, below, selection).map(answer_objects);
    }
    if purged.is_empty() {
        return Selection::of(caller, Location::find(table, path)?, request.fields)?.plan_purge(ctx);
    }

    let txn = mounts::plan_purge(ctx, caller.acl(), table, &purged)?;
    let data = TrashBatch { mount: true, mounts: Some(purged.len() as u64), ..TrashBatch::default() };
    Ok(Plan { txn, reply: Reply::of(&data) })
}

pub fn list_protected(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
) -> Result<Reply<ProtectedPaths>, Error> {
    let caller = request.rights(ctx)?;
    let table = request.mounts;
    let may_name = |mount: Option<&Mount>, below: &str| {
        let Some(mount) = mount.filter(|mount| mount.is_kv()) else {
            return undo::may_name(caller, &[mount.map_or("", Mount::path), below].concat());
        };
        let folder = if mount.is_versioned() { "data/" } else { "" };
        search::may_name(ctx, caller, table, &format!("{}{folder}{below}", mount.path()))
    };
    Ok(protection::list(caller.acl(), table, may_name))
}

pub fn set_protected(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    is_protected: bool,
) -> Result<Plan, Error> {
    let (undo, below) = find_undo(ctx, request, request.captured)?;
    let object =
        if below.is_empty() { None } else { undo.realm.resolve(ctx, &undo.canonical(ctx, below))? };
    let path = undo.realm.full_path(object.as_deref().unwrap_or(below));
    let exists = |ctx: &Context<'_>| match undo.realm.mount {
        Some(mount) if mount.is_kv() && object.is_none() => {
            Location::find(request.mounts, request.captured)?.has_secrets(ctx)
        }
        _ => Ok(object.is_some()),
    };
    protection::plan_set(ctx, request.mounts, &path, is_protected, exists)
}

pub fn restore(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, TrashRestoreRequest>,
) -> Result<Plan<TrashBatch>, Error> {
    let mut plan = plan_restore(ctx, request, payload)?;
    plan.reply.harms.extend(audience::request_harms(ctx, request.captured, request.fields)?);
    request.pass_gate(ctx, plan)
}

fn plan_restore(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, TrashRestoreRequest>,
) -> Result<Plan<TrashBatch>, Error> {
    let caller = request.rights(ctx)?;
    let table = request.mounts;
    let path = request.captured;
    let restore = payload.parse()?;
    let selection = &restore.selection;
    let to = restore.to.as_deref().filter(|to| !to.is_empty());

    let found = meant_mounts(ctx, table, path, selection)?;
    if found.is_empty() && means_objects(ctx, request, selection)? {
        let (undo, below) = find_undo(ctx, request, path)?;
        let batch = undo.restore(ctx, below, &restore)?;
        refuse_live_project(ctx, path)?;
        if to.is_some() {
            return Err(Error::invalid(
                "-to is for secrets and mounts: an object comes back at its own path",
            ));
        }
        return Ok(answer_objects(batch));
    }
    if found.is_empty() {
        let target = to.map(|to| Location::find(table, to)).transpose()?;
        return Selection::of(caller, Location::find(table, path)?, request.fields)?.plan_restore(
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
    let to = mounts::check_target(caller.acl(), table, &newest.record, to)?;

    // The mount's replicas may have to catch up first, which can take several steps.
    let behind = conclave_kv::catch_up_replicas(ctx, table, &newest.record, None)?;
    let data = TrashBatch { mount: true, to: Some(to.clone()), in_use: Some(0), ..TrashBatch::default() };
    if behind.written > 0 && !selection.batch.dry_run.get()? {
        // If the time runs out, a `next` with any value makes the client ask again.
        let data = TrashBatch { mounts: Some(0), next: Some("00".to_owned()), ..data };
        return Ok(Plan { txn: behind.txn, reply: Reply { has_more_steps: true, ..Reply::of(&data) } });
    }
    Ok(Plan { txn: mounts::plan_restore(ctx, table, &newest.record, to)?, reply: Reply::of(&data) })
}

/// Refuses to restore at the path of a project that exists. The trash has the policies and roles of its removed previews and
/// environments there, which must not come back without them.
fn refuse_live_project(ctx: &Context<'_>, path: &str) -> Result<(), Error> {
    let Some(name) = path.trim_end_matches('/').strip_prefix("sys/projects/") else { return Ok(()) };
    let Some(found) = Project::find(ctx, name)? else { return Ok(()) };
    Err(Error::invalid(format!(
        "the project {name} is not deleted. To bring back its deleted secrets: conclave trash restore -recursive {}{}",
        found.value.mount, found.value.name
    )))
}

/// Returns the mounts in the trash that a request means. If the path is mounted again, `recursive` means that
/// mount's deleted secrets or objects instead.
fn meant_mounts<'t>(
    ctx: &Context<'_>,
    table: &'t MountTable,
    path: &str,
    selection: &TrashSelection,
) -> Result<Vec<&'t TrashedMount>, Error> {
    if selection.batch.recursive && table.resolve(path).is_some() {
        return Ok(Vec::new());
    }
    Ok(mounts::find(table, ctx.now_ms, path, selection.id.as_deref()))
}

/// Returns whether a request means objects and not secrets. A key-value mount has a few objects too. If a
/// deleted secret has the path of an object, the ID tells them apart.
fn means_objects(
    ctx: &Context<'_>,
    request: &Permitted<'_>,
    selection: &TrashSelection,
) -> Result<bool, Error> {
    let (undo, below) = find_undo(ctx, request, request.captured)?;
    Ok(!undo.realm.mount.is_some_and(Mount::is_kv) || undo.has_entry(ctx, below, selection.id.as_deref())?)
}

fn answer_objects(batch: Batch) -> Plan<TrashBatch> {
    let Batch { txn, paths, skipped, warnings, harms, next } = batch;
    let data = TrashBatch {
        objects: Some(paths.len()),
        paths: Some(paths),
        in_use: Some(skipped),
        next,
        ..TrashBatch::default()
    };
    Plan { txn, reply: Reply { warnings, harms, ..Reply::of(&data) } }
}
