//! The cache's state for one query, and the log of changes that may invalidate it.

use std::collections::VecDeque;
use std::time::{Duration, SystemTime};

use tokio::time::Instant;

use super::answer::Answer;
use super::backoff::Backoff;
use super::fault::Fault;

/// The first pause before a failed request is repeated. Deliveries use the same backoff after a failed read, so
/// that each of their retries finds a newer result.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// The length of the change log. If more changes arrive while a request is in flight, the request is
/// repeated.
const CHANGES_KEPT: usize = 256;

pub struct Entry {
    pub answer: Option<Answer>,
    /// The failure of the last request.
    pub fault: Option<Fault>,
    /// Whether a request has completed since the entry was created. It is reset when the answer is found to
    /// have expired or been revoked.
    pub is_settled: bool,
    /// When the cluster gave the answer, or `None` if the answer was loaded from disk.
    pub read_at: Option<Instant>,
    /// When the request for the current answer began.
    pub asked_at: Option<Instant>,
    /// Whether a change may have affected the answer since it was read.
    pub is_invalidated: bool,
    /// When the next request is due.
    pub due: Instant,
    /// Whether the maintenance task has a request for this entry queued or in flight.
    pub is_busy: bool,
    pub backoff: Backoff,
    /// When the answer was last saved, or `None` if the saved copy is missing or outdated.
    pub saved_at: Option<Instant>,
    /// When the entry was last requested. The proxy evicts the least recently used entries.
    pub used_at: Instant,
}

impl Entry {
    pub fn new() -> Self {
        let now = Instant::now();
        Self {
            answer: None,
            fault: None,
            is_settled: false,
            read_at: None,
            asked_at: None,
            is_invalidated: true,
            due: now,
            is_busy: false,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
            saved_at: None,
            used_at: now,
        }
    }

    /// Returns the paths whose changes affect this entry. If the entry has no answer, they are taken from its
    /// last failure.
    pub fn paths(&self) -> &[String] {
        match (&self.answer, &self.fault) {
            (Some(answer), _) => answer.watched_paths(),
            (None, Some(fault)) => &fault.paths,
            (None, None) => &[],
        }
    }

    pub fn has_lease(&self) -> bool {
        self.answer.as_ref().is_some_and(|answer| answer.lease.is_some())
    }

    /// Whether the entry can be checked for changes without replacing a credential that is in use.
    pub fn can_be_checked(&self) -> bool {
        self.has_lease() || self.answer.as_ref().is_none_or(Answer::can_be_checked)
    }

    /// Schedules a new read, or a lookup of the lease or certificate, no later than `due`. A cached credential is
    /// replaced only if that lookup shows that it can no longer be used.
    pub fn invalidate(&mut self, due: Instant) {
        if self.can_be_checked() {
            self.is_invalidated = true;
            self.due = self.due.min(due);
        }
    }
}

/// Recent changes, so that a response can be checked against those that arrived while its request was in flight.
#[derive(Default)]
pub struct ChangeLog {
    /// The changed paths, oldest first. `None` means that anything may have changed.
    latest: VecDeque<Option<String>>,
    /// The number of changes ever added, including those that were dropped from `latest`.
    count: usize,
}

/// The position in the change log, and the time, at which a request began.
#[derive(Clone, Copy)]
pub struct Mark {
    changes: usize,
    pub(super) at: Instant,
}

impl Mark {
    /// Returns the wall-clock time at which the request began.
    pub fn time(self) -> SystemTime {
        SystemTime::now() - self.at.elapsed()
    }
}

impl ChangeLog {
    /// Records a change at `path`. `None` means that anything may have changed.
    pub fn add(&mut self, path: Option<&str>) {
        if self.latest.len() == CHANGES_KEPT {
            self.latest.pop_front();
        }
        self.latest.push_back(path.map(str::to_owned));
        self.count += 1;
    }

    pub fn mark(&self) -> Mark {
        Mark { changes: self.count, at: Instant::now() }
    }

    /// Whether a change after `since` may affect one of `paths`. Also true if the log no longer reaches back
    /// that far.
    pub fn may_affect(&self, since: Mark, paths: &[String]) -> bool {
        let count = self.count - since.changes;
        let affects = |changed: &Option<String>| changed.as_ref().is_none_or(|path| affects_any(path, paths));
        count > self.latest.len() || self.latest.iter().rev().take(count).any(affects)
    }
}

/// Whether a change of the secret at `changed` may affect a request for one of the paths in `asked`. A path
/// that ends with a slash is a listed folder, or the folder of an environment.
pub fn affects_any(changed: &str, asked: &[String]) -> bool {
    let metadata = changed.replacen("/data/", "/metadata/", 1);
    asked.iter().any(|asked| {
        changed == asked
            || metadata == *asked
            || (asked.ends_with('/') && (metadata.starts_with(asked) || changed.starts_with(asked)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_about_the_secret_and_the_lists_that_have_it() {
        let affects_any = |changed: &str, asked: &str| affects_any(changed, &[asked.to_owned()]);
        assert!(affects_any("secret/data/a/b", "secret/data/a/b"));
        assert!(affects_any("secret/data/a/b", "secret/metadata/a/"));
        assert!(affects_any("secret/data/a/b", "secret/metadata/a/b"));
        assert!(affects_any("secret/data/a/b", "secret/data/a/"));
        assert!(!affects_any("secret/data/ab", "secret/metadata/a/"));
        assert!(!affects_any("secret/data/a", "secret/data/a/b"));
    }

    #[test]
    fn a_change_during_a_request_is_not_missed() {
        let (mut changes, paths) = (ChangeLog::default(), ["a".to_owned()]);
        changes.add(Some("a"));
        let mark = changes.mark();
        changes.add(Some("b"));
        assert!(!changes.may_affect(mark, &paths));
        changes.add(Some("a"));
        assert!(changes.may_affect(mark, &paths));
        (0..CHANGES_KEPT).for_each(|_| changes.add(Some("b")));
        assert!(changes.may_affect(mark, &paths) && !changes.may_affect(changes.mark(), &paths));
    }
}
