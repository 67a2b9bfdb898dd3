//! One register's history, prepared for the search: operations that certainly took effect, and
//! those that may have.
//!
//! # Why unknown outcomes do not make the search explode
//!
//! An *unknown* operation is one whose outcome the client never learnt. A plain search would try every subset of the
//! unknown operations at every position. Four facts make that unnecessary. Below, "an order" means an order that explains
//! all answers, and in which each unknown operation is either left out or placed after the time when it was sent.
//!
//! 1. *An unknown write whose value a linearizable read returned* took effect before that read returned. The write counts
//!    as acknowledged at that time, with the version that the read reported. It becomes one of the operations that must
//!    be placed.
//! 2. *An unknown write whose value no read returned, in a history without versions,* can be left out. No read stands
//!    between this write and the next write or delete, because such a read would have returned the value. And the next
//!    write or delete does not depend on the value that it replaces.
//! 3. *An unknown write whose value no read returned, in a history with versions,* matters only because it fills a gap
//!    between version numbers. We call such a write a *filler*.
//!
//!    Two fillers without check-and-set differ only in when they were sent, and the earlier filler may stand wherever the
//!    later one may. If an order uses only the later filler, replace it by the earlier one. If an order uses the later
//!    filler first, swap the two, which is allowed because the later filler moves to a later position. So fillers are
//!    used in the order in which they were sent, and the search only has to remember how many it has used.
//!
//!    A filler with check-and-set against version c fits only between versions c and c + 1, where at most one write can
//!    stand. So only the earliest such filler is kept, and it is preferred there, because that saves an ordinary filler.
//! 4. *Unknown deletes* also differ only in when they were sent. By the same argument they are used in that order, and so
//!    are the unknown undeletes of one version. A destroy cannot be undone, so only the earliest unknown destroy of each
//!    version is kept.
//!
//! Moreover, each unknown operation is placed as late as possible. A filler can be postponed until an operation that needs
//! a certain version, a write (whose version the filler shifts), or a delete (whose effect the filler would undo), whether
//! that operation is unknown or not. An unknown delete or destroy can be postponed until the first read that finds
//! nothing, and an unknown undelete until the first read that finds the value again. If anything else comes first, the
//! unknown operation is not needed. So unknown operations are not moves of the search: each is part of the move that needs it.

use std::collections::HashMap;

use crate::register::{Act, Register};

/// An operation that did take effect, between `invoked_us` and `returned_us`.
#[derive(Debug, Clone, Copy)]
pub struct Step {
    pub invoked_us: u64,
    /// Never `u64::MAX`, because an operation that is not known to have taken effect need not be placed.
    pub returned_us: u64,
    pub what: StepKind,
}

#[derive(Debug, Clone, Copy)]
pub enum StepKind {
    /// `value` is `None` if no linearizable read returned it. `before` is the version that must be current
    /// before the write.
    Write {
        value: Option<u64>,
        before: Required,
    },
    Delete,
    Undelete {
        version: u64,
    },
    Destroy {
        version: u64,
    },
    Read {
        value: Option<u64>,
        version: Option<u64>,
    },
}

/// The version that must be current before a write, derived from its check-and-set and its answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Required {
    Any,
    Exactly(u64),
    /// The check-and-set and the version in the answer exclude each other.
    Contradictory,
}

#[derive(Debug, Default)]
pub struct Problem {
    /// The operations that must be placed, sorted by `invoked_us`.
    pub steps: Vec<Step>,
    /// For each index in `steps`, the lowest version that this step or a later one needs to find.
    pub needed_from: Vec<u64>,
    /// For each value, the index in `steps` of the last read that returned it.
    pub last_read: HashMap<u64, u32>,
    /// The versions up to which it can be useful to place fillers before a delete or a write, ascending.
    /// These are the versions at which a read found nothing, the versions that an unknown check-and-set would
    /// make (it fits nowhere else), and the versions around one that an undelete or a destroy names (which
    /// then hits or misses it).
    pub stops: Vec<u64>,
    /// Whether any operation on the register mentions a version.
    pub versioned: bool,
    /// Whether the register has any undelete or destroy, which are the changes that name a version.
    pub can_undelete: bool,
    /// The ascending send times of the *fillers*: writes with an unknown outcome whose value was never read.
    pub fillers: Vec<u64>,
    /// The earliest send time of a filler with check-and-set, for each expected version.
    pub cas_fillers: HashMap<u64, u64>,
    /// The send times of deletes with an unknown outcome, ascending.
    pub deletes: Vec<u64>,
    /// For each version, the send times of undeletes with an unknown outcome, ascending.
    pub undeletes: HashMap<u64, Vec<u64>>,
    /// For each version, the earliest send time of a destroy with an unknown outcome. A second destroy would
    /// change nothing.
    pub destroys: HashMap<u64, u64>,
}

impl StepKind {
    /// Returns the highest version at which the step can still be placed.
    pub fn needs(&self) -> u64 {
        match self {
            Self::Write { before: Required::Exactly(version), .. } => *version,
            Self::Read { version: Some(version), .. } => *version,
            _ => u64::MAX,
        }
    }
}

impl Problem {
    /// Sorts the register's operations into steps, which must be placed, and unknown operations, which may be.
    #[must_use]
    pub fn of(register: &Register<'_>) -> Self {
        let versioned = register.is_versioned();
        let can_undelete = register.marks.iter().any(|mark| mark.act != Act::Delete);
        let mut problem = Self { versioned, can_undelete, ..Self::default() };

        for write in &register.writes {
            if let Some(returned_us) = write.effective_by_us() {
                let told = write.acknowledged_version.or(write.seen.and_then(|seen| seen.version));
                let what = StepKind::Write {
                    value: write.seen.map(|_| write.value),
                    before: required(write.cas, told),
                };
                problem.steps.push(Step { invoked_us: write.invoked_us, returned_us, what });
            } else if let Some(cas) = write.cas {
                let earliest = problem.cas_fillers.entry(cas).or_insert(write.invoked_us);
                *earliest = write.invoked_us.min(*earliest);
            } else if versioned {
                problem.fillers.push(write.invoked_us);
            }
        }

        for mark in &register.marks {
            let invoked_us = mark.invoked_us;
            match (mark.acknowledged_us, mark.act) {
                (Some(returned_us), Act::Delete) => {
                    problem.steps.push(Step { invoked_us, returned_us, what: StepKind::Delete });
                }
                (Some(returned_us), Act::Undelete { version }) => {
                    problem.steps.push(Step {
                        invoked_us,
                        returned_us,
                        what: StepKind::Undelete { version },
                    });
                }
                (Some(returned_us), Act::Destroy { version }) => {
                    problem.steps.push(Step { invoked_us, returned_us, what: StepKind::Destroy { version } });
                }
                (None, Act::Destroy { version }) => {
                    let earliest = problem.destroys.entry(version).or_insert(invoked_us);
                    *earliest = invoked_us.min(*earliest);
                }
                (None, Act::Delete) => problem.deletes.push(invoked_us),
                (None, Act::Undelete { version }) => {
                    problem.undeletes.entry(version).or_default().push(invoked_us);
                }
            }
        }

        for read in register.linearizable_reads() {
            problem.steps.push(Step {
                invoked_us: read.operation.invoked_us,
                returned_us: read.operation.returned_us,
                what: StepKind::Read { value: read.value, version: read.version },
            });
        }

        problem.find_stops();
        problem.sort();
        problem
    }

    /// Collects the versions for [`Problem::stops`].
    fn find_stops(&mut self) {
        for step in &self.steps {
            match step.what {
                StepKind::Read { value: None, version: Some(version) } => self.stops.push(version),
                StepKind::Undelete { version } | StepKind::Destroy { version } => {
                    self.stops.extend(around(version))
                }
                _ => {}
            }
        }
        self.stops.extend(self.undeletes.keys().flat_map(|&version| around(version)));
        self.stops.extend(self.destroys.keys().flat_map(|&version| around(version)));
        self.stops.extend(self.cas_fillers.keys().map(|&version| version.saturating_add(1)));

        self.stops.sort_unstable();
        self.stops.dedup();
    }

    /// Sorts the steps and the unknown operations by time, and fills `needed_from` and `last_read`.
    fn sort(&mut self) {
        self.steps.sort_by_key(|step| (step.invoked_us, step.returned_us));
        self.fillers.sort_unstable();
        self.deletes.sort_unstable();
        self.undeletes.values_mut().for_each(|invoked| invoked.sort_unstable());

        self.needed_from = vec![u64::MAX; self.steps.len() + 1];
        for (at, step) in self.steps.iter().enumerate().rev() {
            self.needed_from[at] = self.needed_from[at + 1].min(step.what.needs());
            if let StepKind::Read { value: Some(value), .. } = step.what {
                let at = u32::try_from(at).expect("a register has fewer operations than 2^32");
                self.last_read.entry(value).or_insert(at);
            }
        }
    }
}

/// Returns `version` and its two neighbours. The lower neighbour matters because a write on top of it makes
/// `version`. The upper neighbour matters because a delete there is not undone by an undelete of `version`.
fn around(version: u64) -> std::ops::RangeInclusive<u64> {
    version.saturating_sub(1)..=version.saturating_add(1)
}

/// Derives the version before a write from its check-and-set and from the version that the server reported.
fn required(cas: Option<u64>, told: Option<u64>) -> Required {
    match (cas, told) {
        (None, None) => Required::Any,
        (Some(cas), None) => Required::Exactly(cas),
        (_, Some(0)) => Required::Contradictory,
        (Some(cas), Some(told)) if cas != told - 1 => Required::Contradictory,
        (_, Some(told)) => Required::Exactly(told - 1),
    }
}
