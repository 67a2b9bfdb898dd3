//! The lease of a cached answer. It is renewed in time, and looked up in between, because revocations cause no event.

use std::time::{Duration, SystemTime};

use conclave_api::system::{LeaseIdRequest, LeaseInfo, LeaseRenewRequest};
use conclave_api::token::Envelope;
use conclave_client::{Client, Request};
use conclave_toolkit::json::lenient;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::answer::{seconds, time_until};
use super::fault::{Cause, Fault};
use super::token::TokenExpiry;

/// The fraction of its TTL after which a lease is renewed.
const RENEWAL_PART: f64 = 0.66;
/// How far a reported TTL may differ from the expected one. The server reports whole seconds, and its response
/// takes time to arrive.
const TTL_TOLERANCE: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Lease {
    pub id: String,
    /// The TTL that was granted first.
    #[serde(rename = "lasts")]
    ttl: Duration,
    is_renewable: bool,
    /// Whether the token may look up the lease. False once a lookup was forbidden.
    #[serde(rename = "is_checked")]
    pub allows_lookup: bool,
    /// When the lease must be renewed, or replaced if it is not renewable.
    pub due_at: SystemTime,
    pub ends_at: SystemTime,
}

impl Lease {
    /// Returns the lease of a response from the time `at`, if it has one. A lease that is not renewable is
    /// replaced after the fraction `threshold` of its TTL.
    pub fn from_envelope(envelope: &Envelope, at: SystemTime, threshold: f64) -> Option<Self> {
        let id = envelope.lease_id.clone();
        let ttl = seconds(envelope.lease_duration);
        if id.is_empty() || ttl.is_zero() {
            return None;
        }

        let is_renewable = envelope.renewable;
        let due_at = at + ttl.mul_f64(if is_renewable { RENEWAL_PART } else { threshold });
        Some(Self { id, ttl, is_renewable, allows_lookup: true, due_at, ends_at: at + ttl })
    }

    /// Whether the lease is about to expire and cannot be renewed, so that a new secret is needed.
    pub fn is_exhausted(&self) -> bool {
        !self.is_renewable && time_until(self.due_at).is_zero()
    }

    /// Returns when the lease is renewed or replaced, given the expiry of its token. A new token also means new
    /// leases. So the replacement is postponed until the next login if possible, because the application would
    /// otherwise be restarted twice in a row.
    pub fn due_with(&self, token: Option<TokenExpiry>) -> SystemTime {
        let Some(token) = token else { return self.due_at };
        if self.is_renewable {
            return self.due_at;
        }

        // A new lease would expire with the token, and so would last no longer than this lease.
        if token.expires_at <= self.ends_at + TTL_TOLERANCE {
            return self.ends_at;
        }

        // The replacement is postponed by at most half of the remaining time, which leaves the other half for
        // an outage.
        let halfway = self.due_at + self.ends_at.duration_since(self.due_at).unwrap_or_default() / 2;
        if token.replace_at.is_some_and(|at| at <= halfway) { halfway } else { self.due_at }
    }

    /// Returns the first TTL minus the time that is left. A client that subtracts this from the
    /// `lease_duration` of the first response gets the remaining time, also after renewals.
    pub fn age(&self) -> Duration {
        self.ttl.saturating_sub(time_until(self.ends_at))
    }

    /// Renews the lease if that is due, or else looks it up, and returns its current state. Returns `None` if
    /// the lease has ended. After an error, its state is unknown.
    pub async fn confirm(mut self, client: &Client, threshold: f64) -> Result<Option<Self>, Fault> {
        if self.is_renewable && time_until(self.due_at).is_zero() {
            let began = SystemTime::now();
            let increment_s = i64::try_from(self.ttl.as_secs()).ok();
            let body = LeaseRenewRequest::new(&self.id, increment_s.into()).to_body();
            match client.send(Request::put("sys/leases/renew", body)).await.map_err(Fault::from) {
                Ok(answer) => {
                    self.apply_renewal(began, seconds(lenient::<Envelope>(answer.body()).lease_duration));
                    return Ok(Some(self));
                }
                Err(fault) if matches!(fault.cause, Cause::Outage | Cause::InvalidToken) => {
                    return Err(fault);
                }
                Err(fault) => self.stop_renewing(fault.cause, threshold),
            }
        }

        if !self.allows_lookup {
            return Ok(Some(self));
        }

        let body = LeaseIdRequest { lease_id: self.id.clone() }.to_body();
        match client.send(Request::put("sys/leases/lookup", body)).await.map_err(Fault::from) {
            Ok(answer) => Ok(self.apply_lookup(answer.data())),
            Err(fault) => match fault.cause {
                Cause::Refused => Ok(None),
                // The lease may well be valid. It is not looked up again, and counts as valid until it ends.
                Cause::Forbidden | Cause::Denied => Ok(Some(Self { allows_lookup: false, ..self })),
                _ => Err(fault),
            },
        }
    }

    /// Marks the lease as not renewable, after a renewal has failed with `cause`.
    fn stop_renewing(&mut self, cause: Cause, threshold: f64) {
        self.is_renewable = false;
        if cause == Cause::Forbidden {
            let path = self.id.rsplit_once('/').map_or("", |(path, _)| path);
            warn!(
                "Warning: the lease of {path} cannot be renewed, so its secret is replaced at each TTL: \
                 give the token the policy default, or \"update\" at sys/leases/renew"
            );
        }

        // If the server has refused to renew this lease, it is replaced at once. After any other cause, it is
        // replaced after the fraction `threshold` of its TTL, like a lease that was never renewable.
        if cause != Cause::Refused {
            self.due_at = self.ends_at - self.ttl.mul_f64(1.0 - threshold);
        }
    }

    /// Updates the lease from a renewal that began at the time `at`, and was granted the TTL `granted`.
    fn apply_renewal(&mut self, at: SystemTime, granted: Duration) {
        // Less than half of the TTL means that the lease has reached its maximum.
        self.is_renewable = granted >= self.ttl / 2;
        self.due_at =
            if self.is_renewable { at + granted - self.ttl.mul_f64(1.0 - RENEWAL_PART) } else { at };
        self.ends_at = at + granted;
    }

    /// Updates the lease from the data of a lookup, or returns `None` if the lease has ended.
    fn apply_lookup(mut self, data: &Json) -> Option<Self> {
        let info: LeaseInfo = lenient(data);
        let left = seconds(info.ttl);
        // A lookup still succeeds while a lease's revocation is pending. Such a lease has no time left, or is
        // reported as not renewable although it was renewable before.
        if left.is_zero() || (self.is_renewable && info.renewable == Some(false)) {
            return None;
        }

        // Another client may have renewed the lease for a different time.
        if left.abs_diff(time_until(self.ends_at)) > TTL_TOLERANCE {
            let now = SystemTime::now();
            self.due_at = now + left.mul_f64(RENEWAL_PART);
            self.ends_at = now + left;
        }
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn lease(is_renewable: bool, at: SystemTime) -> Lease {
        let response = json!({"lease_id": "a", "lease_duration": 100, "renewable": is_renewable});
        Lease::from_envelope(&lenient(&response), at, 0.9).unwrap()
    }

    #[test]
    fn a_lease_is_renewed_or_replaced_before_it_ends() {
        let now = SystemTime::now();
        let due_s = |lease: &Lease| lease.due_at.duration_since(now).unwrap().as_secs();
        assert_eq!((due_s(&lease(true, now)), due_s(&lease(false, now))), (66, 90));
        let mut renewed = lease(true, now);
        renewed.apply_renewal(now, Duration::from_secs(100));
        assert!(!renewed.is_exhausted());
        renewed.apply_renewal(now, Duration::from_secs(40));
        assert!(renewed.is_exhausted() && renewed.ends_at == now + Duration::from_secs(40));
    }

    #[test]
    fn a_lease_waits_for_a_new_token_that_comes_in_time() {
        let now = SystemTime::now();
        let after = |seconds| now + Duration::from_secs(seconds);
        for (replace_s, expires_s, due_s) in [(70, 100, 100), (92, 130, 95), (97, 140, 90)] {
            let token =
                Some(TokenExpiry { replace_at: Some(after(replace_s)), expires_at: after(expires_s) });
            assert_eq!(lease(false, now).due_with(token), after(due_s));
            assert_eq!(lease(true, now).due_with(token), lease(true, now).due_at);
        }
    }

    #[test]
    fn a_lookup_shows_whether_and_when_it_ends() {
        let looked_up = |data: Json| lease(true, SystemTime::now()).apply_lookup(&data);
        for ended in [json!({"ttl": 0}), json!({"ttl": -5}), json!({"ttl": 50, "renewable": false})] {
            assert!(looked_up(ended).is_none());
        }
        assert!(looked_up(json!({"ttl": 50, "issue_time": 1})).is_some());
        let shortened = looked_up(json!({"ttl": 9, "renewable": true})).unwrap();
        assert!(
            time_until(shortened.ends_at) <= Duration::from_secs(9) && shortened.due_at < shortened.ends_at
        );
    }
}
