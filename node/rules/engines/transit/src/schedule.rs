//! Automatic rotation of keys: when each key is due, and the earliest of these times.

use conclave_kernel::{Context, Error, Mount, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::{DUE_RECORDS, NEXT_RECORDS};

pub const NEXT: &str = "next";

/// When a key is due, in the cluster's time.
#[derive(Serialize, Deserialize)]
pub struct Due {
    pub name: String,
    pub at_ms: u64,
}

/// A time before which no key of the mount is due. With it, most checks need not scan the keys.
#[derive(Serialize, Deserialize)]
pub struct Next {
    pub at_ms: u64,
}

/// Adds the writes to `txn` that store when the key `name` is due for rotation. `None` means that the key is
/// not rotated automatically.
pub fn note(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    name: &str,
    due_ms: Option<u64>,
) -> Result<(), Error> {
    let at = DUE_RECORDS.key(ctx.barrier, mount.uuid(), &[name]);
    let Some(at_ms) = due_ms else {
        if ctx.view.stamp(&at)?.is_some() {
            txn.delete(at);
        }
        return Ok(());
    };
    stored::put(ctx, txn, &at, name, &Due { name: name.to_owned(), at_ms }, 0)?;

    let at = NEXT_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    let next = stored::load::<Next>(ctx.view, ctx.barrier, &at, 0)?;
    // Require the record even if it is not rewritten: a concurrent search for the next due key cannot see
    // this key yet, and may move the time past it.
    txn.require(at.clone(), next.as_ref().map_or(0, |next| next.revision));
    if next.is_none_or(|next| at_ms < next.value.at_ms) {
        stored::put(ctx, txn, &at, NEXT, &Next { at_ms }, 0)?;
    }
    Ok(())
}
