//! How long the agent's token is valid, and its renewal.

use std::time::{Duration, SystemTime};

use conclave_api::token::{Envelope, TokenLookup};
use conclave_client::{Client, Request};
use conclave_toolkit::json::lenient;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cache::{Backoff, Cause, Fault, TokenExpiry, Upstream, seconds, time_until};

pub const PAUSE_MIN: Duration = Duration::from_millis(250);
pub const PAUSE_MAX: Duration = Duration::from_secs(10);
/// The server reports TTLs in whole seconds.
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct TokenLease {
    /// The last TTL that the token's maximum lifetime has not shortened.
    #[serde(rename = "lasts")]
    ttl: Duration,
    /// When the token expires, or `None` if no expiry is known.
    ends_at: Option<SystemTime>,
    is_renewable: bool,
}

impl TokenLease {
    /// Reads the lease from the response to a login or a renewal that began at the time `at`.
    pub fn granted(body: &Value, at: SystemTime) -> Self {
        let auth = lenient::<Envelope>(body).auth.unwrap_or_default();
        let ttl = seconds(auth.lease_duration);
        Self { ttl, ends_at: (!ttl.is_zero()).then(|| at + ttl), is_renewable: auth.renewable }
    }

    /// Reads the lease from the data of a token lookup.
    pub fn looked_up(data: &Value) -> Self {
        let token: TokenLookup = lenient(data);
        let ttl = seconds(token.ttl);
        // In its last second, a token has a TTL of zero, like a token that never expires.
        let expires = !ttl.is_zero() || token.expire_time.is_some();
        let ends_at = expires.then(|| SystemTime::now() + ttl.max(SECOND));
        Self { ttl, ends_at, is_renewable: token.renewable == Some(true) }
    }

    pub fn has_ended(&self) -> bool {
        self.time_left() == Some(Duration::ZERO)
    }

    pub fn time_left(&self) -> Option<Duration> {
        self.ends_at.map(time_until)
    }

    /// Returns when the token expires, unless it is renewable or never expires. A login replaces the token after the fraction
    /// `threshold` of its TTL.
    pub fn expiry(&self, threshold: Option<f64>) -> Option<TokenExpiry> {
        if self.is_renewable {
            return None;
        }
        let expires_at = self.ends_at?;
        let replace_at = threshold.map(|threshold| expires_at - self.ttl.mul_f64(1.0 - threshold));
        Some(TokenExpiry { replace_at, expires_at })
    }

    /// Resolves when the fraction `part` of the TTL has passed.
    async fn reach(self, part: f64) {
        match self.ends_at {
            Some(end) => sleep(time_until(end).saturating_sub(self.ttl.mul_f64(1.0 - part))).await,
            None => std::future::pending().await,
        }
    }

    /// Whether this renewal shows that the token has reached its maximum lifetime. `before` is the lease
    /// before the renewal.
    fn is_last(self, before: Self) -> bool {
        let left = before.ends_at.map_or(Duration::ZERO, time_until);
        self.ttl + SECOND < before.ttl || self.ttl <= left
    }
}

/// Renews the token of `client` for as long as possible. Returns when the token must be replaced, which is
/// when only the fraction `1 - threshold` of a full TTL is left.
pub async fn renew(client: &Client, upstream: &Upstream, lease: &watch::Sender<TokenLease>, threshold: f64) {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let before = *lease.borrow();
        if !before.is_renewable {
            return before.reach(threshold).await;
        }

        // Renewing after two thirds of the TTL leaves a third for an outage.
        before.reach(2.0 / 3.0).await;
        let began = SystemTime::now();
        let request = Request::post("auth/token/renew-self", json!({}));
        match Box::pin(client.send(request)).await.map_err(Fault::from) {
            Ok(answer) => {
                backoff.reset();
                let mut next = TokenLease::granted(answer.body(), began);
                if next.is_last(before) {
                    // Keep the earlier, full TTL as the basis for when to replace the token. A new login needs
                    // the same time, however short the last TTL is.
                    next.ttl = before.ttl;
                    next.is_renewable = false;
                }
                next.ends_at = next.ends_at.or(before.ends_at);
                lease.send_replace(next);
            }
            Err(fault) if fault.cause == Cause::Outage => tokio::select! {
                () = backoff.wait() => {}
                () = upstream.connectivity.restored() => {}
            },
            Err(fault) => {
                if fault.cause == Cause::Forbidden {
                    warn!(
                        "Warning: the token cannot be renewed, so it expires at the end of its TTL, with all its leases: \
                         give it the policy default, or \"update\" at auth/token/renew-self"
                    );
                }
                upstream.token.record_failure(fault.cause);
                lease.send_modify(|lease| lease.is_renewable = false);
            }
        }
    }
}

/// Resolves when the token has expired. Each renewal postpones this.
pub async fn ended(mut lease: watch::Receiver<TokenLease>) {
    loop {
        let present = *lease.borrow_and_update();
        tokio::select! {
            biased;
            Ok(()) = lease.changed() => {}
            () = present.reach(1.0) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_its_last_second_does_not_last_for_ever() {
        assert!(
            TokenLease::looked_up(&json!({"ttl": 0, "expire_time": "2030-01-01T00:00:00Z"}))
                .ends_at
                .is_some()
        );
        assert!(TokenLease::looked_up(&json!({"ttl": 0, "expire_time": null})).ends_at.is_none());
    }

    #[test]
    fn a_member_of_an_unexpected_type_does_not_stop_renewals() {
        let answer = json!({"ttl": 60, "lease_duration": 60, "renewable": true, "num_uses": "0"});
        let login = json!({ "auth": answer });
        for lease in [TokenLease::looked_up(&answer), TokenLease::granted(&login, SystemTime::now())] {
            assert!(lease.is_renewable && lease.ends_at.is_some());
        }
    }

    #[test]
    fn a_renewal_that_gives_less_is_the_last() {
        let lease = |lasts_s: u64, ago_s: u64| {
            TokenLease::granted(
                &json!({"auth": {"lease_duration": lasts_s}}),
                SystemTime::now() - Duration::from_secs(ago_s),
            )
        };
        assert!(!lease(60, 0).is_last(lease(60, 40)));
        assert!(lease(50, 0).is_last(lease(60, 40)));
    }
}
