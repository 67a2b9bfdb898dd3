//! Decides whether a read shows a state that had certainly been replaced before a given moment.
//!
//! Only what real time or version numbers prove counts as certain. Everything else gets the benefit of the
//! doubt. So the rules here are weaker than linearizability, but they need no search, they hold for stale
//! reads too, and their evidence is a pair of operations.

use crate::history::Operation;
use crate::register::{Act, Read, Register, Write};

/// A register's certain effects, indexed for repeated queries.
#[derive(Debug)]
pub struct Order<'r, 'h> {
    register: &'r Register<'h>,
    /// Known versions, sorted by the time since when each is proven; every entry holds the highest so far.
    versions: Vec<HighWaterMark<'h>>,
    /// The send times of writes, sorted by the time when each had certainly taken effect. Every entry holds
    /// the latest send time so far.
    writes: Vec<HighWaterMark<'h>>,
    /// Like `writes`, but for deletes. Empty if the register has an undelete, which may have undone any delete.
    deletes: Vec<HighWaterMark<'h>>,
    /// For each delete and destroy, its send time and the latest time at which it, or one sent earlier, can
    /// have taken effect. Sorted by send time.
    hidden_until: Vec<(u64, u64)>,
}

/// The greatest version or send time that is proven from a moment on, with the operation that proves it.
#[derive(Debug, Clone, Copy)]
struct HighWaterMark<'h> {
    since_us: u64,
    /// The greatest number that is known by `since_us`.
    number: u64,
    operation: &'h Operation,
}

/// The reason why an answer is too old.
#[derive(Debug)]
pub struct Outdated<'h> {
    pub reason: String,
    /// The operation whose effect the answer should have shown, and the source of the value that it did show.
    pub operations: Vec<&'h Operation>,
}

impl<'r, 'h> Order<'r, 'h> {
    #[must_use]
    pub fn of(register: &'r Register<'h>) -> Self {
        let effective = || register.writes.iter().filter_map(|write| Some((write.effective_by_us()?, write)));
        let made = effective()
            .filter_map(|(since_us, write)| Some((since_us, write.version()?, proof(write, since_us))));
        let told = register.linearizable_reads();
        let told = told.filter_map(|read| Some((read.operation.returned_us, read.version?, read.operation)));
        let asked = effective().map(|(since_us, write)| (since_us, write.invoked_us, proof(write, since_us)));

        let has_undelete = register.marks.iter().any(|mark| matches!(mark.act, Act::Undelete { .. }));
        let deletes = if has_undelete {
            Vec::new()
        } else {
            let deletes = register.marks.iter().filter(|mark| mark.act == Act::Delete);
            greatest_so_far(
                deletes.filter_map(|mark| Some((mark.acknowledged_us?, mark.invoked_us, mark.operation))),
            )
        };

        // A delete or destroy with an unknown outcome may take effect at any later time.
        let hides = register.marks.iter().filter(|mark| !matches!(mark.act, Act::Undelete { .. }));
        let mut hidden_until: Vec<(u64, u64)> =
            hides.map(|mark| (mark.invoked_us, mark.acknowledged_us.unwrap_or(u64::MAX))).collect();
        hidden_until.sort_unstable();
        let mut latest = 0;
        for (_, until) in &mut hidden_until {
            latest = latest.max(*until);
            *until = latest;
        }

        Self {
            register,
            versions: greatest_so_far(made.chain(told)),
            writes: greatest_so_far(asked),
            deletes,
            hidden_until,
        }
    }

    /// Returns evidence if `read` shows something that had certainly been replaced before `moment_us`.
    #[must_use]
    pub fn outdated(&self, read: &Read<'h>, moment_us: u64) -> Option<Outdated<'h>> {
        self.by_version(read, moment_us).or_else(|| match read.value {
            Some(value) => self.by_value(value, moment_us),
            None => self.by_absence(read, moment_us),
        })
    }

    /// Finds proof that a newer version than the one read existed before `moment_us`.
    fn by_version(&self, read: &Read<'h>, moment_us: u64) -> Option<Outdated<'h>> {
        let version = read.version?;
        let newest = before(&self.versions, moment_us)?;
        if newest.number <= version {
            return None;
        }

        let reason = format!("shows version {version}, though version {} was there before", newest.number);
        Some(Outdated { reason, operations: vec![newest.operation] })
    }

    /// Finds a write or delete that began after the write of `value` took effect, and took effect before
    /// `moment_us`.
    fn by_value(&self, value: u64, moment_us: u64) -> Option<Outdated<'h>> {
        let writer = self.register.writer_of(value)?;
        let effective_us = writer.effective_by_us()?;
        let replaced = [&self.writes, &self.deletes].into_iter();
        let later =
            replaced.filter_map(|known| before(known, moment_us)).find(|by| by.number > effective_us)?;

        let mut operations = vec![later.operation];
        operations.extend(writer.seen.map(|seen| seen.operation));
        operations.extend(&writer.attempts);
        Some(Outdated { reason: format!("shows value {value}, which had been replaced before"), operations })
    }

    /// Finds a write that took effect before `moment_us` and that no delete or destroy can have hidden from
    /// `read`.
    fn by_absence(&self, read: &Read<'h>, moment_us: u64) -> Option<Outdated<'h>> {
        let newest = before(&self.writes, moment_us)?;
        let asked = self.hidden_until.partition_point(|(asked, _)| *asked <= read.operation.returned_us);
        let hidden_until = asked.checked_sub(1).map(|at| self.hidden_until[at].1);
        if hidden_until.is_some_and(|until| until >= newest.number) {
            return None;
        }

        let reason = "shows nothing, though a value was there before and no later delete hid it".to_owned();
        Some(Outdated { reason, operations: vec![newest.operation] })
    }
}

/// Returns the operation that proves that `write` had taken effect by `since_us`.
fn proof<'h>(write: &Write<'h>, since_us: u64) -> &'h Operation {
    let acknowledged = write
        .attempts
        .iter()
        .find(|attempt| write.acknowledged_us == Some(since_us) && attempt.returned_us == since_us);
    match (acknowledged, write.seen) {
        (Some(attempt), _) => attempt,
        (None, Some(seen)) => seen.operation,
        (None, None) => write.attempts[0],
    }
}

/// Sorts triples of time, number and proof by time, and gives each entry the greatest number so far.
fn greatest_so_far<'h>(known: impl Iterator<Item = (u64, u64, &'h Operation)>) -> Vec<HighWaterMark<'h>> {
    let known = known.map(|(since_us, number, operation)| HighWaterMark { since_us, number, operation });
    let mut known: Vec<HighWaterMark<'h>> = known.collect();
    known.sort_by_key(|known| (known.since_us, known.number));

    for at in 1..known.len() {
        if known[at - 1].number > known[at].number {
            known[at] = HighWaterMark { since_us: known[at].since_us, ..known[at - 1] };
        }
    }
    known
}

/// Returns the entry with the greatest number that was known before `moment_us`.
fn before<'k, 'h>(known: &'k [HighWaterMark<'h>], moment_us: u64) -> Option<&'k HighWaterMark<'h>> {
    known[..known.partition_point(|known| known.since_us < moment_us)].last()
}
