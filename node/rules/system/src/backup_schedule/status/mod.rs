//! The status of one schedule: which node makes the next backup, and when; the results of the last
//! ones.
//!
//! A node that begins a backup claims it for a minute, and renews its claim while it works. Every change
//! requires the record to be unchanged. So exactly one of the nodes that want to begin does so, and a node
//! that was cut off meanwhile can no longer change the status.

use std::collections::BTreeSet;

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::{Barrier, Context, Error, View, stored};
use conclave_proto::backoff;
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};

use super::Schedule;

/// How long a claim is valid unless it is renewed, in milliseconds.
pub const CLAIM_MS: u64 = 60_000;
/// Pause after a failure, in milliseconds. It doubles with each further failure in a row, up to a limit.
const RETRY_MS: u64 = 30_000;
const RETRY_MS_MAX: u64 = 3_600_000;
/// The delay between two ranks in the order in which nodes may begin a backup (see `Status::begins_ms`), in
/// milliseconds. It is capped at the schedule's interval divided by `PRECEDENCE_PART`.
const PRECEDENCE_MS: u64 = 5_000;
const PRECEDENCE_PART: u64 = 8;
/// Longest error that is kept, in bytes.
const ERROR_BYTES_MAX: usize = 500;
/// The most failed runs whose files are looked for.
const UNVERIFIED_MAX: usize = 100;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// When the schedule was created. All times are Unix milliseconds of the cluster's time.
    pub since_ms: u64,
    /// When the next backup is due.
    pub next_ms: u64,
    /// The backup that is being made.
    pub run: Option<Run>,
    /// The last backup that was written and verified.
    pub last: Option<Good>,
    /// Set if backups have failed since the last good one.
    pub failure: Option<Failure>,
    /// Failures since the schedule was made.
    pub failures: u64,
    /// Why older files were not deleted after the last successful backup. Empty if they were.
    pub rotation_error: String,
    pub files: Files,
}

/// The backups that this state knows to be its own, by the second in which they began. No other file is ever deleted:
/// it may be from a copy of the cluster, or from the time that a restored machine has lost.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Files {
    /// `None` if an earlier release has made the last backup. Then the files up to that one count as verified.
    pub verified: Option<BTreeSet<u64>>,
    /// The runs that may have left a file without verifying it.
    pub unverified: BTreeSet<u64>,
    /// The newest file that is known to be not its own, or 0.
    pub foreign_ms: u64,
}

impl Files {
    pub(super) fn note_unverified(&mut self, run: &Run) {
        self.unverified.insert(run.second_ms());
        if self.unverified.len() > UNVERIFIED_MAX {
            self.unverified.pop_first();
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Identifies the run.
    pub id: u64,
    pub node_id: u64,
    pub node: String,
    pub began_ms: u64,
    /// When the node's claim expires.
    pub until_ms: u64,
    pub url: String,
}

impl Run {
    /// Returns the time in the name of the run's file.
    pub fn second_ms(&self) -> u64 {
        self.began_ms - self.began_ms % 1_000
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Good {
    pub node_id: u64,
    pub node: String,
    pub began_ms: u64,
    pub ended_ms: u64,
    pub url: String,
    pub bytes: u64,
    /// The log index whose state it holds.
    pub index: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failure {
    /// When the first backup failed since the last successful one.
    pub since_ms: u64,
    pub in_a_row: u32,
    pub error: String,
    pub node_id: u64,
    pub node: String,
}

/// A node that could make a backup.
#[derive(Debug, Clone, Copy)]
pub struct Candidate<'a> {
    pub node_id: u64,
    pub name: &'a str,
    pub leads: bool,
    /// Whether the node checks the schedule for the first time since it was started. The cause of its last
    /// failure may then have been fixed.
    pub starts: bool,
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    Good { bytes: u64, index: u64, files: Files, rotation_error: String },
    Failed(String),
}

impl Status {
    pub(super) fn new(now_ms: u64) -> Self {
        Self { since_ms: now_ms, next_ms: now_ms, ..Self::default() }
    }

    /// When this node may begin the next backup. The node that made the last good backup comes first, so that local
    /// backup files stay on one node. The leader comes next, and then the other nodes. The node at which the last
    /// attempt failed comes last, unless it has just been restarted.
    pub fn begins_ms(&self, candidate: Candidate<'_>, interval_s: u64) -> u64 {
        if let Some(run) = &self.run {
            // A node calls this only while it makes no backup. So if the claim is its own, it has abandoned that
            // backup.
            return if run.node_id == candidate.node_id { 0 } else { run.until_ms };
        }

        // File names have a resolution of one second.
        let earliest_ms = self.last.as_ref().map_or(0, |last| last.began_ms.saturating_add(1_000));
        let failed_here = self.failure.as_ref().is_some_and(|failure| failure.node_id == candidate.node_id);
        if failed_here && candidate.starts {
            return earliest_ms;
        }

        let place = if failed_here {
            3
        } else if self.last.as_ref().is_some_and(|last| last.node_id == candidate.node_id) {
            0
        } else if candidate.leads {
            u64::from(self.last.is_some())
        } else {
            2
        };
        let precedence_ms = PRECEDENCE_MS.min(interval_s.saturating_mul(1_000) / PRECEDENCE_PART);
        self.next_ms.saturating_add(place * precedence_ms).max(earliest_ms)
    }

    /// Returns the age of the state in the last good backup, or the age of the schedule if there is none, in
    /// milliseconds.
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.last.as_ref().map_or(self.since_ms, |last| last.began_ms))
    }

    /// Whether a file of the schedule, with this time in its name, is newer than all that this state knows of.
    pub fn is_older_than(&self, second_ms: u64) -> bool {
        let runs = [
            self.last.as_ref().map(|last| last.began_ms),
            self.run.as_ref().map(|run| run.began_ms),
            self.files.unverified.last().copied(),
            Some(self.files.foreign_ms),
        ];
        // An earlier release has not recorded when its failed runs began.
        let is_complete = self.files.verified.is_some() || self.failure.is_none();
        is_complete && second_ms > runs.into_iter().flatten().fold(self.since_ms, u64::max)
    }

    fn fail(&mut self, run: &Run, error: &str, now_ms: u64, interval_s: u64) {
        self.files.note_unverified(run);
        let before = self.failure.take();
        let in_a_row = before.as_ref().map_or(0, |before| before.in_a_row).saturating_add(1);
        self.failures = self.failures.saturating_add(1);
        self.failure = Some(Failure {
            since_ms: before.map_or(now_ms, |before| before.since_ms),
            in_a_row,
            error: truncate_error(error),
            node_id: run.node_id,
            node: run.node.clone(),
        });

        let pause_ms = backoff::doubled_ms(RETRY_MS, in_a_row.saturating_sub(1), RETRY_MS_MAX);
        self.next_ms = now_ms.saturating_add(pause_ms.min(interval_s.saturating_mul(1_000) / 2));
    }

    fn end(&mut self, run: Run, outcome: Outcome, now_ms: u64, interval_s: u64) {
        match outcome {
            Outcome::Failed(error) => self.fail(&run, &error, now_ms, interval_s),
            Outcome::Good { bytes, index, files, rotation_error } => {
                self.files = files;
                self.next_ms = run.began_ms.saturating_add(interval_s.saturating_mul(1_000));
                self.failure = None;
                self.rotation_error = truncate_error(&rotation_error);
                let Run { node_id, node, began_ms, url, .. } = run;
                self.last = Some(Good { node_id, node, began_ms, ended_ms: now_ms, url, bytes, index });
            }
        }
    }
}

fn truncate_error(text: &str) -> String {
    text[..text.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()
}

fn key(barrier: &Barrier, name: &str) -> Vec<u8> {
    barrier.key(Kind::BackupStatus, [name])
}

/// Loads the status of a schedule and the revision of its record. The status is `None` if no node has seen
/// the schedule yet.
pub fn load(view: &dyn View, barrier: &Barrier, name: &str) -> Result<(Option<Status>, u64), Error> {
    let found = stored::load(view, barrier, &key(barrier, name), 0)?;
    Ok(found.map_or((None, 0), |found| (Some(found.value), found.revision)))
}

/// Calls `visit` with each schedule's name and its status.
pub fn each(view: &dyn View, barrier: &Barrier, mut visit: impl FnMut(&str, Status)) -> Result<(), Error> {
    stored::each_below(view, barrier, &plain_key(Kind::BackupStatus), 0, |name, status| {
        visit(name, status);
        Ok(())
    })
}

pub(super) fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    name: &str,
    status: &Status,
    revision: u64,
) -> Result<(), Error> {
    let key = key(ctx.barrier, name);
    txn.require(key.clone(), revision);
    stored::put(ctx, txn, &key, name, status, 0)
}

pub(super) fn delete(ctx: &Context<'_>, txn: &mut Txn, name: &str, revision: u64) {
    let key = key(ctx.barrier, name);
    txn.require(key.clone(), revision);
    txn.delete(key);
}

/// Notes that the schedule's place has a file with the time `second_ms` that this state has not made.
pub fn plan_foreign(ctx: &mut Context<'_>, txn: &mut Txn, name: &str, second_ms: u64) -> Result<(), Error> {
    let (Some(mut status), revision) = load(ctx.view, ctx.barrier, name)? else { return Ok(()) };
    status.files.foreign_ms = second_ms;
    put(ctx, txn, name, &status, revision)
}

/// Claims the next backup for `candidate` if it is due. `url` returns where a backup that begins at a given time
/// will be. If no `Run` is returned, the transaction only creates the schedule's status, so that all nodes count
/// from the same start.
pub fn plan_claim(
    ctx: &mut Context<'_>,
    name: &str,
    schedule: &Schedule,
    candidate: Candidate<'_>,
    url: impl FnOnce(u64) -> String,
) -> Result<Option<(Txn, Option<Run>)>, Error> {
    let restoring = plain_key(Kind::RestoreMarker);
    let mark = ctx.view.get(&restoring)?;
    // An empty marker means that an earlier release is restoring in place, so the state is incomplete and must not
    // be backed up. With any other marker, the state is complete.
    if mark.as_ref().is_some_and(|mark| mark.sealed.is_empty()) {
        return Ok(None);
    }

    let (found, revision) = load(ctx.view, ctx.barrier, name)?;
    let is_new = found.is_none();
    let mut status = found.unwrap_or_else(|| Status::new(ctx.now_ms));
    let mut txn = Txn::default();
    txn.require(restoring, mark.map_or(0, |mark| mark.revision));

    if status.begins_ms(candidate, schedule.interval_s) > ctx.now_ms {
        if !is_new {
            return Ok(None);
        }
        put(ctx, &mut txn, name, &status, revision)?;
        return Ok(Some((txn, None)));
    }

    // A run that is still recorded was abandoned, and counts as a failure.
    if let Some(lost) = status.run.take() {
        let error = format!("node {} stopped or lost its cluster before the backup was finished", lost.node);
        status.fail(&lost, &error, ctx.now_ms, schedule.interval_s);
    }

    let run = Run {
        id: ctx.rng.next_u64(),
        node_id: candidate.node_id,
        node: candidate.name.to_owned(),
        began_ms: ctx.now_ms,
        until_ms: ctx.now_ms.saturating_add(CLAIM_MS),
        url: url(ctx.now_ms),
    };
    status.run = Some(run.clone());
    put(ctx, &mut txn, name, &status, revision)?;
    Ok(Some((txn, Some(run))))
}

/// Renews the claim. Returns `None` if the run is no longer this node's, and must stop.
pub fn plan_renewal(ctx: &mut Context<'_>, name: &str, run_id: u64) -> Result<Option<Txn>, Error> {
    let (Some(mut status), revision) = load(ctx.view, ctx.barrier, name)? else { return Ok(None) };
    let Some(run) = status.run.as_mut().filter(|run| run.id == run_id) else { return Ok(None) };
    run.until_ms = ctx.now_ms.saturating_add(CLAIM_MS);
    let mut txn = Txn::default();
    put(ctx, &mut txn, name, &status, revision)?;
    Ok(Some(txn))
}

/// Records the outcome of the run. Returns `None` if the run is no longer this node's.
pub fn plan_end(
    ctx: &mut Context<'_>,
    name: &str,
    schedule: &Schedule,
    run_id: u64,
    outcome: &Outcome,
) -> Result<Option<Txn>, Error> {
    let (Some(mut status), revision) = load(ctx.view, ctx.barrier, name)? else { return Ok(None) };
    let Some(run) = status.run.take_if(|run| run.id == run_id) else { return Ok(None) };
    status.end(run, outcome.clone(), ctx.now_ms, schedule.interval_s);
    let mut txn = Txn::default();
    put(ctx, &mut txn, name, &status, revision)?;
    Ok(Some(txn))
}

#[cfg(test)]
mod tests;
