//! The one rule for which failures are transient, and when a request is sent again.
//!
//! A request that may have taken effect is sent again only if it is idempotent.
//!
//! Failed connections, 408, 429, the throttling of AWS and Google, and 404 and 410 of Azure's metadata service are
//! always retried. After 500, 502, 503, 504 or a lost response, only reads, deletions, calls to a KMS, token reviews
//! and AWS's actions are, except `CreateAccessKey` and those with an MFA code. A TLS error is final. A `Retry-After`
//! beyond the request's deadline fails the request.

use std::time::{Duration, SystemTime};

use conclave_proto::backoff;
use jiff::Timestamp;
use tokio::time::Instant;

use super::answer::Answer;
use crate::{Error, Transient};

/// AWS throttles with the status 400 and one of these codes.
const THROTTLING_CODES: [&str; 4] =
    ["Throttling", "ThrottlingException", "TooManyRequestsException", "RequestLimitExceeded"];
/// Google throttles with the status 403 and one of these reasons.
const GOOGLE_THROTTLING: [&str; 2] = ["rateLimitExceeded", "userRateLimitExceeded"];
/// The most retries after a failure to connect. A wrong address is likelier than a restart, and should be
/// reported soon.
const RECONNECTS_MAX: u32 = 2;
const PAUSE_MAX: Duration = Duration::from_secs(20);
/// The least remaining time for which another attempt is made. A shorter attempt would only replace the
/// server's error by a timeout.
const ATTEMPT_MIN: Duration = Duration::from_millis(500);

impl Answer {
    /// Whether the server is busy or failing, and has not judged the request.
    pub fn is_transient(&self) -> bool {
        self.transient().is_some()
    }

    pub(super) fn transient(&self) -> Option<Transient> {
        match self.status {
            408 | 429 => Some(Transient::Throttled),
            400 if self.has_aws_throttling_code() => Some(Transient::Throttled),
            403 if self.has_google_throttling_reason() => Some(Transient::Throttled),
            500 | 502..=504 => Some(Transient::UnknownOutcome),
            _ => None,
        }
    }

    fn has_aws_throttling_code(&self) -> bool {
        // The code is in JSON or XML, and may follow a namespace and `#`.
        let code = self.text("/__type").or_else(|| self.element("Code"));
        code.is_some_and(|code| code.split('#').any(|part| THROTTLING_CODES.contains(&part)))
    }

    fn has_google_throttling_reason(&self) -> bool {
        let reason = self.text("/error/errors/0/reason");
        reason.is_some_and(|reason| GOOGLE_THROTTLING.contains(&reason.as_str()))
    }

    /// Parses the header `Retry-After`, which is in seconds or a date.
    pub fn retry_after(&self) -> Option<Duration> {
        conclave_proto::retry_after::parse(self.header("retry-after")?, SystemTime::now())
    }
}

/// The retry state of one request. `Client` uses it internally. The type is public for callers that retry by
/// themselves, because they must sign each attempt anew.
pub struct Backoff {
    retries: u32,
    reconnects: u32,
    pauses: backoff::Backoff,
    deadline: Instant,
    pub(super) is_idempotent: bool,
    pub(super) transient_statuses: &'static [u16],
    /// Whether a failed attempt may have taken effect.
    pub(super) is_outcome_unknown: bool,
}

impl Backoff {
    /// Creates the backoff for an idempotent request. The pause doubles with each retry, and no retry begins
    /// after `limit`.
    pub fn new(retries: u32, pause: Duration, limit: Duration) -> Self {
        Self {
            retries,
            reconnects: RECONNECTS_MAX,
            pauses: backoff::Backoff::new(pause, PAUSE_MAX),
            deadline: Instant::now() + limit,
            is_idempotent: true,
            transient_statuses: &[],
            is_outcome_unknown: false,
        }
    }

    pub(super) fn time_left(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns how long to wait before the next attempt, or `None` if this outcome is final.
    pub fn pause_after(&mut self, outcome: &Result<Answer, Error>) -> Option<Duration> {
        let transient = match outcome {
            Ok(answer) if self.transient_statuses.contains(&answer.status) => Transient::Throttled,
            Ok(answer) => answer.transient()?,
            Err(error) => error.transient?,
        };

        match transient {
            Transient::NotConnected => self.reconnects = self.reconnects.checked_sub(1)?,
            Transient::Throttled => {}
            Transient::UnknownOutcome if self.is_idempotent => self.is_outcome_unknown = true,
            Transient::UnknownOutcome => return None,
        }
        self.retries = self.retries.checked_sub(1)?;

        let own_pause = self.pauses.pause();
        // Requests that were throttled together must not come back together.
        let jitter = own_pause * (Timestamp::now().subsec_microsecond().unsigned_abs() % 50) / 100;
        let asked = outcome.as_ref().ok().and_then(Answer::retry_after).unwrap_or_default();
        let pause = asked.max(own_pause).saturating_add(jitter);

        let has_time = pause.saturating_add(ATTEMPT_MIN) < self.time_left();
        has_time.then_some(pause)
    }
}
