//! Vault's counters and timers. Prometheus gets their totals. The JSON has the last complete interval, as in
//! Vault, because readers such as Telegraf add the intervals up themselves.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

/// The length of an interval, as in Vault.
pub const INTERVAL: Duration = Duration::from_secs(10);

static SERIES: Mutex<BTreeMap<(Counter, String), Series>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Counter {
    Request,
    Login,
    UnrecordedRequest,
    UnrecordedResponse,
    RateLimited,
    LeaseRefused,
}

impl Counter {
    pub const ALL: [Self; 6] = [
        Self::Request,
        Self::Login,
        Self::UnrecordedRequest,
        Self::UnrecordedResponse,
        Self::RateLimited,
        Self::LeaseRefused,
    ];

    /// Returns the name in Vault's JSON. Prometheus has underscores in place of the dots.
    pub fn name(self) -> &'static str {
        match self {
            Self::Request => "vault.core.handle_request",
            Self::Login => "vault.core.handle_login_request",
            Self::UnrecordedRequest => "vault.audit.log_request_failure",
            Self::UnrecordedResponse => "vault.audit.log_response_failure",
            Self::RateLimited => "vault.quota.rate_limit.violation",
            Self::LeaseRefused => "vault.quota.lease_count.violation",
        }
    }

    pub fn help(self) -> &'static str {
        match self {
            Self::Request => "Requests answered, without logins, status checks and those over a rate limit.",
            Self::Login => "Logins answered.",
            Self::UnrecordedRequest => {
                "Requests that failed because no required audit device accepted their record."
            }
            Self::UnrecordedResponse => {
                "Responses withheld because no required audit device accepted their record."
            }
            Self::RateLimited => "Requests refused by a rate limit, by the limit's `name`.",
            Self::LeaseRefused => "Leases refused by a quota, by the quota's `name`.",
        }
    }

    /// Whether the values are times in milliseconds. The values of the other counters are all 1.
    pub fn is_timer(self) -> bool {
        matches!(self, Self::Request | Self::Login)
    }

    /// Whether a node shows the counter to clients whose token it cannot check. A failing audit log is such a
    /// case, and must not hide its own counters.
    fn is_public(self) -> bool {
        matches!(self, Self::UnrecordedRequest | Self::UnrecordedResponse)
    }

    /// Records one value. `quota` is the label `name`, or empty for a counter without labels.
    pub fn add(self, quota: &str, value: f64) {
        let mut all = SERIES.lock();
        let series = all.entry((self, quota.to_owned())).or_default();
        series.total.add(value);
        series.current.add(value);
    }
}

/// The values of one counter with one label.
#[derive(Clone, Copy, Default)]
pub struct Series {
    pub total: Summary,
    current: Summary,
    /// The last complete interval.
    pub last: Summary,
}

#[derive(Clone, Copy, Default)]
pub struct Summary {
    pub count: u64,
    pub sum: f64,
    pub min: f64,
    pub max: f64,
    sum_of_squares: f64,
}

impl Summary {
    fn add(&mut self, value: f64) {
        self.min = if self.count == 0 { value } else { self.min.min(value) };
        self.max = self.max.max(value);
        self.count += 1;
        self.sum += value;
        self.sum_of_squares += value * value;
    }

    pub fn mean(&self) -> f64 {
        self.sum / self.count.max(1) as f64
    }

    /// Returns the standard deviation of the sample, or 0 if it has fewer than two values.
    pub fn deviation(&self) -> f64 {
        if self.count < 2 {
            return 0.0;
        }
        let squares = (self.sum_of_squares - self.sum * self.mean()).max(0.0);
        (squares / (self.count - 1) as f64).sqrt()
    }
}

/// Completes the current interval, and begins the next.
pub fn end_interval() {
    for series in SERIES.lock().values_mut() {
        series.last = std::mem::take(&mut series.current);
    }
}

/// Returns each series with its counter and its label, ordered by counter.
pub fn all(is_public_only: bool) -> Vec<(Counter, String, Series)> {
    let mut all = SERIES.lock().clone();
    // Counters without labels start at 0, because a rate needs a sample from before the first increase.
    for counter in Counter::ALL.into_iter().filter(|counter| counter.is_timer() || counter.is_public()) {
        all.entry((counter, String::new())).or_default();
    }

    let shown = all.into_iter().filter(|((counter, _), _)| counter.is_public() || !is_public_only);
    shown.map(|((counter, quota), series)| (counter, quota, series)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_has_the_usual_statistics() {
        let mut summary = Summary::default();
        [4.0, 2.0, 6.0].into_iter().for_each(|value| summary.add(value));
        let found = [summary.min, summary.max, summary.mean(), summary.deviation()];
        assert_eq!(found.map(|value| value.to_string()), ["2", "6", "4", "2"]);
    }
}
