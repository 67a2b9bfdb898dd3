//! The index of due work, by time. Unlike records that expire, its entries stay until the leader has processed them.
//!
//! Each entry names an [`Item`]. The item's own record also stores the due time, so that its entry can be
//! found and moved.

use std::ops::ControlFlow;

use conclave_proto::log::Txn;

use crate::context::Context;
use crate::crypto::{Barrier, Kind, plain_key};
use crate::effect::Effect;
use crate::error::Error;
use crate::external_change::ExternalChange;
use crate::scan::{right_after, scan};
use crate::stored;
use crate::view::{Record, View};

const LEASE: &str = "lease";
const OWNER: &str = "owner";
const TOKEN: &str = "token";
const RECORD: &str = "record";
/// Bytes of a time in a key.
const TIME_BYTES: usize = 8;

/// Something that falls due.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Item {
    /// The lease with this ID expires, or the creation of its secret was not completed in time.
    Lease(String),
    /// All leases of this owner end. The owner is a token or a mount.
    Owner(String),
    /// The token with this hash may have expired before its descendants or its leases.
    Token(String),
    /// An engine's record is due, for example for a scheduled password rotation.
    Record { engine: String, mount_uuid: String, name: String },
}

impl Item {
    fn name(&self) -> String {
        match self {
            Self::Lease(id) => format!("{LEASE}:{id}"),
            Self::Owner(owner) => format!("{OWNER}:{owner}"),
            Self::Token(hash) => format!("{TOKEN}:{hash}"),
            Self::Record { engine, mount_uuid, name } => format!("{RECORD}:{engine}:{mount_uuid}:{name}"),
        }
    }

    /// Parses an item from the path that its entry is sealed with.
    pub fn parse(name: &str) -> Result<Self, Error> {
        match name.split_once(':') {
            Some((LEASE, id)) => Ok(Self::Lease(id.to_owned())),
            Some((OWNER, owner)) => Ok(Self::Owner(owner.to_owned())),
            Some((TOKEN, hash)) => Ok(Self::Token(hash.to_owned())),
            Some((RECORD, rest)) => {
                let mut parts = rest.splitn(3, ':').map(str::to_owned);
                let mut part = || parts.next().ok_or_else(stored::unknown);
                Ok(Self::Record { engine: part()?, mount_uuid: part()?, name: part()? })
            }
            _ => Err(stored::unknown()),
        }
    }
}

/// An entry of the index.
#[derive(Debug, Clone)]
pub struct Entry {
    pub key: Vec<u8>,
    /// When the item is due, in Unix milliseconds of the cluster's time.
    pub due_ms: u64,
    pub item: Item,
    /// The revision of the entry's record.
    pub revision: u64,
}

/// The next step in processing a due item.
pub enum Step {
    /// There is nothing to do: another change has settled the item, or a hold delays it.
    Settled,
    Commit(Txn),
    /// Commit the intent unless it is empty, run the effect, and decide again with its result.
    ///
    /// The intent of an [`Effect::Request`] must make the item due again, later than [`ANSWER_MS_MAX`]: the leader goes on with
    /// other items while it waits for the response.
    Blocked(Txn, Effect),
}

impl Step {
    /// Asks for a change in another system, once `intent` is committed.
    pub fn change(intent: Txn, change: Box<ExternalChange>) -> Self {
        Self::Blocked(intent, Effect::Change(change))
    }
}

/// Maximum duration of an external request for a due item, in milliseconds.
pub const ANSWER_MS_MAX: u64 = 12_000;

/// Returns the key of the entry for an item that is due at `due_ms`. The time comes first, so that entries
/// sort by it.
pub fn key(barrier: &Barrier, due_ms: u64, item: &Item) -> Vec<u8> {
    let mut key = plain_key(Kind::Due);
    key.extend_from_slice(&due_ms.to_be_bytes());
    // The hash of the item's name follows, without the kind's byte.
    key.extend_from_slice(&barrier.key(Kind::Due, [item.name().as_str()])[1..]);
    key
}

/// Writes an entry.
pub fn put(ctx: &mut Context<'_>, txn: &mut Txn, due_ms: u64, item: &Item) -> Result<(), Error> {
    let key = key(ctx.barrier, due_ms, item);
    stored::put(ctx, txn, &key, &item.name(), &(), 0)
}

/// Returns up to `count` entries that are due by now, starting after the key `after` or from the beginning.
pub fn entries(ctx: &Context<'_>, after: Option<&[u8]>, count: usize) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    scan(ctx.view, &plain_key(Kind::Due), after.map(right_after).as_deref(), |key, record| {
        let Some(due_ms) = time_in(key) else { return Ok(ControlFlow::Break(())) };
        if due_ms > ctx.now_ms || entries.len() >= count {
            return Ok(ControlFlow::Break(()));
        }

        let item = item(ctx.barrier, key, record)?;
        entries.push(Entry { key: key.to_vec(), due_ms, item, revision: record.revision });
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(entries)
}

/// Returns the first entry that [`entries`] would return.
pub fn next(ctx: &Context<'_>, after: Option<&[u8]>) -> Result<Option<Entry>, Error> {
    Ok(entries(ctx, after, 1)?.pop())
}

/// Returns the due time in the key of an entry, or `None` if the key is not one of the index.
fn time_in(key: &[u8]) -> Option<u64> {
    let rest = key.strip_prefix(plain_key(Kind::Due).as_slice())?;
    rest.first_chunk::<TIME_BYTES>().map(|time| u64::from_be_bytes(*time))
}

/// Returns how long the first entry has been due, in milliseconds, or 0 if nothing is due.
pub fn late_ms(view: &dyn View, now_ms: u64) -> Result<u64, Error> {
    let index = plain_key(Kind::Due);
    let first = view.cursor_below(&index).seek(&index)?;
    let due_ms = first.and_then(|(key, _)| time_in(&key));
    Ok(due_ms.map_or(0, |due_ms| now_ms.saturating_sub(due_ms)))
}

/// Returns the item that an entry of the index names.
pub fn item(barrier: &Barrier, key: &[u8], record: &Record) -> Result<Item, Error> {
    Item::parse(&barrier.open(key, &record.sealed)?.path)
}

/// Moves an entry out of the index while its mount is in the trash, until [`unpark`].
pub fn park(ctx: &mut Context<'_>, txn: &mut Txn, entry: &Entry, mount_uuid: &str) -> Result<(), Error> {
    txn.delete(entry.key.clone());
    let name = entry.item.name();
    let key = ctx.barrier.key(Kind::ParkedDue, [mount_uuid, &hex::encode(&entry.key)]);
    stored::put(ctx, txn, &key, &name, &Some(entry.due_ms), 0)?;

    // A transaction cannot require a range of keys. So this one record is rewritten for every parked entry,
    // and `unpark` requires its revision.
    stored::put(ctx, txn, &ctx.barrier.key(Kind::ParkedDue, [mount_uuid]), "", &None::<u64>, 0)
}

/// Puts a mount's parked entries back into the index. They keep their due times, because their items' records
/// find them by those times.
pub fn unpark(ctx: &mut Context<'_>, txn: &mut Txn, mount_uuid: &str) -> Result<(), Error> {
    let view = ctx.view;
    let barrier = ctx.barrier;
    let prefix = barrier.key(Kind::ParkedDue, [mount_uuid]);
    txn.require(prefix.clone(), view.stamp(&prefix)?.map_or(0, |stamp| stamp.revision));

    scan(view, &prefix, None, |key, _| {
        txn.delete(key.to_vec());
        if let Some((name, parked)) = stored::load_named::<Option<u64>>(view, barrier, key, 0)?
            && let Some(due_ms) = parked.value
        {
            put(ctx, txn, due_ms, &Item::parse(&name)?)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(())
}
