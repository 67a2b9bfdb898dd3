//! How long secrets are valid, and when the agent renews or replaces them.

use std::time::Duration;

use conclave_client::{Client, Request};
use jiff::Timestamp;
use serde_json::{Value as Json, json};

/// The part of its lease after which a secret is renewed.
pub const RENEWAL_PART: f64 = 0.66;
/// Shortest time between two reads of a secret, even if it has expired by this machine's clock.
pub const REFRESH_MIN: Duration = Duration::from_secs(1);

/// How long a secret is valid.
#[derive(Clone)]
pub struct Lease {
    id: String,
    pub lasts: Duration,
    pub is_renewable: bool,
}

impl Lease {
    /// `None`: the answer has none.
    pub fn of(answer: &Json) -> Option<Self> {
        let id = answer["lease_id"].as_str().filter(|id| !id.is_empty())?.to_owned();
        let lasts = Duration::from_secs(answer["lease_duration"].as_u64().filter(|seconds| *seconds > 0)?);
        Some(Self { id, lasts, is_renewable: answer["renewable"] == true })
    }

    /// Has the secret last longer, and returns for how long. `None`: it ends soon, whatever is done, and a new one is needed.
    pub async fn renew(&self, client: &Client) -> Option<Duration> {
        let body = json!({ "lease_id": self.id, "increment": self.lasts.as_secs() });
        let answer = client.send(Request::put("sys/leases/renew", body)).await.ok()?;
        let renewed = Duration::from_secs(answer.body()["lease_duration"].as_u64()?);
        (self.is_renewable && renewed >= self.lasts / 2).then_some(renewed)
    }
}

/// When secrets are read again: the settings of `template_config`.
#[derive(Clone, Copy)]
pub struct Refresh {
    /// For secrets that do not expire, if no event tells of a change.
    pub interval: Duration,
    /// The part of its lifetime after which a secret is replaced that cannot be renewed.
    pub threshold: f64,
}

impl Default for Refresh {
    fn default() -> Self {
        Self { interval: Duration::from_secs(5 * 60), threshold: 0.9 }
    }
}

impl Refresh {
    /// How long the secret in this answer is used before it is renewed or read again.
    pub fn after(self, answer: &Json, now: Timestamp) -> Duration {
        if let Some(lease) = Lease::of(answer) {
            return lease.lasts.mul_f64(if lease.is_renewable { RENEWAL_PART } else { self.threshold });
        }
        let data = &answer["data"];
        let has = |field: &str| !data[field].is_null();
        if let Some(left_s) =
            data["ttl"].as_u64().filter(|_| has("rotation_period") || has("rotation_schedule"))
        {
            // The password of a static role, which an operator may also rotate earlier.
            return Duration::from_secs(left_s).saturating_add(REFRESH_MIN).min(self.interval);
        }
        let lifetime_s = if has("certificate") {
            data["expiration"].as_i64().map(|end| end.saturating_sub(now.as_second()))
        } else if has("secret_id") {
            data["secret_id_ttl"].as_i64()
        } else {
            answer["auth"]["lease_duration"].as_i64()
        };
        match lifetime_s.and_then(|seconds| u32::try_from(seconds).ok()) {
            None | Some(0) => self.interval,
            Some(seconds) => Duration::from_secs(seconds.into()).mul_f64(self.threshold),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_read_again_before_it_is_of_no_use() {
        let now = Timestamp::from_second(1_000).unwrap();
        for (answer, seconds) in [
            (json!({"data": {"ttl": 5}}), 300),
            (json!({"lease_id": "a", "lease_duration": 100, "renewable": true}), 66),
            (json!({"lease_id": "a", "lease_duration": 100}), 90),
            (json!({"data": {"rotation_period": 60, "ttl": 7}}), 8),
            (json!({"data": {"rotation_schedule": "0 * * * *", "ttl": 0}}), 1),
            (json!({"data": {"rotation_period": 60, "ttl": u64::MAX}}), 300),
            (json!({"data": {"certificate": "", "expiration": 2_000}}), 900),
            (json!({"data": {"certificate": "", "expiration": 1}}), 300),
            (json!({"data": {"secret_id": "", "secret_id_ttl": 10}}), 9),
            (json!({"data": {"secret_id": "", "secret_id_ttl": 0}}), 300),
            (json!({"auth": {"lease_duration": 20}}), 18),
        ] {
            assert_eq!(Refresh::default().after(&answer, now).as_secs(), seconds, "{answer}");
        }
    }
}
