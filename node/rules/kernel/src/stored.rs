//! Reads and writes records that hold one value as JSON.

use std::ops::ControlFlow;
use std::sync::Arc;

use conclave_proto::log::Txn;
use serde::Serialize;
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

use crate::context::Context;
use crate::crypto::{Barrier, Kind, plain_key};
use crate::error::Error;
use crate::scan::scan;
use crate::view::{Record, View};

/// Largest record whose value [`load_cached`] keeps, in bytes: the cache counts values, not their memory.
const CACHED_BYTES_MAX: usize = 2 * 1024;
/// Maximum number of names in one response.
const NAMES_MAX: usize = 100_000;

/// A record that was read.
#[derive(Debug, Clone)]
pub struct Stored<T> {
    /// The revision that a transaction must require if it was decided from this record.
    pub revision: u64,
    /// When the record expires, in Unix milliseconds of the cluster's time; 0: never.
    pub expires_at_ms: u64,
    pub value: T,
}

/// Reads the record at `key`, if there is one and it has not expired at `now_ms`.
pub fn load<T: DeserializeOwned>(
    view: &dyn View,
    barrier: &Barrier,
    key: &[u8],
    now_ms: u64,
) -> Result<Option<Stored<T>>, Error> {
    Ok(load_named(view, barrier, key, now_ms)?.map(|(_, found)| found))
}

/// Like [`load`], but also returns the path that the record was sealed with.
pub fn load_named<T: DeserializeOwned>(
    view: &dyn View,
    barrier: &Barrier,
    key: &[u8],
    now_ms: u64,
) -> Result<Option<(String, Stored<T>)>, Error> {
    live_record(view, key, now_ms)?.map(|record| decode(barrier, key, &record)).transpose()
}

/// Like [`load`], for records that many requests read. A small record is decrypted and parsed only once for
/// each revision.
pub fn load_cached<T: DeserializeOwned + Clone + Send + Sync + 'static>(
    view: &dyn View,
    barrier: &Barrier,
    key: &[u8],
    now_ms: u64,
) -> Result<Option<Stored<T>>, Error> {
    // A record that is too large for the cache is passed out here, so that it is not decoded twice.
    let mut too_large = None;
    let cached = view.opened(key, &mut || {
        let Some(record) = live_record(view, key, now_ms)? else { return Ok(None) };
        let (_, found) = decode::<T>(barrier, key, &record)?;
        if record.sealed.len() > CACHED_BYTES_MAX {
            too_large = Some(found);
            return Ok(None);
        }
        Ok(Some((record.revision, Arc::new(found) as _)))
    })?;
    let Some((_, cached)) = cached else { return Ok(too_large) };

    // The value may have expired since it was cached.
    let found: &Stored<T> = cached.downcast_ref().ok_or_else(unknown)?;
    if has_expired(found.expires_at_ms, now_ms) {
        return Ok(None);
    }
    Ok(Some(found.clone()))
}

/// Like [`load_cached`], for a record of any size that never expires. All callers share one value, which may
/// therefore cache its own computations.
pub fn load_shared<T: DeserializeOwned + Send + Sync + 'static>(
    view: &dyn View,
    barrier: &Barrier,
    key: &[u8],
) -> Result<Option<Stored<Arc<T>>>, Error> {
    let cached = view.opened(key, &mut || {
        Ok(load::<T>(view, barrier, key, 0)?.map(|found| (found.revision, Arc::new(found.value) as _)))
    })?;
    let Some((revision, value)) = cached else { return Ok(None) };
    Ok(Some(Stored { revision, expires_at_ms: 0, value: value.downcast().map_err(|_| unknown())? }))
}

fn live_record(view: &dyn View, key: &[u8], now_ms: u64) -> Result<Option<Record>, Error> {
    Ok(view.get(key)?.filter(|record| !has_expired(record.expires_at_ms, now_ms)))
}

fn decode<T: DeserializeOwned>(
    barrier: &Barrier,
    key: &[u8],
    record: &Record,
) -> Result<(String, Stored<T>), Error> {
    let opened = barrier.open(key, &record.sealed)?;
    let value = serde_json::from_slice(&opened.payload).map_err(|_| unknown())?;
    Ok((opened.path, Stored { revision: record.revision, expires_at_ms: record.expires_at_ms, value }))
}

/// Adds a write of the record at `key` to `txn`. The record expires at `expires_at_ms` (0: never). `path` is
/// sealed together with the value.
///
/// # Errors
/// [`Error::TooLarge`]. [`Error::Invalid`]: the keyring must be rotated first.
pub fn put<T: Serialize>(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    key: &[u8],
    path: &str,
    value: &T,
    expires_at_ms: u64,
) -> Result<(), Error> {
    let payload = Zeroizing::new(serde_json::to_vec(value).expect("text and numbers always become JSON"));
    let sealed = ctx.barrier.seal(key, path, &payload, ctx.rng)?;
    txn.put_until(key.to_vec(), sealed, expires_at_ms);
    Ok(())
}

/// Whether a record has expired. Storage deletes expired records only some time later, so readers must hide
/// them until then.
pub fn has_expired(expires_at_ms: u64, now_ms: u64) -> bool {
    expires_at_ms != 0 && expires_at_ms <= now_ms
}

/// Calls `visit` with all records of a kind that have not expired, in key order, which is
/// arbitrary: keys are hashes.
pub fn each<T: DeserializeOwned>(
    view: &dyn View,
    barrier: &Barrier,
    kind: Kind,
    now_ms: u64,
    mut visit: impl FnMut(T) -> Result<(), Error>,
) -> Result<(), Error> {
    each_below(view, barrier, &plain_key(kind), now_ms, |_, value| visit(value))
}

/// Like [`each`], for the records whose keys begin with `prefix`. `visit` also gets the path that each record
/// was sealed with.
pub fn each_below<T: DeserializeOwned>(
    view: &dyn View,
    barrier: &Barrier,
    prefix: &[u8],
    now_ms: u64,
    mut visit: impl FnMut(&str, T) -> Result<(), Error>,
) -> Result<(), Error> {
    scan(view, prefix, None, |key, record| {
        if !has_expired(record.expires_at_ms, now_ms) {
            let opened = barrier.open(key, &record.sealed)?;
            visit(&opened.path, serde_json::from_slice(&opened.payload).map_err(|_| unknown())?)?;
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(())
}

/// Returns the sorted names of the unexpired records below `prefix`. A record's name is the last segment of
/// the path that it was sealed with.
///
/// # Errors
/// [`Error::TooLarge`]: there are more names than one response may list. [`Error::Corrupt`], [`Error::View`].
pub fn names_below(
    view: &dyn View,
    barrier: &Barrier,
    prefix: &[u8],
    now_ms: u64,
) -> Result<Vec<String>, Error> {
    let names = first_names_below(view, barrier, prefix, now_ms, NAMES_MAX + 1)?;
    if names.len() > NAMES_MAX {
        return Err(Error::TooLarge(format!("there are more than {NAMES_MAX} names")));
    }
    Ok(names)
}

/// Like [`names_below`], but stops after `max` names. Which names are returned is arbitrary.
pub fn first_names_below(
    view: &dyn View,
    barrier: &Barrier,
    prefix: &[u8],
    now_ms: u64,
    max: usize,
) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    scan(view, prefix, None, |key, record| {
        if !has_expired(record.expires_at_ms, now_ms) {
            let path = barrier.open(key, &record.sealed)?.path;
            names.push(path.rsplit('/').next().unwrap_or_default().to_owned());
        }
        Ok(if names.len() >= max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    names.sort_unstable();
    Ok(names)
}

/// Returns the error for a record that this release cannot interpret, such as one written by a later release.
pub fn unknown() -> Error {
    Error::Corrupt("a record is not of a kind that this program knows".to_owned())
}
