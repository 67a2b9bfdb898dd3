//! Keeps a mount from vouching for certificates between a restore and the carry-over of its revocations.
//!
//! The mount notes the revision of the restore marker that it has caught up with. While that differs, it answers no question
//! about revocations.

use std::ops::ControlFlow;

use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::crypto::{Kind, plain_key};
use crate::error::Error;
use crate::plan::Reply;
use crate::restore::PreRestoreState;
use crate::scan::scan;
use crate::stored;

const NOTE: &str = "restore";

/// The carry-over goes through the mounts twice, so that no mount waits for another one's certificates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pass {
    /// What the mount needs before it answers again.
    Revocations,
    Certificates,
}

#[derive(Clone, Serialize, Deserialize)]
struct Note {
    marker: u64,
    is_done: bool,
}

/// Names the last restore; 0: there was none.
pub fn marker(ctx: &Context<'_>) -> Result<u64, Error> {
    Ok(ctx.view.stamp(&plain_key(Kind::RestoreMarker))?.map_or(0, |stamp| stamp.revision))
}

fn key(ctx: &Context<'_>, mount_uuid: &str) -> Vec<u8> {
    ctx.barrier.key(Kind::EngineRecord, [mount_uuid, NOTE])
}

fn load(ctx: &Context<'_>, mount_uuid: &str) -> Result<Option<stored::Stored<Note>>, Error> {
    stored::load_cached(ctx.view, ctx.barrier, &key(ctx, mount_uuid), 0)
}

/// Whether revocations may still be missing.
pub fn is_pending(ctx: &Context<'_>, mount_uuid: &str) -> Result<bool, Error> {
    let marker = marker(ctx)?;
    Ok(marker != 0
        && load(ctx, mount_uuid)?.is_some_and(|note| note.value.marker != marker || !note.value.is_done))
}

/// A mount calls it with its first records, and with each batch of a carry-over.
pub fn note(ctx: &mut Context<'_>, txn: &mut Txn, mount_uuid: &str, is_done: bool) -> Result<(), Error> {
    let (key, note) = (key(ctx, mount_uuid), Note { marker: marker(ctx)?, is_done });
    stored::put(ctx, txn, &key, NOTE, &note, 0)
}

/// The answer while [`is_pending`].
pub fn try_later() -> Reply {
    let body = r#"{"errors":["the revocations since the restored backup are being carried over: try again in a moment"]}"#;
    Reply { status: 503, ..Reply::raw("application/json", body.into()) }.with_header("retry-after", "1")
}

/// Looks at `batch` records below `prefix`, copies those that the restored state lacks, and calls `copied` with the content of
/// each. Returns the key to go on from.
pub fn copy(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    earlier: PreRestoreState<'_>,
    (prefix, from): (&[u8], &[u8]),
    batch: usize,
    mut copied: impl FnMut(&mut Context<'_>, &mut Txn, &[u8]) -> Result<(), Error>,
) -> Result<Option<Vec<u8>>, Error> {
    let mut seen = 0;
    scan(earlier.view, prefix, Some(from), |key, record| {
        if seen == batch {
            return Ok(ControlFlow::Break(()));
        }
        seen += 1;
        if earlier.has(record.revision)
            && !stored::has_expired(record.expires_at_ms, ctx.now_ms)
            && ctx.view.stamp(key)?.is_none()
        {
            let opened = ctx.barrier.open(key, &record.sealed)?;
            txn.require(key.to_vec(), 0);
            txn.put_until(
                key.to_vec(),
                ctx.barrier.seal(key, &opened.path, &opened.payload, ctx.rng)?,
                record.expires_at_ms,
            );
            copied(ctx, txn, &opened.payload)?;
        }
        Ok(ControlFlow::Continue(()))
    })
}
