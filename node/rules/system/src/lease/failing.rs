//! `sys/failing`: names the revocations, rotations and passwords that keep failing, in one request. A revocation is
//! named from its first failure on.

use conclave_api::system::{FailingResponse, FailingWork, WorkKind};
use conclave_kernel::backend::Engines;
use conclave_kernel::failing::{Work, newly_failed_revocations, oldest, overview};
use conclave_kernel::lease::secret;
use conclave_kernel::time::time_text;
use conclave_kernel::{Context, Error, MountTable, Query, Reply, fields, stored};
use conclave_schema::Request;

use crate::lease::revoke;

/// Maximum number of names of each kind, and the default if the request sets no limit.
const SHOWN_MAX: usize = 1_000;

#[derive(Request)]
pub struct FailingQuery {
    /// List at most this many of each kind. Default and maximum: 1000.
    #[api(with = fields::query_integer)]
    limit: Option<i64>,
}

/// Lists the oldest failures of each kind, and counts all. Only the records that are listed are opened.
///
/// # Errors
/// [`Error::Invalid`]: the limit is invalid. [`Error::Corrupt`], [`Error::View`].
pub fn read(
    ctx: &Context<'_>,
    engines: Engines,
    table: &MountTable,
    query: &Query,
) -> Result<Reply<FailingResponse>, Error> {
    let limit = FailingQuery::parse(&query.fields())?.limit.map(|limit| usize::try_from(limit).unwrap_or(0));
    if limit == Some(0) {
        return Err(Error::invalid("limit must be a positive integer"));
    }
    let limit = limit.unwrap_or(SHOWN_MAX).min(SHOWN_MAX);

    let mut failing = Vec::new();
    let mut add = |work: Work, path: String, since_ms: Option<u64>, error: Option<String>| {
        failing.push(FailingWork {
            work: shown_kind(work).into(),
            path,
            since: since_ms.map(time_text),
            error,
        });
    };

    // A node of release 0.6.0 deletes a lease without its entry among the new failures.
    let mut new = Vec::new();
    for (since_ms, id) in newly_failed_revocations(ctx, SHOWN_MAX)? {
        if revocation_error(ctx, &id)?.is_some() {
            new.push((since_ms, id));
        }
    }
    let new_count = new.len() as u64;
    for (since_ms, id) in oldest(ctx, Work::Revocation, limit)?.into_iter().chain(new).take(limit) {
        let error = revocation_error(ctx, &id)?;
        add(Work::Revocation, id, Some(since_ms), error);
    }
    let unreadable = revoke::unreadable(ctx.view, ctx.barrier)?;
    let revocations = overview(ctx.view, ctx.barrier, Work::Revocation, ctx.now_ms)?.count
        + new_count
        + unreadable.len() as u64;
    unreadable.into_iter().take(limit).for_each(|id| add(Work::Revocation, id, None, None));

    for (work, path, since_ms) in rotations(ctx, engines, table, limit)? {
        add(work, path, Some(since_ms), None);
    }

    let count = |work| overview(ctx.view, ctx.barrier, work, ctx.now_ms).map(|overview| overview.count);
    let rotations = count(Work::Rotation)?;
    let passwords = count(Work::Password)?;
    Ok(Reply::of(&FailingResponse { failing, revocations, rotations, passwords }))
}

fn revocation_error(ctx: &Context<'_>, id: &str) -> Result<Option<String>, Error> {
    let found = secret::find(ctx.view, ctx.barrier, id)?;
    Ok(found.and_then(|found| found.lease.failure).map(|failure| failure.message))
}

fn shown_kind(work: Work) -> WorkKind {
    match work {
        Work::Revocation => WorkKind::Revocation,
        Work::Rotation => WorkKind::Rotation,
        Work::Password => WorkKind::Password,
    }
}

/// Returns the oldest failing rotations and passwords, each with its path and the time since which it fails.
pub fn rotations(
    ctx: &Context<'_>,
    engines: Engines,
    table: &MountTable,
    limit: usize,
) -> Result<Vec<(Work, String, u64)>, Error> {
    let mut found = Vec::new();
    for work in [Work::Rotation, Work::Password] {
        for (since_ms, name) in oldest(ctx, work, limit)? {
            let (mount_uuid, name) = name.split_once('/').ok_or_else(stored::unknown)?;
            // Entries of a deleted mount are skipped: they expire soon.
            if let Some(mount) = table.iter().find(|mount| mount.uuid() == mount_uuid) {
                let path = engines
                    .of(mount)?
                    .schedule()
                    .ok_or_else(stored::unknown)?
                    .rotation_path(ctx, mount, name)?;
                found.push((work, path, since_ms));
            }
        }
    }
    Ok(found)
}
