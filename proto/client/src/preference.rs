//! The node that a client asks first, and when it looks for a better one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// A client that lives shorter would gain nothing by measuring.
const FIRST_SURVEY: Duration = Duration::from_secs(2);
const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// While only stale answers are to be had.
const CUT_OFF_SURVEY_INTERVAL: Duration = Duration::from_secs(5);

/// Shared by the clones of a client.
pub(crate) struct Preference {
    pub node: AtomicUsize,
    created: Instant,
    /// When the last survey began, after `created`. 0: none has.
    surveyed_ms: AtomicU64,
    /// The last answer was stale, and no other node was found.
    pub is_cut_off: AtomicBool,
}

impl Preference {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            node: 0.into(),
            created: Instant::now(),
            surveyed_ms: 0.into(),
            is_cut_off: false.into(),
        })
    }

    /// Prefers `to`, unless another node than `from` was chosen meanwhile.
    pub fn replace(&self, from: usize, to: usize) {
        let _was_chosen = self.node.compare_exchange(from, to, Ordering::Relaxed, Ordering::Relaxed).is_ok();
    }

    /// True for one caller, when a survey is due.
    pub fn claim_survey(&self) -> bool {
        let (last_ms, now) = (self.surveyed_ms.load(Ordering::Relaxed), self.created.elapsed());
        let pause = match last_ms {
            0 => FIRST_SURVEY,
            _ if self.is_cut_off.load(Ordering::Relaxed) => CUT_OFF_SURVEY_INTERVAL,
            _ => SURVEY_INTERVAL,
        };
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        now >= Duration::from_millis(last_ms) + pause
            && self.surveyed_ms.swap(now_ms, Ordering::Relaxed) == last_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn surveys_are_rare_and_none_is_made_for_a_short_command() {
        let preference = Preference::new();
        for (pause, is_due) in
            [(Duration::ZERO, false), (FIRST_SURVEY, true), (FIRST_SURVEY, false), (SURVEY_INTERVAL, true)]
        {
            tokio::time::advance(pause).await;
            assert_eq!(preference.claim_survey(), is_due);
        }
    }
}
