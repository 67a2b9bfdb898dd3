//! Decides whether and when a request is retried. Pure: no clock, no socket.
//!
//! The rule without exceptions: a change whose outcome is unknown is retried only with an idempotency key.

use std::num::NonZeroUsize;
use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};
use conclave_proto::wire::STATUS_REMOVED;

/// Default number of attempts at each node.
const ROUNDS_MAX: usize = 6;
/// The first wait between two rounds. Each further wait is twice as long, up to `WAIT_MAX`.
const WAIT_MIN: Duration = Duration::from_millis(50);
const WAIT_MAX: Duration = Duration::from_secs(2);

/// How an attempt at one node failed.
pub(crate) enum Ending {
    /// No connection: the node has not received the request.
    NotSent,
    /// The connection was lost, or the time limit reached, before a response arrived.
    Lost,
    /// The node responded with this status.
    Status { status: u16, retry_after: Option<Duration> },
    /// A proxy has responded with 503, as it does until one of its nodes is ready.
    NoNodeReady { retry_after: Option<Duration> },
    /// Something in front of the node responded, and would do the same to a retry.
    Blocked,
}

/// What to do after a failed attempt.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Return the error to the caller.
    Final,
    /// Try the other nodes, but not this one again.
    OtherNodes,
    /// Try the other nodes, and then all nodes again after at least this time.
    Again { after: Duration },
    /// Like `Again`, but until the request's time limit, because the failure ends by itself.
    Patiently { after: Duration },
    /// A rate limit was hit: try no node for this long, and then retry until the request's time limit.
    Pause { after: Duration },
}

/// Decides what to do after a failed attempt. `repeatable` is true for a read, and for a change with an
/// idempotency key.
pub(crate) fn classify(ending: &Ending, repeatable: bool) -> Verdict {
    match ending {
        Ending::NotSent => Verdict::Again { after: Duration::ZERO },
        Ending::Lost if repeatable => Verdict::Again { after: Duration::ZERO },
        Ending::Status { status: 502..=504, retry_after: Some(after) } if repeatable => {
            Verdict::Again { after: *after }
        }
        Ending::Status { status: 429, retry_after: Some(after) } if repeatable => {
            Verdict::Pause { after: *after }
        }
        Ending::NoNodeReady { retry_after } if repeatable => {
            Verdict::Patiently { after: retry_after.unwrap_or_default() }
        }
        // The status of a sealed node, which stays sealed: only another node can help.
        Ending::Status { status: 503, retry_after: None } if repeatable => Verdict::OtherNodes,
        Ending::Status { status: STATUS_REMOVED, .. } if repeatable => Verdict::OtherNodes,
        Ending::Status { status: 502 | 504, retry_after: None } if repeatable => {
            Verdict::Again { after: Duration::ZERO }
        }
        Ending::Blocked if repeatable => Verdict::OtherNodes,
        Ending::Lost | Ending::NoNodeReady { .. } | Ending::Blocked | Ending::Status { .. } => Verdict::Final,
    }
}

/// Returns the number of attempts at each node, given the limit that the caller may have set.
pub(crate) fn rounds(limit: Option<NonZeroUsize>) -> usize {
    limit.map_or(ROUNDS_MAX, NonZeroUsize::get)
}

/// Returns the waits between the rounds of attempts. There is one less than there are rounds.
pub(crate) fn waits(rounds_max: usize) -> impl Iterator<Item = Duration> + Send {
    ExponentialBuilder::default()
        .with_min_delay(WAIT_MIN)
        .with_max_delay(WAIT_MAX)
        .with_max_times(rounds_max.saturating_sub(1))
        .with_jitter()
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_ONCE: Verdict = Verdict::Again { after: Duration::ZERO };

    fn status(status: u16, retry_after_seconds: Option<u64>) -> Ending {
        Ending::Status { status, retry_after: retry_after_seconds.map(Duration::from_secs) }
    }

    #[test]
    fn what_no_node_has_seen_is_always_sent_again() {
        assert_eq!(classify(&Ending::NotSent, true), AT_ONCE);
        assert_eq!(classify(&Ending::NotSent, false), AT_ONCE);
    }

    #[test]
    fn a_change_with_unknown_outcome_is_retried_only_with_a_key() {
        let no_node = Ending::NoNodeReady { retry_after: None };
        for ending in [Ending::Lost, status(502, None), status(503, Some(1)), status(504, None), no_node] {
            assert!(matches!(classify(&ending, true), Verdict::Again { .. } | Verdict::Patiently { .. }));
            assert_eq!(classify(&ending, false), Verdict::Final);
        }
    }

    #[test]
    fn retry_after_is_followed() {
        let after = Duration::from_secs(30);
        assert_eq!(classify(&status(503, Some(30)), true), Verdict::Again { after });
        assert_eq!(classify(&status(429, Some(30)), true), Verdict::Pause { after });
        assert_eq!(classify(&status(429, None), true), Verdict::Final);
    }

    #[test]
    fn a_sealed_node_sends_the_client_to_the_others() {
        assert_eq!(classify(&status(503, None), true), Verdict::OtherNodes);
        assert_eq!(classify(&status(503, None), false), Verdict::Final);
    }

    #[test]
    fn a_refusal_is_final() {
        for code in [307, 400, 403, 404, 405, 412, 500, 501] {
            assert_eq!(classify(&status(code, Some(1)), true), Verdict::Final, "{code}");
        }
    }

    #[test]
    fn waits_grow_and_end() {
        let all: Vec<_> = waits(ROUNDS_MAX).collect();
        assert_eq!(all.len(), ROUNDS_MAX - 1);
        // Each carries up to its own length of jitter.
        assert!(all[0] >= WAIT_MIN && all[0] <= WAIT_MIN * 2);
        assert!(all.iter().all(|wait| *wait <= WAIT_MAX * 2));
        assert_eq!(waits(1).count(), 0);
    }
}
