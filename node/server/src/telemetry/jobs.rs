//! The one record of how a node's periodic jobs fare. `doctor` and the receivers of findings report a job that
//! keeps failing (`doctor/routes/jobs.rs`).
//!
//! Every task is started with a [`Job`], and notes each outcome there instead of logging it, unless its
//! failures have a finding of their own.

use std::sync::{Arc, Weak};
use std::time::Duration;

use conclave_runtime::clock::wall_clock_ms;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::failure::Failure;
use crate::raft::{MembershipError, PeerError, ProposeError};
use crate::telemetry::metrics;

/// How long a job must go on failing before it is reported.
const PATIENCE: Duration = Duration::from_secs(20);
/// The patience with errors that should pass by themselves. Only time in which all members serve counts.
const PASSING_PATIENCE: Duration = Duration::from_secs(600);
/// How long a job that works on many items must have had no failure before it counts as working again.
const QUIET: Duration = Duration::from_secs(30);
const ERROR_CHARS_MAX: usize = 500;

/// Why one attempt of a job has failed. The texts are logged, so they contain no secret.
pub enum JobError {
    /// Another change came in between.
    Conflict,
    /// The cluster cannot do the work now: it has no leader, is sealed or busy, or a member is down.
    Passing(String),
    /// The job will probably fail until somebody removes the cause.
    Lasting(String),
}

impl JobError {
    pub fn lasting(error: impl ToString) -> Self {
        Self::Lasting(error.to_string())
    }
}

impl From<Failure> for JobError {
    fn from(failure: Failure) -> Self {
        let is_unavailable = matches!(failure.status(), 503 | 504);
        if is_unavailable || matches!(failure, Failure::Fenced | Failure::NoSpace(_)) {
            Self::Passing(failure.to_string())
        } else {
            Self::lasting(failure)
        }
    }
}

impl From<conclave_kernel::Error> for JobError {
    fn from(error: conclave_kernel::Error) -> Self {
        Failure::from(error).into()
    }
}

impl From<ProposeError> for JobError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::TooLarge => Self::lasting(error),
            ProposeError::NotTaken | ProposeError::Unknown | ProposeError::Overloaded => {
                Self::Passing(error.to_string())
            }
        }
    }
}

impl From<MembershipError> for JobError {
    fn from(error: MembershipError) -> Self {
        Self::Passing(error.to_string())
    }
}

impl From<PeerError> for JobError {
    fn from(error: PeerError) -> Self {
        Self::Passing(error.to_string())
    }
}

/// A job that is not known to work, as its node describes it to other members.
#[derive(Serialize, Deserialize)]
pub struct JobStatus {
    pub name: String,
    /// Whether the job moves with the leadership.
    pub is_leaders: bool,
    /// `None` if the job has not run yet, or has not failed for long enough to be reported.
    pub failure: Option<JobFailure>,
}

#[derive(Serialize, Deserialize)]
pub struct JobFailure {
    pub since_ms: u64,
    pub error: String,
}

/// All jobs of one node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Jobs(Arc<Mutex<Vec<Weak<Record>>>>);

/// One job. Its record ends when the last clone is dropped.
#[derive(Clone)]
pub struct Job {
    record: Arc<Record>,
    jobs: Jobs,
}

struct Record {
    /// What the job does, such as "rotating the keyring". Findings, logs and metrics show this name.
    name: &'static str,
    is_leaders: bool,
    state: Mutex<State>,
}

enum State {
    Untried,
    Working,
    Failing(Streak),
    /// The job's task has panicked at this time.
    Crashed(u64),
}

/// Failures without a success between them.
struct Streak {
    since_ms: u64,
    first: Instant,
    last: Instant,
    error: String,
    is_passing: bool,
}

impl Streak {
    fn is_reported(&self) -> bool {
        let patience = if self.is_passing { PASSING_PATIENCE } else { PATIENCE };
        self.last - self.first >= patience
    }
}

impl Jobs {
    /// Adds a job that this node does for itself.
    pub fn add_own(&self, name: &'static str) -> Job {
        self.add(name, false)
    }

    /// Adds a job that this node does while it leads.
    pub fn add_leaders(&self, name: &'static str) -> Job {
        self.add(name, true)
    }

    fn add(&self, name: &'static str, is_leaders: bool) -> Job {
        let record = Arc::new(Record { name, is_leaders, state: Mutex::new(State::Untried) });
        let mut records = self.0.lock();
        records.retain(|record| record.strong_count() > 0);
        records.push(Arc::downgrade(&record));
        Job { record, jobs: self.clone() }
    }

    fn records(&self) -> Vec<Arc<Record>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Forgets outcomes that say nothing about their jobs. Unless this node `leads`, it forgets the outcomes of
    /// the leader's jobs. Unless `all_serve`, it forgets passing failures, because an outage has its own findings.
    pub fn review(&self, leads: bool, all_serve: bool) {
        for record in self.records() {
            let mut state = record.state.lock();
            let has_moved = record.is_leaders && !leads && !matches!(*state, State::Crashed(_));
            let is_excused = !all_serve && matches!(&*state, State::Failing(streak) if streak.is_passing);
            if has_moved || is_excused {
                *state = State::Untried;
            }
        }
    }

    /// Lists the jobs that are not known to work. The leader's jobs are listed only if this node `leads`.
    pub fn statuses(&self, leads: bool) -> Vec<JobStatus> {
        let mut statuses = Vec::new();
        for record in self.records().iter().filter(|record| leads || !record.is_leaders) {
            let failure = match &*record.state.lock() {
                State::Working => continue,
                State::Failing(streak) if streak.is_reported() => {
                    Some(JobFailure { since_ms: streak.since_ms, error: streak.error.clone() })
                }
                State::Untried | State::Failing(_) => None,
                State::Crashed(since_ms) => Some(JobFailure {
                    since_ms: *since_ms,
                    error: "its task has crashed, which is a bug, and runs again only after a restart"
                        .to_owned(),
                }),
            };
            statuses.push(JobStatus { name: record.name.to_owned(), is_leaders: record.is_leaders, failure });
        }
        statuses
    }
}

impl Job {
    /// Adds another job of the same node or leader, for work that fails independently of this job.
    pub fn sibling(&self, name: &'static str) -> Self {
        self.jobs.add(name, self.record.is_leaders)
    }

    /// Notes the outcome of one attempt, and returns its value.
    pub fn note<T>(&self, outcome: Result<T, impl Into<JobError>>) -> Option<T> {
        match outcome {
            Ok(value) => {
                self.succeed();
                Some(value)
            }
            Err(error) => {
                self.fail(error);
                None
            }
        }
    }

    /// Notes that the job has done its work, or has found none to do.
    pub fn succeed(&self) {
        let mut state = self.record.state.lock();
        match &*state {
            // A part of the task may outlive the crash.
            State::Crashed(_) => return,
            State::Failing(streak) if !streak.is_passing || streak.is_reported() => {
                tracing::info!(job = self.record.name, "a job works again");
            }
            _ => {}
        }
        *state = State::Working;
    }

    /// Notes a success unless the job has failed lately. This is for a job that works on many items, where the
    /// success of one item must not hide that another keeps failing.
    pub fn succeed_if_quiet(&self) {
        let has_just_failed =
            matches!(&*self.record.state.lock(), State::Failing(streak) if streak.last.elapsed() < QUIET);
        if !has_just_failed {
            self.succeed();
        }
    }

    /// Counts, logs and records a failed attempt.
    pub fn fail(&self, error: impl Into<JobError>) {
        let job = self.record.name;
        let (error, is_passing, why) = match error.into() {
            JobError::Conflict => {
                ("concurrent changes keep conflicting with it".to_owned(), true, "conflict")
            }
            JobError::Passing(error) => (error, true, "error"),
            JobError::Lasting(error) => (error, false, "error"),
        };
        let error: String = error.chars().take(ERROR_CHARS_MAX).collect();
        metrics::background_failure(job, why);

        let mut state = self.record.state.lock();
        let is_repeated = matches!(&*state, State::Failing(streak) if streak.error == error);
        if is_passing || is_repeated {
            tracing::debug!(job, error, "a job has failed, and is retried");
        } else {
            tracing::warn!(job, error, "a job has failed, and is retried");
        }

        let now = Instant::now();
        match &mut *state {
            State::Crashed(_) => {}
            State::Failing(streak) if streak.is_passing == is_passing => {
                streak.last = now;
                streak.error = error;
            }
            // An election in between neither ends a lasting failure nor hides its error.
            State::Failing(_) if is_passing => {}
            _ => {
                let since_ms = wall_clock_ms();
                *state = State::Failing(Streak { since_ms, first: now, last: now, error, is_passing });
            }
        }
    }

    /// Notes that the job's task has panicked.
    pub fn crash(&self) {
        *self.record.state.lock() = State::Crashed(wall_clock_ms());
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn errors(jobs: &Jobs) -> Vec<String> {
        jobs.statuses(true).into_iter().filter_map(|status| Some(status.failure?.error)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_reported_once_it_has_lasted_and_until_a_success() {
        let jobs = Jobs::default();
        let job = jobs.add_own("testing");
        job.fail(JobError::lasting("first"));
        advance(PATIENCE).await;
        assert!(errors(&jobs).is_empty(), "one failure proves nothing");

        job.fail(JobError::lasting("second"));
        job.fail(Failure::Sealed);
        jobs.review(false, false);
        job.succeed_if_quiet();
        assert_eq!(errors(&jobs), ["second"]);

        advance(QUIET).await;
        job.succeed_if_quiet();
        assert!(jobs.statuses(true).is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_passing_failure_is_reported_only_if_it_lasts_while_all_members_serve() {
        let jobs = Jobs::default();
        let job = jobs.add_own("testing");
        for (all_serve, count) in [(false, 0), (true, 1)] {
            job.fail(ProposeError::NotTaken);
            advance(PASSING_PATIENCE).await;
            jobs.review(true, all_serve);
            job.fail(ProposeError::NotTaken);
            assert_eq!(errors(&jobs).len(), count);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_ends_with_the_leadership_and_a_crash_with_the_job() {
        let jobs = Jobs::default();
        let job = jobs.add_leaders("testing");
        job.fail(JobError::lasting("broken"));
        advance(PATIENCE).await;
        job.fail(JobError::lasting("broken"));
        assert!(jobs.statuses(false).is_empty());
        jobs.review(false, true);
        assert!(errors(&jobs).is_empty());

        job.crash();
        jobs.review(false, true);
        assert_eq!(errors(&jobs).len(), 1);
        drop(job);
        assert!(jobs.statuses(true).is_empty());
    }
}
