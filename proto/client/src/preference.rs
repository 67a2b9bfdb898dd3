//! The node that a client asks first, and when it looks for a better one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// The delay before the first survey of the nodes. A client that lives for a shorter time would gain nothing
/// from measuring.
const FIRST_SURVEY: Duration = Duration::from_secs(2);
const SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// The interval between surveys while the client gets only stale answers.
const CUT_OFF_SURVEY_INTERVAL: Duration = Duration::from_secs(5);

/// The preferred node and the schedule of surveys, which the clones of a client share.
pub(crate) struct Preference {
    /// The position of the preferred node among the client's addresses.
    pub node: AtomicUsize,
    created: Instant,
    /// When the last survey began, in milliseconds after `created`, or 0 if there was none yet.
    surveyed_ms: AtomicU64,
    /// Whether the last answer was stale, and no node that serves was found.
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

    /// Returns true if a survey is due, but only to one caller, which must then run it.
    pub fn claim_survey(&self) -> bool {
        let last_ms = self.surveyed_ms.load(Ordering::Relaxed);
        let now = self.created.elapsed();
        let pause = match last_ms {
            0 => FIRST_SURVEY,
            _ if self.is_cut_off.load(Ordering::Relaxed) => CUT_OFF_SURVEY_INTERVAL,
            _ => SURVEY_INTERVAL,
        };
        if now < Duration::from_millis(last_ms) + pause {
            return false;
        }

        // Of several concurrent callers, only the first finds the old time.
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        self.surveyed_ms.swap(now_ms, Ordering::Relaxed) == last_ms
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
