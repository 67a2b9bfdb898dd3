//! What falls due: an index by time, which the leader works off. Unlike records that expire, nothing in it goes by itself.
//!
//! Each entry names an [`Item`]. The writer of one also says, in the item's own record, when it is due: so it can be moved.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use conclave_proto::log::Txn;
use conclave_core::lease;

use crate::crypto::{Barrier, Kind, plain_key};
use crate::error::Error;
use crate::external_call::{ExternalRequest, Outcome};
use crate::external_change::{Changed, ExternalChange};
use crate::hold::Hold;
use crate::context::Context;
use crate::scan::{right_after, scan};
use crate::stored;
use crate::view::{Record, View};
use crate::backend::engine;

const LEASE: &str = "lease";
const OWNER: &str = "owner";
const RECORD: &str = "record";
/// Bytes of a time in a key.
const TIME_BYTES: usize = 8;

/// Something that falls due.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Item {
    /// The lease with this id ends, or an intent was not completed.
    Lease(String),
    /// All leases of this owner end: of a token, or of a mount.
    Owner(String),
    /// A record of an engine's asks for it, such as one whose password is replaced on schedule.
    Record { engine: String, mount_uuid: String, name: String },
}

impl Item {
    fn name(&self) -> String {
        match self {
            Self::Lease(id) => format!("{LEASE}:{id}"),
            Self::Owner(owner) => format!("{OWNER}:{owner}"),
            Self::Record { engine, mount_uuid, name } => format!("{RECORD}:{engine}:{mount_uuid}:{name}"),
        }
    }

    fn parse(name: &str) -> Result<Self, Error> {
        match name.split_once(':') {
            Some((LEASE, id)) => Ok(Self::Lease(id.to_owned())),
            Some((OWNER, owner)) => Ok(Self::Owner(owner.to_owned())),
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
    /// Unix milliseconds of the cluster's time.
    pub due_ms: u64,
    pub item: Item,
    /// Of the entry's record.
    pub revision: u64,
}

/// The next thing to do about an item.
pub enum Step {
    /// Nothing: another change has settled it, or it is held.
    Settled,
    Commit(Txn),
    /// Make this change, and decide again with its result.
    Change(Box<ExternalChange>),
    /// Commit this first, and then make the change.
    Intend(Txn, Box<ExternalChange>),
    /// Commit this first, and then send the request: [`answered`] decides about its outcome. The item is due again by itself, but not
    /// before [`ANSWER_MS_MAX`]: so nobody else has to wait for the answer.
    Ask(Txn, Box<Ask>),
}

/// How long a request for an item may take, in milliseconds.
pub const ANSWER_MS_MAX: u64 = 12_000;

/// A request to another server about an item.
pub struct Ask {
    pub item: Item,
    /// Tells the request from others about the same item.
    pub id: String,
    pub request: ExternalRequest,
}

/// Where the entry of an item lies that is due at this time.
pub fn key(barrier: &Barrier, due_ms: u64, item: &Item) -> Vec<u8> {
    let mut key = plain_key(Kind::Due);
    key.extend_from_slice(&due_ms.to_be_bytes());
    key.extend_from_slice(&barrier.key(Kind::Due, [item.name().as_str()])[1..]);
    key
}

/// Writes an entry.
///
/// # Errors
/// The active key has sealed too much.
pub fn put(ctx: &mut Context<'_>, txn: &mut Txn, due_ms: u64, item: &Item) -> Result<(), Error> {
    let key = key(ctx.barrier, due_ms, item);
    stored::put(ctx, txn, &key, &item.name(), &(), 0)
}

/// The first entries behind `after`, or the first of all, that are due by now: `count` at most.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`].
pub fn entries(ctx: &Context<'_>, after: Option<&[u8]>, count: usize) -> Result<Vec<Entry>, Error> {
    let mut entries = Vec::new();
    scan(ctx.view, &plain_key(Kind::Due), after.map(right_after).as_deref(), |key, record| {
        let Some(due_ms) = time_in(key).filter(|due_ms| *due_ms <= ctx.now_ms && entries.len() < count)
        else {
            return Ok(ControlFlow::Break(()));
        };
        let item = item(ctx.barrier, key, record)?;
        entries.push(Entry { key: key.to_vec(), due_ms, item, revision: record.revision });
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(entries)
}

/// The first of these.
///
/// # Errors
/// As [`entries`].
pub fn next(ctx: &Context<'_>, after: Option<&[u8]>) -> Result<Option<Entry>, Error> {
    Ok(entries(ctx, after, 1)?.pop())
}

fn time_in(key: &[u8]) -> Option<u64> {
    let rest = key.strip_prefix(plain_key(Kind::Due).as_slice())?;
    rest.first_chunk::<TIME_BYTES>().map(|time| u64::from_be_bytes(*time))
}

/// How long the first entry has been due, in milliseconds; 0: nothing is.
///
/// # Errors
/// [`Error::View`].
pub fn late_ms(view: &dyn View, now_ms: u64) -> Result<u64, Error> {
    let first = view.cursor().seek(&plain_key(Kind::Due))?;
    let due_ms = first.and_then(|(key, _)| time_in(&key));
    Ok(due_ms.map_or(0, |due_ms| now_ms.saturating_sub(due_ms)))
}

/// What an entry of the index names.
///
/// # Errors
/// [`Error::Corrupt`].
pub fn item(barrier: &Barrier, key: &[u8], record: &Record) -> Result<Item, Error> {
    Item::parse(&barrier.open(key, &record.sealed)?.path)
}

/// Decides what comes of the answer to a request.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`].
pub fn answered(ctx: &mut Context<'_>, ask: &Ask, outcome: &Outcome) -> Result<Step, Error> {
    let Item::Record { engine, mount_uuid, name } = &ask.item else { return Err(stored::unknown()) };
    let engine = engine::named(engine).ok_or_else(stored::unknown)?;
    engine.answered(ctx, mount_uuid, name, &ask.id, outcome)
}

/// Decides what to do about an entry. `changed`: the result of the change that the last decision asked for.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`].
pub fn decide(ctx: &mut Context<'_>, entry: &Entry, changed: Option<&Changed>) -> Result<Step, Error> {
    decide_knowing(ctx, entry, changed, &BTreeSet::new())
}

/// As [`decide`], when the secrets of the leases in `revoked` are known to be gone ([`lease::bulk`]).
///
/// # Errors
/// As [`decide`].
pub fn decide_knowing(
    ctx: &mut Context<'_>,
    entry: &Entry,
    changed: Option<&Changed>,
    revoked: &BTreeSet<String>,
) -> Result<Step, Error> {
    let Some(stamp) = ctx.view.stamp(&entry.key)? else { return Ok(Step::Settled) };
    // A restore may have taken effect since the entry was picked. The result of a change is noted in any case.
    if changed.is_none()
        && let Some(hold) = Hold::load(ctx.view, ctx.barrier)?
        && hold.applies_to(ctx, &Entry { revision: stamp.revision, ..entry.clone() })?
    {
        return Ok(Step::Settled);
    }
    match &entry.item {
        Item::Lease(id) => {
            let result = if revoked.contains(id) {
                Some(Ok(()))
            } else {
                changed.map(|changed| changed.result.clone())
            };
            lease::secret::fall_due(ctx, entry, id, result)
        }
        Item::Owner(owner) => lease::secret::end_some_of(ctx, entry, owner, revoked).map(Step::Commit),
        Item::Record { engine, mount_uuid, name } => {
            let engine = engine::named(engine).ok_or_else(stored::unknown)?;
            engine.fall_due(ctx, entry, mount_uuid, name, changed)
        }
    }
}
