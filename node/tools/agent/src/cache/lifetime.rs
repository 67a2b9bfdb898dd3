//! How long secrets without a lease are valid, and when the agent reads them again.

use std::time::Duration;

use conclave_api::auth::NewSecretId;
use conclave_api::pki::{SignedCertificate, SshSignedKey};
use conclave_api::token::Envelope;
use conclave_toolkit::json::lenient;
use jiff::Timestamp;
use serde_json::Value as Json;

/// Shortest time between two reads of a secret, even if it has expired by this machine's clock.
pub const REFRESH_MIN: Duration = Duration::from_secs(1);

/// When secrets are read again: the settings of `template_config`.
#[derive(Clone, Copy)]
pub struct Refresh {
    /// How often a secret that does not expire is read again, if no event reports a change.
    pub interval: Duration,
    /// The fraction of its lifetime after which a secret that cannot be renewed is replaced.
    pub threshold: f64,
}

impl Default for Refresh {
    fn default() -> Self {
        Self { interval: Duration::from_secs(5 * 60), threshold: 0.9 }
    }
}

impl Refresh {
    /// Returns settings that replace secrets early, to leave time for a restart, a rollout or the CSI
    /// driver's next poll.
    pub fn early() -> Self {
        Self { threshold: 2.0 / 3.0, ..Self::default() }
    }

    /// How long the secret in this answer, which has no lease, is used before it is read again.
    pub fn after(self, answer: &Json, now: Timestamp) -> Duration {
        let data = &answer["data"];
        let has = |field: &str| !data[field].is_null();
        let is_static_role = has("rotation_period") || has("rotation_schedule");
        if is_static_role && let Some(left_s) = data["ttl"].as_u64() {
            // The password is read just after its next rotation. The interval still applies, because an
            // operator may rotate the password earlier.
            return Duration::from_secs(left_s).saturating_add(REFRESH_MIN).min(self.interval);
        }

        lifetime(answer, now).map_or(self.interval, |lifetime| lifetime.mul_f64(self.threshold))
    }
}

/// Returns the time until the certificate, secret ID or token in this answer expires. Returns `None` if the
/// answer has no such credential, or if the credential has no time left or no expiry.
pub fn lifetime(answer: &Json, now: Timestamp) -> Option<Duration> {
    let data = &answer["data"];

    // The answer can come from any engine, so its type must be inferred from its fields.
    let has = |field: &str| !data[field].is_null();
    let now_s = i128::from(now.as_second());
    let lifetime_s = if has("certificate") {
        i128::from(lenient::<SignedCertificate>(data).expiration) - now_s
    } else if has("signed_key") {
        i128::from(lenient::<SshSignedKey>(data).expiration?) - now_s
    } else if has("secret_id") {
        lenient::<NewSecretId>(data).secret_id_ttl.into()
    } else if has("token") && has("client_id") {
        // An identity token, which is signed anew at each read.
        data["ttl"].as_u64()?.into()
    } else {
        lenient::<Envelope>(answer).auth?.lease_duration.into()
    };

    let lifetime_s = u32::try_from(lifetime_s).ok().filter(|seconds| *seconds > 0)?;
    Some(Duration::from_secs(lifetime_s.into()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_secret_is_read_again_before_it_is_of_no_use() {
        let now = Timestamp::from_second(1_000).unwrap();
        for (answer, seconds) in [
            (json!({"data": {"ttl": 5}}), 300),
            (json!({"data": {"rotation_period": 60, "ttl": 7}}), 8),
            (json!({"data": {"rotation_schedule": "0 * * * *", "ttl": 0}}), 1),
            (json!({"data": {"rotation_period": 60, "ttl": u64::MAX}}), 300),
            (json!({"data": {"certificate": "", "expiration": 2_000}}), 900),
            (json!({"data": {"certificate": "", "expiration": 1}}), 300),
            (json!({"data": {"signed_key": "", "expiration": 1_020}}), 18),
            (json!({"data": {"signed_key": "", "expiration": 9_000}}), 7_200),
            (json!({"data": {"signed_key": ""}}), 300),
            (json!({"data": {"token": "", "client_id": "", "ttl": 1_000}}), 900),
            (json!({"data": {"secret_id": "", "secret_id_ttl": 10}}), 9),
            (json!({"data": {"secret_id": "", "secret_id_ttl": 0}}), 300),
            (json!({"auth": {"lease_duration": 20}}), 18),
        ] {
            assert_eq!(Refresh::default().after(&answer, now).as_secs(), seconds, "{answer}");
        }
    }
}
