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
pub fn set_due(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    mount: &Mount,
    name: &str,
    due_ms: Option<u64>,
) -> Result<(), Error> {
    let due_key = DUE_RECORDS.key(ctx.barrier, mount.uuid(), &[name]);
    let Some(at_ms) = due_ms else {
        if ctx.view.stamp(&due_key)?.is_some() {
            txn.delete(due_key);
        }
        return Ok(());
    };
    stored::put(ctx, txn, &due_key, name, &Due { name: name.to_owned(), at_ms }, 0)?;

    // Make the leader search for the earliest time again. A concurrent search cannot see this key yet, and would store
    // a time after the key is due. This write makes that search conflict. Merely requiring the record's revision would
    // not.
    let next_key = NEXT_RECORDS.key(ctx.barrier, mount.uuid(), &[]);
    stored::put(ctx, txn, &next_key, NEXT, &Next { at_ms: 0 }, 0)
}
