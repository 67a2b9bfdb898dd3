//! What a cache knows about one question, and which changes concern it.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::answer::Answer;
use super::backoff::Backoff;
use super::fault::Fault;

/// As the pauses of deliveries, so that each of their attempts finds a newer one.
const RETRY_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// If more come while a request is under way, it is repeated.
const CHANGES_KEPT: usize = 256;

pub struct Entry {
    pub answer: Option<Answer>,
    /// Of the last attempt.
    pub fault: Option<Fault>,
    /// The cluster has been asked since it began, or since its answer was found to have ended.
    pub is_asked: bool,
    /// When the cluster gave the answer; `None`: it comes from disk.
    pub read_at: Option<Instant>,
    /// A change may concern it, and it was not read since.
    pub is_doubted: bool,
    /// When the cluster is to be asked again.
    pub due: Instant,
    pub is_busy: bool,
    pub backoff: Backoff,
    pub saved_at: Option<Instant>,
    pub used_at: Instant,
}

impl Entry {
    pub fn new() -> Self {
        let now = Instant::now();
        Self {
            answer: None,
            fault: None,
            is_asked: false,
            read_at: None,
            is_doubted: true,
            due: now,
            is_busy: false,
            backoff: Backoff::new(RETRY_MIN, RETRY_MAX),
            saved_at: None,
            used_at: now,
        }
    }

    pub fn paths(&self) -> &[String] {
        let of_answer = self.answer.as_ref().map(|answer| answer.paths.as_slice());
        of_answer.or_else(|| Some(&self.fault.as_ref()?.paths)).unwrap_or_default()
    }

    pub fn has_lease(&self) -> bool {
        self.answer.as_ref().is_some_and(|answer| answer.lease.is_some())
    }

    /// Has it read again, or its lease looked up, by this time. Nothing is made anew for a doubt.
    pub fn doubt(&mut self, due: Instant) {
        if self.has_lease() || self.answer.as_ref().is_none_or(Answer::only_reads) {
            self.is_doubted = true;
            self.due = self.due.min(due);
        }
    }
}

/// The latest changes, for answers that were under way when they came.
#[derive(Default)]
pub struct Changes {
    /// `None`: anything may have changed.
    latest: VecDeque<Option<String>>,
    count: usize,
}

/// How many changes were known when a request began.
#[derive(Clone, Copy)]
pub struct Mark(usize);

impl Changes {
    pub fn add(&mut self, path: Option<&str>) {
        if self.latest.len() == CHANGES_KEPT {
            self.latest.pop_front();
        }
        self.latest.push_back(path.map(str::to_owned));
        self.count += 1;
    }

    pub fn mark(&self) -> Mark {
        Mark(self.count)
    }

    /// Whether a change since then may concern one of these paths.
    pub fn concern(&self, since: Mark, paths: &[String]) -> bool {
        let count = self.count - since.0;
        let concerns = |changed: &Option<String>| changed.as_ref().is_none_or(|path| is_about(path, paths));
        count > self.latest.len() || self.latest.iter().rev().take(count).any(concerns)
    }
}

/// Whether a change of the secret at `changed` may change the answer to a request for one of `asked`, which may be folders.
pub fn is_about(changed: &str, asked: &[String]) -> bool {
    let metadata = changed.replacen("/data/", "/metadata/", 1);
    asked.iter().any(|asked| {
        changed == asked || metadata == *asked || (asked.ends_with('/') && metadata.starts_with(asked))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_about_the_secret_and_the_lists_that_have_it() {
        let is_about = |changed: &str, asked: &str| is_about(changed, &[asked.to_owned()]);
        assert!(is_about("secret/data/a/b", "secret/data/a/b"));
        assert!(is_about("secret/data/a/b", "secret/metadata/a/"));
        assert!(is_about("secret/data/a/b", "secret/metadata/a/b"));
        assert!(!is_about("secret/data/ab", "secret/metadata/a/"));
        assert!(!is_about("secret/data/a", "secret/data/a/b"));
    }

    #[test]
    fn a_change_during_a_request_is_not_missed() {
        let (mut changes, paths) = (Changes::default(), ["a".to_owned()]);
        changes.add(Some("a"));
        let mark = changes.mark();
        changes.add(Some("b"));
        assert!(!changes.concern(mark, &paths));
        changes.add(Some("a"));
        assert!(changes.concern(mark, &paths));
        (0..CHANGES_KEPT).for_each(|_| changes.add(Some("b")));
        assert!(changes.concern(mark, &paths) && !changes.concern(changes.mark(), &paths));
    }
}
