//! The mounts in the trash, and the settings of the trash. A trashed mount has only left the table's list of paths:
//! its records stay where they are.
//!
//! So disabling a mount takes the same time for any size. Its leases and tokens end. Work that falls due
//! meanwhile, such as a rotation, is *parked*: it is taken out of the index until the mount is back.

use conclave_access::policy::{Acl, Right};
use conclave_access::token::mount_root;
use conclave_api::kv::{TrashConfig, TrashConfigRequest, TrashEntry};
use conclave_kernel::context::new_uuid;
use conclave_kernel::mount::auth::{AUTH_PREFIX, TOKEN_PATH, is_below};
use conclave_kernel::mount::record::{MountRecord, TrashedMount};
use conclave_kernel::mount::{DROPPED_MAX, with_slash};
use conclave_kernel::sorted_page::SortedPage;
use conclave_kernel::time::{DAY_MS, time_text};
use conclave_kernel::trash::{Deletion, undo_hint};
use conclave_kernel::{Context, Error, Harm, HarmKind, Mount, MountTable, Operation, Plan, Reply, due};
use conclave_proto::log::Txn;
use conclave_schema::lenient;
use conclave_schema::payload::Payload;

use super::change::{is_reserved, mount_path, plan_insert};

/// Maximum number of mounts in the trash. They are stored in the mount table.
const TRASHED_MAX: usize = 256;
const RETENTION_S_MAX: u64 = 366 * 86_400;
/// How long a mount's records are kept after its restore from a backup was interrupted.
const INCOMPLETE_MS: u64 = DAY_MS;

/// Disposes of a mount that was taken out of the table: puts it into the trash, or else queues its records for
/// deletion. Returns the reply for the client.
pub(super) fn dispose(
    ctx: &Context<'_>,
    table: &mut MountTable,
    mount: &Mount,
    deletion: &Deletion,
) -> Result<Reply, Error> {
    let now_ms = ctx.now_ms;
    let Some(purge_ms) = deletion.purge_ms(ctx, table.trash_retention_s) else {
        drop_records(table, mount.uuid().to_owned())?;
        return Ok(Reply::no_content());
    };

    let mut reply = Reply { warnings: vec![undo_hint(mount.path(), purge_ms)], ..Reply::no_content() };
    if table.trashed.len() >= TRASHED_MAX {
        let oldest = table.trashed.remove(0);
        drop_records(table, oldest.record.uuid)?;
        let text = format!(
            "The trash holds at most {TRASHED_MAX} mounts, so this purges the oldest. To choose another, see \
             'conclave trash list'"
        );
        reply.warn_of(Harm::new(HarmKind::LostKeys, text));
    }

    let record = mount.record.clone();
    let deleted_by = deletion.by.clone();
    table.trashed.push(TrashedMount {
        record,
        deleted_ms: now_ms,
        purge_ms,
        deleted_by,
        is_incomplete: false,
    });
    Ok(reply)
}

fn drop_records(table: &mut MountTable, uuid: String) -> Result<(), Error> {
    if table.dropped.len() >= DROPPED_MAX {
        return Err(Error::invalid(format!(
            "the data of {DROPPED_MAX} disabled mounts is still being deleted: try again later"
        )));
    }
    table.dropped.push(uuid);
    Ok(())
}

/// Purges a mount whose retention is over.
pub(super) fn plan_expiry(ctx: &mut Context<'_>, table: &MountTable) -> Result<Option<Txn>, Error> {
    if table.dropped.len() >= DROPPED_MAX {
        return Ok(None);
    }
    let Some(due) = table.trashed.iter().find(|trashed| trashed.purge_ms <= ctx.now_ms) else {
        return Ok(None);
    };
    plan_drop(ctx, table, &[due]).map(Some)
}

/// Purges mounts, without a check of rights.
pub fn plan_drop(ctx: &mut Context<'_>, table: &MountTable, purged: &[&TrashedMount]) -> Result<Txn, Error> {
    let mut table = table.clone();
    let mut txn = Txn::default();
    for TrashedMount { record, is_incomplete, .. } in purged {
        if !is_incomplete {
            super::purged::forget(ctx, &mut txn, &record.uuid)?;
        }
        table.trashed.retain(|other| other.record.uuid != record.uuid);
        drop_records(&mut table, record.uuid.clone())?;
    }
    txn.append(table.into_txn(ctx)?);
    Ok(txn)
}

pub fn read_config(table: &MountTable) -> Reply<TrashConfig> {
    Reply::of(&TrashConfig { retention: table.trash_retention_s })
}

/// Sets the retention of the trash. Entries that are in the trash already keep their purge time.
pub fn plan_config(
    ctx: &mut Context<'_>,
    table: &MountTable,
    payload: Payload<'_, TrashConfigRequest>,
) -> Result<Plan, Error> {
    let TrashConfigRequest { retention } = payload.parse()?;
    let retention_s = retention.map(|seconds| lenient::not_negative("retention", seconds)).transpose()?;
    let retention_s = retention_s.filter(|seconds| *seconds <= RETENTION_S_MAX);
    let trash_retention_s =
        retention_s.ok_or_else(|| Error::invalid("retention must be a duration from 0 to 366d"))?;

    if trash_retention_s == table.trash_retention_s {
        return Ok(Reply::no_content().into());
    }
    Ok(Plan {
        txn: MountTable { trash_retention_s, ..table.clone() }.into_txn(ctx)?,
        reply: Reply::no_content(),
    })
}

/// Whether the caller may see a mount, by the same rule as in the lists of mounts.
pub(super) fn may_see(acl: &Acl, mount: &Mount) -> bool {
    let list = if mount.is_auth() { "sys/auth" } else { "sys/mounts" };
    acl.reaches_below(mount.path()) || acl.holds(&Right::new(Operation::Read, list))
}

/// Adds to `page` the trashed mounts that the caller may see and whose paths begin with `prefix`.
pub fn list(acl: &Acl, table: &MountTable, now_ms: u64, prefix: &str, page: &mut SortedPage<TrashEntry>) {
    for trashed in table.trashed.iter().filter(|trashed| trashed.purge_ms > now_ms) {
        let record = &trashed.record;
        if record.path.starts_with(prefix) && may_see(acl, &table.mount_of(record.clone())) {
            page.add(format!("{} {:020} {}", record.path, trashed.deleted_ms, record.uuid), || TrashEntry {
                path: record.path.clone(),
                kind: if trashed.is_incomplete { "incomplete mount" } else { "mount" }.to_owned(),
                engine: Some(record.engine_type.clone()),
                id: record.uuid.clone(),
                deleted_by: trashed.deleted_by.clone(),
                deleted_time: time_text(trashed.deleted_ms),
                purge_time: Some(time_text(trashed.purge_ms)),
                ..TrashEntry::default()
            });
        }
    }
}

/// Returns the trashed mounts that were at a path, the newest last. With an `id`, returns only that mount.
pub fn find<'t>(table: &'t MountTable, now_ms: u64, path: &str, id: Option<&str>) -> Vec<&'t TrashedMount> {
    let path = with_slash(path);
    let is_meant = |trashed: &&TrashedMount| {
        trashed.record.path == path
            && trashed.purge_ms > now_ms
            && id.is_none_or(|id| trashed.record.uuid == id)
    };
    table.trashed.iter().filter(is_meant).collect()
}

/// The right to enable or disable a mount.
fn mount_right(operation: Operation, path: &str) -> Right {
    let path = path.trim_end_matches('/');
    match path.strip_prefix(AUTH_PREFIX) {
        Some(own) => Right::new(operation, format!("sys/auth/{own}")).with_sudo(true),
        None => Right::new(operation, format!("sys/mounts/{path}")),
    }
}

pub fn plan_purge(
    ctx: &mut Context<'_>,
    acl: &Acl,
    table: &MountTable,
    purged: &[&TrashedMount],
) -> Result<Txn, Error> {
    purged
        .iter()
        .try_for_each(|trashed| acl.require(&mount_right(Operation::Delete, &trashed.record.path)))?;
    plan_drop(ctx, table, purged)
}

/// Checks that the caller may bring a mount back at `to`, or else at its old path, and that this path is
/// free. Returns the path with its final slash.
pub fn check_target(
    acl: &Acl,
    table: &MountTable,
    record: &MountRecord,
    to: Option<&str>,
) -> Result<String, Error> {
    let path = to.map_or_else(|| Ok(record.path.clone()), |to| mount_path(to.trim_start_matches('/')))?;
    acl.require(&mount_right(Operation::Write, &path))?;
    if path != record.path {
        // Other policies apply at another path, so this needs the same right as moving a mount.
        acl.require(&Right::new(Operation::Write, "sys/remount").with_sudo(true))?;
    }

    let is_allowed = if is_below(&record.path) {
        is_below(&path) && path != AUTH_PREFIX && !path.starts_with(TOKEN_PATH)
    } else {
        !is_reserved(&path)
    };
    if !is_allowed {
        return Err(Error::invalid(format!("cannot mount {} at {path}", record.path)));
    }
    match table.conflict(&path) {
        Some(conflict) => Err(Error::invalid(format!(
            "path is already in use at {}: restore it to another path, with -to",
            conflict.path()
        ))),
        None => Ok(path),
    }
}

/// Brings a mount of the trash back at a path that [`check_target`] has accepted.
pub fn plan_restore(
    ctx: &mut Context<'_>,
    table: &MountTable,
    record: &MountRecord,
    path: String,
) -> Result<Txn, Error> {
    if let Some(other) = table.iter().find(|other| other.accessor() == record.accessor) {
        return Err(Error::invalid(format!("{} has the same accessor: disable it first", other.path())));
    }

    let mut mount = table.mount_of(MountRecord { path, ..record.clone() });
    let mut txn = Txn::default();
    if mount.is_auth() {
        // Use a new mount root. With the old one, revoked tokens that are not deleted yet would be valid again.
        mount.record.token_root_id = new_uuid(ctx);
        mount_root::put(ctx, &mut txn, mount.token_root_id())?;
    }
    due::unpark(ctx, &mut txn, mount.uuid())?;

    let mut table = table.clone();
    table.trashed.retain(|trashed| trashed.record.uuid != mount.uuid());
    table.mounts.insert(mount.path().to_owned(), mount);
    txn.append(table.into_txn(ctx)?);
    Ok(txn)
}

/// Puts a mount of a backup into the trash while its records are written. If the restore never finishes, the
/// records are purged with the mount.
pub fn plan_incomplete(
    ctx: &mut Context<'_>,
    table: &MountTable,
    record: &MountRecord,
    by: &str,
) -> Result<Txn, Error> {
    let mut table = table.clone();
    table.trashed.push(TrashedMount {
        record: record.clone(),
        deleted_ms: ctx.now_ms,
        purge_ms: ctx.now_ms + INCOMPLETE_MS,
        deleted_by: by.to_owned(),
        is_incomplete: true,
    });
    table.into_txn(ctx)
}

/// Returns the record of an empty mount at `path` with the settings of another.
pub fn empty_like(record: &MountRecord, path: String, now_ms: u64) -> MountRecord {
    MountRecord {
        path,
        uuid: String::new(),
        accessor: String::new(),
        protected: Vec::new(),
        approval_folders: Vec::new(),
        moved_folders: Default::default(),
        created_ms: now_ms,
        upgrading: false,
        upgraded_ms: 0,
        ..record.clone()
    }
}

/// Mounts what [`empty_like`] has made.
pub fn plan_enable(ctx: &mut Context<'_>, table: &MountTable, record: &MountRecord) -> Result<Txn, Error> {
    Ok(plan_insert(ctx, table, record.clone(), &record.engine_type)?.0)
}
