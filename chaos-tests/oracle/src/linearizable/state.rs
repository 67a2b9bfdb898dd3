//! The model of one secret under the rules of KV: its newest version, that version's value, and whether it is deleted.

use super::problem::{Problem, Required, StepKind};

/// One secret at one moment, and how many of the unknown operations were used to get here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct State {
    pub register: Content,
    pub used: Used,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Content {
    version: u64,
    newest: Newest,
    deleted: bool,
}

/// The data of the newest version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Newest {
    /// The secret has never been written.
    Nothing,
    Value(u64),
    /// A value that no remaining read returns.
    Unseen,
    /// A version whose data was destroyed.
    Gone,
}

/// How many unknown operations of each kind have been placed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Used {
    fillers: usize,
    deletes: usize,
    /// Counts only undeletes of the newest version, because those of older versions have no effect any more.
    undeletes: usize,
}

impl Newest {
    fn of(value: Option<u64>) -> Self {
        value.map_or(Self::Unseen, Self::Value)
    }
}

impl Used {
    /// Returns whether a state that has used `self` still has every option of a state that has used `other`.
    pub fn at_most(&self, other: &Self) -> bool {
        self.fillers <= other.fillers && self.deletes <= other.deletes && self.undeletes <= other.undeletes
    }
}

impl State {
    pub const EMPTY: Self = Self {
        register: Content { version: 0, newest: Newest::Nothing, deleted: false },
        used: Used { fillers: 0, deletes: 0, undeletes: 0 },
    };

    pub fn version(&self) -> u64 {
        self.register.version
    }

    /// Returns the value of the newest version, even if that version is deleted, unless no remaining read returns it.
    pub fn value(&self) -> Option<u64> {
        match self.register.newest {
            Newest::Value(value) => Some(value),
            Newest::Nothing | Newest::Unseen | Newest::Gone => None,
        }
    }

    /// Forgets the value after its last read. States that differ only in such a value behave alike from then
    /// on.
    pub fn without_value(mut self) -> Self {
        if self.value().is_some() {
            self.register.newest = Newest::Unseen;
        }
        self
    }

    pub fn is_deleted(&self) -> bool {
        self.register.deleted
    }

    /// Resets the version, for histories that never mention versions.
    pub fn without_version(mut self) -> Self {
        self.register.version = 0;
        self
    }

    /// Returns whether the register shows a value that no remaining read returns.
    pub fn is_unseen(&self) -> bool {
        self.register.newest == Newest::Unseen && !self.register.deleted
    }

    /// Returns whether a read of the register in this state gives this value and version.
    pub fn answers(&self, value: Option<u64>, version: Option<u64>) -> bool {
        let content = &self.register;
        let found = match (content.deleted, content.newest, value) {
            (true, _, None) | (false, Newest::Nothing | Newest::Gone, None) => true,
            (false, Newest::Value(newest), Some(value)) => newest == value,
            _ => false,
        };
        found && version.is_none_or(|version| version == content.version)
    }

    /// Appends to `out` the states in which the step `what` can leave the register, beginning with those that
    /// use the fewest unknown operations. Unknown operations that were sent after `by_us` cannot be placed
    /// here. `needed` is the lowest version that a remaining step needs, so fillers must not go beyond it.
    pub fn after(self, what: StepKind, problem: &Problem, by_us: u64, needed: u64, out: &mut Vec<Self>) {
        match what {
            StepKind::Write { before: Required::Contradictory, .. } => {}
            StepKind::Write { value, before: Required::Exactly(version) } => {
                let filled = version
                    .checked_sub(self.version())
                    .and_then(|missing| self.filled(missing, problem, by_us));
                out.extend(filled.map(|state| state.written(Newest::of(value))));
            }
            StepKind::Write { value, before: Required::Any } => {
                self.with_fillers(problem, by_us, needed, out, |state| {
                    Some(state.written(Newest::of(value)))
                });
            }
            StepKind::Delete => self.with_fillers(problem, by_us, needed, out, |state| Some(state.deleted())),
            StepKind::Undelete { version } => {
                out.push(if version == self.version() { self.undeleted() } else { self });
            }
            StepKind::Destroy { version } => self.with_fillers(problem, by_us, needed, out, |state| {
                Some(if version == state.version() { state.destroyed() } else { state })
            }),
            StepKind::Read { value: Some(value), version } => {
                let state = self.aided_by_undelete(problem, by_us);
                out.extend(state.filter(|state| state.answers(Some(value), version)));
            }
            StepKind::Read { value: None, version: Some(version) } => {
                let missing = version.checked_sub(self.version());
                let state = missing.and_then(|missing| self.filled(missing, problem, by_us));
                out.extend(state.and_then(|state| state.aided_by_delete(problem, by_us)));
                out.extend(state.and_then(|state| state.aided_by_destruction(problem, by_us)));
            }
            StepKind::Read { value: None, version: None } => {
                self.with_fillers(problem, by_us, needed, out, |state| state.aided_by_delete(problem, by_us));
                self.with_fillers(problem, by_us, needed, out, |state| {
                    state.aided_by_destruction(problem, by_us)
                });
            }
        }
    }

    /// Appends to `out` the result of `then` for this state, and for each later version in [`Problem::stops`]
    /// that fillers can reach.
    fn with_fillers(
        self,
        problem: &Problem,
        by_us: u64,
        needed: u64,
        out: &mut Vec<Self>,
        then: impl Fn(Self) -> Option<Self>,
    ) {
        out.extend(then(self));

        // Fillers are useless if no remaining step needs a version, and no undelete or destroy names one.
        if needed == u64::MAX && !problem.can_undelete {
            return;
        }

        let later_stops = &problem.stops[problem.stops.partition_point(|&stop| stop <= self.version())..];
        let mut state = self;
        for stop in later_stops.iter().take_while(|&&stop| stop <= needed) {
            let Some(filled) = state.filled(stop - state.version(), problem, by_us) else { break };
            state = filled;
            out.extend(then(state));
        }
    }

    /// Raises the version by `versions`, placing one filler for each. Returns `None` if too few unused fillers had
    /// been sent by `by_us`.
    fn filled(self, versions: u64, problem: &Problem, by_us: u64) -> Option<Self> {
        let mut state = self;
        for _ in 0..versions {
            let by_cas = problem.cas_fillers.get(&state.version()).is_some_and(|&invoked| invoked <= by_us);
            if !by_cas {
                let invoked_us = *problem.fillers.get(state.used.fillers)?;
                if invoked_us > by_us {
                    return None;
                }
                state.used.fillers += 1;
            }
            state = state.written(Newest::Unseen);
        }
        Some(state)
    }

    fn written(mut self, newest: Newest) -> Self {
        self.register = Content { version: self.register.version + 1, newest, deleted: false };
        self.used.undeletes = 0;
        self
    }

    fn deleted(mut self) -> Self {
        self.register.deleted = self.register.newest != Newest::Nothing;
        self
    }

    fn undeleted(mut self) -> Self {
        self.register.deleted = false;
        self
    }

    fn destroyed(mut self) -> Self {
        if self.register.newest != Newest::Nothing {
            self.register.newest = Newest::Gone;
        }
        self
    }

    /// Places an unknown destroy of the newest version. Returns `None` if there is no such destroy, or if the
    /// register shows nothing anyway, so that none is needed.
    fn aided_by_destruction(self, problem: &Problem, by_us: u64) -> Option<Self> {
        let asked = problem.destroys.get(&self.version()).is_some_and(|&invoked| invoked <= by_us);
        (asked && !self.answers(None, None)).then(|| self.destroyed())
    }

    /// Makes the register show nothing, by an unknown delete if necessary. Returns `None` if a delete is
    /// necessary and no unused one had been sent by `by_us`.
    fn aided_by_delete(mut self, problem: &Problem, by_us: u64) -> Option<Self> {
        if !self.answers(None, None) {
            let invoked_us = *problem.deletes.get(self.used.deletes)?;
            if invoked_us > by_us {
                return None;
            }
            self.used.deletes += 1;
            self = self.deleted();
        }
        Some(self)
    }

    /// Makes a deleted version visible, by an unknown undelete if necessary. Returns `None` if an undelete is
    /// necessary and no unused one had been sent by `by_us`.
    fn aided_by_undelete(mut self, problem: &Problem, by_us: u64) -> Option<Self> {
        if self.register.deleted {
            let undeletes = problem.undeletes.get(&self.version())?;
            let invoked_us = *undeletes.get(self.used.undeletes)?;
            if invoked_us > by_us {
                return None;
            }
            self.used.undeletes += 1;
            self = self.undeleted();
        }
        Some(self)
    }
}
