//! Work that keeps failing in external systems: secrets that cannot be revoked, and passwords that cannot be
//! replaced or do not log in.
//!
//! Failed work is rescheduled with growing backoff, so it never looks overdue in the due index. It is therefore also listed
//! here, ordered by the time of its first failure. Entries can be counted without decrypting them.

use std::ops::ControlFlow;

use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::crypto::{Barrier, Kind};
use crate::error::Error;
use crate::scan::scan;
use crate::stored;
use crate::view::View;

/// Pause after the first failure. It doubles each time.
const PAUSE_MS: u64 = 1_000;
/// Failures after which work is listed: they take about a minute.
const FAILURES_SHOWN: u32 = 6;
/// At a system that hangs they take far longer, so work is also listed once it has failed for this long.
const SHOWN_AFTER_MS: u64 = 40_000;
/// How long a rotation or password stays listed that is not tried again: its mount may be gone.
const FORGOTTEN_MS: u64 = 15 * 60 * 1_000;
/// The limit at which counting stops.
const COUNT_MAX: u64 = 100_000;

/// How often something has failed, and why it did the last time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    pub times: u32,
    /// Unix milliseconds of the cluster's time.
    #[serde(default)]
    pub since_ms: u64,
    pub message: String,
}

impl Failure {
    /// Adds one failure to those in `before`.
    pub fn after(before: Option<Self>, now_ms: u64, message: String) -> Self {
        let (times, since_ms) = before.map_or((0, now_ms), |before| (before.times, before.since_ms));
        Self { times: times.saturating_add(1), since_ms, message }
    }

    /// Records another failure in `last`, and returns the backoff before the retry.
    pub fn note(last: &mut Option<Self>, now_ms: u64, message: String, pause_ms_max: u64) -> u64 {
        let failure = Self::after(last.take(), now_ms, message);
        last.insert(failure).pause_ms(pause_ms_max)
    }

    /// How long to wait until it is tried again.
    pub fn pause_ms(&self, max_ms: u64) -> u64 {
        PAUSE_MS.saturating_mul(1 << self.times.min(20)).min(max_ms)
    }
}

/// What can fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Work {
    /// Of the secret of a lease.
    Revocation,
    /// Of the password of a static role.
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

    /// The name of its list, which takes the place of a lease owner in the key.
    fn list(self) -> &'static str {
        match self {
            Self::Revocation => "irrevocable",
            Self::Rotation => "unrotated",
            Self::Password => "refused",
        }
    }

    /// How often it must have failed to be listed. A rejected password is not a transient fault.
    fn failures_shown(self) -> u32 {
        if self == Self::Password { 1 } else { FAILURES_SHOWN }
    }

    fn prefix(self, barrier: &Barrier) -> Vec<u8> {
        barrier.key(Kind::LeaseOwner, [self.list()])
    }

    fn key(self, barrier: &Barrier, since_ms: u64, name: &str) -> Vec<u8> {
        let mut key = self.prefix(barrier);
        let named = barrier.key(Kind::LeaseOwner, [self.list(), name]).split_off(key.len());
        key.extend_from_slice(&since_ms.to_be_bytes());
        key.extend_from_slice(&named);
        key
    }
}

/// Lists work that has failed again, once it has failed often or long enough.
pub fn list(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    work: Work,
    name: &str,
    failure: &Failure,
) -> Result<(), Error> {
    let is_old = ctx.now_ms.saturating_sub(failure.since_ms) >= SHOWN_AFTER_MS;
    let (is_news, expires_ms) = match work {
        Work::Revocation if failure.times >= FAILURES_SHOWN => (failure.times == FAILURES_SHOWN, 0),
        // A revocation expires here too: an earlier release would not take it off the list.
        _ => (is_old || failure.times >= work.failures_shown(), ctx.now_ms.saturating_add(FORGOTTEN_MS)),
    };
    if !is_news {
        return Ok(());
    }
    let key = work.key(ctx.barrier, failure.since_ms, name);
    stored::put(ctx, txn, &key, name, &(), expires_ms)
}

/// Takes it off the list: it has succeeded, or is not wanted any more.
pub fn unlist(barrier: &Barrier, txn: &mut Txn, work: Work, name: &str, failure: &Failure) {
    txn.delete(work.key(barrier, failure.since_ms, name));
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

/// The first names on a list, with the times since when they fail, in Unix milliseconds of the cluster's time.
pub fn oldest(ctx: &Context<'_>, work: Work, count: usize) -> Result<Vec<(u64, String)>, Error> {
    let prefix = work.prefix(ctx.barrier);
    let mut seen = Vec::new();
    scan(ctx.view, &prefix, None, |key, record| {
        if seen.len() == count {
            return Ok(ControlFlow::Break(()));
        }
        if !stored::has_expired(record.expires_at_ms, ctx.now_ms) {
            seen.push((since_ms(key, &prefix)?, ctx.barrier.open(key, &record.sealed)?.path));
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
    /// 100000 at most: more are not counted.
    pub count: u64,
    /// Since when the oldest fails, in Unix milliseconds of the cluster's time.
    pub oldest_ms: Option<u64>,
}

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
