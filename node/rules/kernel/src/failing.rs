//! Work that keeps failing in external systems: secrets that cannot be revoked, and passwords that cannot be
//! replaced or do not log in.
//!
//! Failed work is rescheduled with growing backoff, so it never looks overdue in the due index. It is therefore also listed
//! here, ordered by the time of its first failure. Entries can be counted without decrypting them.
//!
//! Alerts follow these lists, so work enters them only once it keeps failing. Until then, a failed revocation is in a list
//! of its own ([`newly_failed_revocations`]), because an operator who has revoked a credential must see that it still works.

use std::ops::ControlFlow;

use conclave_proto::backoff;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::crypto::{Barrier, Kind};
use crate::error::Error;
use crate::scan::scan;
use crate::stored;
use crate::view::View;

/// Base of the backoff. It doubles with each failure, so the pause after the first failure is twice this.
const PAUSE_MS: u64 = 1_000;
/// Number of failures after which work is listed. With the backoff, they take about a minute.
const FAILURES_SHOWN: u32 = 6;
/// Work is also listed once it has been failing for this long, because each failure takes far longer at a
/// system that hangs.
const SHOWN_AFTER_MS: u64 = 40_000;
/// How long a rotation or password stays listed if it is not retried, for example because its mount is gone.
const FORGOTTEN_MS: u64 = 15 * 60 * 1_000;
/// The name of the list of revocations that have failed a first time. Its entries expire.
const NEWLY_FAILED: &str = "newly-failed";
/// The number of entries at which [`overview`] stops counting.
const COUNT_MAX: u64 = 100_000;

/// How often some work has failed, and the last error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub times: u32,
    /// Time of the first failure, in Unix milliseconds of the cluster's time.
    #[serde(default)]
    pub since_ms: u64,
    pub message: String,
}

impl Failure {
    /// Returns `before` with one more failure, or a first failure at `now_ms`.
    pub fn after(before: Option<Self>, now_ms: u64, message: String) -> Self {
        let (times, since_ms) = before.map_or((0, now_ms), |before| (before.times, before.since_ms));
        Self { times: times.saturating_add(1), since_ms, message }
    }

    /// Records another failure in `last`, and returns the backoff before the retry.
    pub fn note(last: &mut Option<Self>, now_ms: u64, message: String, pause_ms_max: u64) -> u64 {
        let failure = Self::after(last.take(), now_ms, message);
        last.insert(failure).pause_ms(pause_ms_max)
    }

    /// Returns the backoff before the next retry.
    pub fn pause_ms(&self, max_ms: u64) -> u64 {
        backoff::doubled_ms(PAUSE_MS, self.times, max_ms)
    }
}

/// The kinds of work whose failures are listed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// The revocation of a lease's secret.
    Revocation,
    /// The rotation of a static role's password.
    Rotation,
    /// A login with the password that a static role hands out.
    Password,
}

impl Work {
    pub fn name(self) -> &'static str {
        match self {
            Self::Revocation => "revocation",
            Self::Rotation => "rotation",
            Self::Password => "password",
        }
    }

    /// Returns the name of the list for this kind of work. The lists are stored as `Kind::LeaseOwner`, with
    /// this name as the owner.
    fn list_name(self) -> &'static str {
        match self {
            Self::Revocation => "irrevocable",
            Self::Rotation => "unrotated",
            Self::Password => "refused",
        }
    }

    /// Returns how many failures it takes for the work to be listed. One is enough for a rejected password,
    /// which is not a transient fault.
    fn failures_shown(self) -> u32 {
        if self == Self::Password { 1 } else { FAILURES_SHOWN }
    }

    fn prefix(self, barrier: &Barrier) -> Vec<u8> {
        barrier.key(Kind::LeaseOwner, [self.list_name()])
    }

    fn key(self, barrier: &Barrier, since_ms: u64, name: &str) -> Vec<u8> {
        entry_key(barrier, self.list_name(), since_ms, name)
    }
}

/// Returns the key of a list entry. The time precedes the name's hash, so that the oldest entry sorts first.
fn entry_key(barrier: &Barrier, list_name: &str, since_ms: u64, name: &str) -> Vec<u8> {
    let mut key = barrier.key(Kind::LeaseOwner, [list_name]);
    let name_hash = barrier.key(Kind::LeaseOwner, [list_name, name]).split_off(key.len());
    key.extend_from_slice(&since_ms.to_be_bytes());
    key.extend_from_slice(&name_hash);
    key
}

/// Adds work that has just failed to its list, once it has failed often enough or for long enough.
pub fn list(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    work: Work,
    name: &str,
    failure: &Failure,
) -> Result<(), Error> {
    if work == Work::Revocation && failure.times == 1 {
        let key = entry_key(ctx.barrier, NEWLY_FAILED, failure.since_ms, name);
        let expires_ms = ctx.now_ms.saturating_add(FORGOTTEN_MS);
        stored::put(ctx, txn, &key, name, &(), expires_ms)?;
    }

    let is_old = ctx.now_ms.saturating_sub(failure.since_ms) >= SHOWN_AFTER_MS;
    let (needs_write, expires_ms) = match work {
        // The entry of a revocation that has failed this often never expires, so it is written only once.
        Work::Revocation if failure.times >= FAILURES_SHOWN => (failure.times == FAILURES_SHOWN, 0),
        // All other entries expire. That includes a revocation that is listed only because it has been failing
        // for long.
        _ => (is_old || failure.times >= work.failures_shown(), ctx.now_ms.saturating_add(FORGOTTEN_MS)),
    };
    if !needs_write {
        return Ok(());
    }

    let key = work.key(ctx.barrier, failure.since_ms, name);
    stored::put(ctx, txn, &key, name, &(), expires_ms)
}

/// Removes work from its list, because it has succeeded or is no longer wanted.
pub fn unlist(barrier: &Barrier, txn: &mut Txn, work: Work, name: &str, failure: &Failure) {
    txn.delete(work.key(barrier, failure.since_ms, name));
    if work == Work::Revocation {
        txn.delete(entry_key(barrier, NEWLY_FAILED, failure.since_ms, name));
    }
}

/// Calls `visit` with the names on a list, the oldest first.
pub fn each(
    view: &dyn View,
    barrier: &Barrier,
    work: Work,
    mut visit: impl FnMut(&str) -> Result<(), Error>,
) -> Result<(), Error> {
    scan(view, &work.prefix(barrier), None, |key, record| {
        visit(&barrier.open(key, &record.sealed)?.path)?;
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(())
}

/// Returns the `count` oldest names on a list, each with the time of its first failure in Unix milliseconds
/// of the cluster's time.
pub fn oldest(ctx: &Context<'_>, work: Work, count: usize) -> Result<Vec<(u64, String)>, Error> {
    first_entries(ctx, &work.prefix(ctx.barrier), count)
}

/// Like [`oldest`], for the revocations that have failed, but not yet often enough for their list.
pub fn newly_failed_revocations(ctx: &Context<'_>, count: usize) -> Result<Vec<(u64, String)>, Error> {
    let mut found = Vec::new();
    for (since_ms, id) in first_entries(ctx, &ctx.barrier.key(Kind::LeaseOwner, [NEWLY_FAILED]), count)? {
        if ctx.view.stamp(&Work::Revocation.key(ctx.barrier, since_ms, &id))?.is_none() {
            found.push((since_ms, id));
        }
    }
    Ok(found)
}

fn first_entries(ctx: &Context<'_>, prefix: &[u8], count: usize) -> Result<Vec<(u64, String)>, Error> {
    let mut seen = Vec::new();
    scan(ctx.view, prefix, None, |key, record| {
        if seen.len() == count {
            return Ok(ControlFlow::Break(()));
        }
        if !stored::has_expired(record.expires_at_ms, ctx.now_ms) {
            seen.push((since_ms(key, prefix)?, ctx.barrier.open(key, &record.sealed)?.path));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(seen)
}

fn since_ms(key: &[u8], prefix: &[u8]) -> Result<u64, Error> {
    let since = key.strip_prefix(prefix).and_then(<[u8]>::first_chunk);
    since.map(|since| u64::from_be_bytes(*since)).ok_or_else(stored::unknown)
}

/// A summary of one list.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub struct Overview {
    /// The number of entries. Counting stops at 100000.
    pub count: u64,
    /// Time of the oldest entry's first failure, in Unix milliseconds of the cluster's time.
    pub oldest_ms: Option<u64>,
}

/// Counts the unexpired entries on a list, and finds the time of the oldest.
pub fn overview(view: &dyn View, barrier: &Barrier, work: Work, now_ms: u64) -> Result<Overview, Error> {
    let prefix = work.prefix(barrier);
    let mut seen = Overview::default();
    scan(view, &prefix, None, |key, record| {
        if !stored::has_expired(record.expires_at_ms, now_ms) {
            if seen.oldest_ms.is_none() {
                seen.oldest_ms = Some(since_ms(key, &prefix)?);
            }
            seen.count += 1;
        }
        Ok(if seen.count < COUNT_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok(seen)
}
