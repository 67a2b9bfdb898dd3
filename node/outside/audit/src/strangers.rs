//! The share of the audit log for *strangers*: callers that have proven no identity. Anybody can send such requests,
//! so without a bound they could push all other records out of the files, or fill the disk.
//!
//! Strangers get 1/32 of the smallest log at once, and another eighth of it over 30 days. Requests beyond that are
//! only counted, and the count is recorded at growing intervals.

use std::time::{Duration, Instant};

use conclave_proto::backoff::Backoff;
use parking_lot::Mutex;

/// The size beyond which a stranger's record loses its long values.
pub const STRANGER_RECORD_BYTES_MAX: usize = 4 * 1024;
/// What the two records of a request are taken to cost.
const REQUEST_BYTES: f64 = 2.0 * STRANGER_RECORD_BYTES_MAX as f64;
const AT_ONCE_PART: f64 = 32.0;
const MONTHLY_PART: f64 = 8.0;
const MONTH_S: f64 = 30.0 * 86_400.0;
/// The number of requests that are recorded at once even in a tiny log.
const AT_ONCE_MIN: f64 = 10.0;
const REPORT_PAUSE_MIN: Duration = Duration::from_secs(2);
const REPORT_PAUSE_MAX: Duration = Duration::from_secs(3_600);

pub struct Strangers(Mutex<Share>);

struct Share {
    /// How many requests were recorded, less those that time has made up for until `at`.
    used: f64,
    at: Instant,
    /// How many requests were left out since the last report.
    omitted: u64,
    report_at: Instant,
    pauses: Backoff,
}

impl Default for Strangers {
    fn default() -> Self {
        let now = Instant::now();
        let pauses = Backoff::new(REPORT_PAUSE_MIN, REPORT_PAUSE_MAX);
        Self(Mutex::new(Share { used: 0.0, at: now, omitted: 0, report_at: now, pauses }))
    }
}

impl Strangers {
    /// Takes the room for one request from the share of a log of `log_bytes`. Returns whether there was any.
    pub(crate) fn take(&self, log_bytes: u64, now: Instant) -> bool {
        let fitting = log_bytes as f64 / REQUEST_BYTES;
        let mut share = self.0.lock();
        let regained =
            now.saturating_duration_since(share.at).as_secs_f64() / MONTH_S * fitting / MONTHLY_PART;
        share.used = (share.used - regained).max(0.0);
        share.at = share.at.max(now);
        if share.used == 0.0 {
            share.pauses.reset();
        }

        let has_room = share.used + 1.0 <= AT_ONCE_MIN.max(fitting / AT_ONCE_PART);
        if has_room {
            share.used += 1.0;
        }
        has_room
    }

    /// Returns the room of a request whose caller has proven an identity after all, as by a login.
    pub fn give_back(&self) {
        let mut share = self.0.lock();
        share.used = (share.used - 1.0).max(0.0);
    }

    /// Counts a request that is not recorded.
    pub fn omit(&self) {
        self.0.lock().omitted += 1;
    }

    /// Returns the number of requests that were left out since the last report, if a report is due.
    pub fn take_report(&self, now: Instant) -> Option<u64> {
        let mut share = self.0.lock();
        if share.omitted == 0 || now < share.report_at {
            return None;
        }
        share.report_at = now + share.pauses.pause();
        Some(std::mem::take(&mut share.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG_BYTES: u64 = 1 << 30;

    #[test]
    fn a_flood_of_a_month_takes_a_sixth_of_the_log_at_most() {
        let strangers = Strangers::default();
        let began = Instant::now();
        let (mut recorded, mut omitted, mut reports, mut reported) = (0, 0, 0, 0);
        for step in 0..30 * 8_640 {
            let now = began + Duration::from_secs(10 * step);
            if strangers.take(LOG_BYTES, now) {
                recorded += 1;
            } else {
                strangers.omit();
                omitted += 1;
            }
            if let Some(count) = strangers.take_report(now) {
                reports += 1;
                reported += count;
            }
        }

        let part = f64::from(recorded + reports) * REQUEST_BYTES / LOG_BYTES as f64;
        assert!((0.15..1.0 / 6.0).contains(&part), "{part}");
        let rest = strangers.take_report(began + Duration::from_secs(31 * 86_400));
        assert_eq!(reported + rest.unwrap_or(0), omitted);
    }

    #[test]
    fn logins_do_not_use_up_the_share() {
        let strangers = Strangers::default();
        for _ in 0..1_000 {
            assert!(strangers.take(0, Instant::now()));
            strangers.give_back();
        }
        assert_eq!((0..100).filter(|_| strangers.take(0, Instant::now())).count(), 10);
    }
}
