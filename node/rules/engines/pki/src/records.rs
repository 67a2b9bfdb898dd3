//! Helpers for the records of a mount: their keys, lists and events, and the times that they store.

use std::ops::ControlFlow;

use conclave_kernel::backend::RecordType;
use conclave_kernel::event::Announcement;
use conclave_kernel::paging::Page;
use conclave_kernel::scan::scan;
use conclave_kernel::{Context, Error, Mount, MountTable, stored};
use conclave_proto::log::Txn;

use crate::x509::serial::Serial;

pub const ENGINE: &str = "pki";
pub const DAY_S: i64 = 86_400;
/// Maximum number of serial numbers in one response.
const LISTED_MAX: usize = 100_000;

/// Returns all PKI mounts, including those in the trash.
pub fn mounts(table: &MountTable) -> Vec<Mount> {
    let all =
        table.iter().map(|mount| &mount.record).chain(table.trashed.iter().map(|trashed| &trashed.record));
    all.filter(|record| record.engine_type == ENGINE).map(|record| table.mount_of(record.clone())).collect()
}

/// Returns the path of a mount, or an empty string if it is not mounted.
pub fn mount_path<'t>(table: &'t MountTable, mount_uuid: &str) -> &'t str {
    table.iter().find(|mount| mount.uuid() == mount_uuid).map_or("", Mount::path)
}

/// Adds an event that tells the watchers of `path` that its content has changed.
pub fn announce(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount_uuid: &str,
    event_type: &str,
    path: &str,
) -> Result<(), Error> {
    let event_type = event_type.to_owned();
    let path = path.to_owned();
    Announcement { event_type, data_path: path.clone(), path, ..Announcement::default() }
        .put(ctx, txn, mount_uuid)
}

/// Returns the record key for a serial number. Records are grouped by the serial number's first byte, so that
/// a sorted page reads only the groups in its range. Keys are hashes, so without the groups it would have to
/// read all records.
pub fn serial_key(ctx: &Context<'_>, mount_uuid: &str, row: &RecordType, serial: &Serial) -> Vec<u8> {
    let text = serial.text();
    row.key(ctx.barrier, mount_uuid, &[&text[..2], &text])
}

/// Returns a sorted page of the serial numbers that have a record of type `row`. Each record's path is its
/// serial number.
pub fn serials(
    ctx: &Context<'_>,
    mount_uuid: &str,
    row: &RecordType,
    page: &Page,
) -> Result<Vec<String>, Error> {
    let after = page.after.as_deref().unwrap_or_default().to_ascii_lowercase().replace('-', ":");
    let limit = page.limit.unwrap_or(usize::MAX);

    // Read whole groups in ascending order until the page is full. Within a group the order is arbitrary.
    let mut serials = Vec::new();
    for group in (0..=u8::MAX).map(|byte| hex::encode([byte])) {
        if serials.len() >= limit.min(LISTED_MAX + 1) {
            break;
        }
        if after.get(..2).is_some_and(|start| group.as_str() < start) {
            continue;
        }
        scan(ctx.view, &row.key(ctx.barrier, mount_uuid, &[&group]), None, |key, record| {
            if !stored::has_expired(record.expires_at_ms, ctx.now_ms) {
                let serial = ctx.barrier.open(key, &record.sealed)?.path;
                if serial > after {
                    serials.push(serial);
                }
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }

    serials.sort_unstable();
    serials.truncate(limit);
    match serials.len() {
        0 => Err(Error::NotFound),
        1..=LISTED_MAX => Ok(serials),
        _ => Err(Error::TooLarge(format!(
            "there are more than {LISTED_MAX} certificates: list them with limit and after"
        ))),
    }
}

/// Returns the time in Unix seconds by the wall clocks, which is what verifiers of certificates go by.
pub fn now_s(ctx: &Context<'_>) -> i64 {
    (ctx.agreed_ms / 1_000).cast_signed()
}

/// Returns [`Context::confirmed_ms`] in seconds.
pub fn confirmed_s(ctx: &Context<'_>) -> i64 {
    (ctx.confirmed_ms() / 1_000).cast_signed()
}

/// Returns the time `duration_s` after `at_s`, without overflowing.
pub fn after_s(at_s: i64, duration_s: u64) -> i64 {
    at_s.saturating_add_unsigned(duration_s)
}

/// Returns the cluster's time at which a record must expire so that it is kept for `buffer_s` after its
/// certificate expires.
pub fn expiry_ms(ctx: &Context<'_>, not_after_s: i64, buffer_s: u64) -> u64 {
    let left_s = u64::try_from(not_after_s.saturating_sub(confirmed_s(ctx))).unwrap_or(0);
    ctx.now_ms.saturating_add(left_s.saturating_add(buffer_s).saturating_add(1).saturating_mul(1_000))
}
