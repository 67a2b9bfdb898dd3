//! The lease of an answer: renewed in time, and looked up in between, since no event tells of its revocation.

use std::time::{Duration, SystemTime};

use conclave_client::{Client, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::answer::{seconds, until};
use super::fault::{Cause, Fault};

/// The part of its lease after which a secret is renewed.
const RENEWAL_PART: f64 = 0.66;
/// A TTL is told in whole seconds, and takes a while to arrive.
const TTL_TOLERANCE: Duration = Duration::from_secs(2);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Lease {
    pub id: String,
    /// As it was given at first.
    lasts: Duration,
    is_renewable: bool,
    /// Policies allow looking it up.
    pub is_checked: bool,
    /// When it is renewed; or replaced, if it cannot be.
    pub due_at: SystemTime,
    pub ends_at: SystemTime,
}

impl Lease {
    /// Of an answer that was given at this time. `threshold`: the part of it after which it is replaced, if it cannot be renewed.
    pub fn of(answer: &Json, at: SystemTime, threshold: f64) -> Option<Self> {
        let id = answer["lease_id"].as_str().filter(|id| !id.is_empty())?.to_owned();
        let lasts = seconds(&answer["lease_duration"]).filter(|lasts| !lasts.is_zero())?;
        let is_renewable = answer["renewable"] == true;
        let due_at = at + lasts.mul_f64(if is_renewable { RENEWAL_PART } else { threshold });
        Some(Self { id, lasts, is_renewable, is_checked: true, due_at, ends_at: at + lasts })
    }

    /// It ends soon, whatever is done, and a new secret is needed.
    pub fn is_spent(&self) -> bool {
        !self.is_renewable && until(self.due_at).is_zero()
    }

    /// The lease as it is now, renewed if that is due. `None`: it has ended.
    ///
    /// # Errors
    /// The cluster does not tell at present.
    pub async fn confirmed(mut self, client: &Client, threshold: f64) -> Result<Option<Self>, Fault> {
        if self.is_renewable && until(self.due_at).is_zero() {
            let began = SystemTime::now();
            let body = json!({ "lease_id": self.id, "increment": self.lasts.as_secs() });
            match client.send(Request::put("sys/leases/renew", body)).await.map_err(Fault::from) {
                Ok(answer) => {
                    self.renewed(began, seconds(&answer.body()["lease_duration"]).unwrap_or_default());
                    return Ok(Some(self));
                }
                Err(fault) if matches!(fault.cause, Cause::Outage | Cause::InvalidToken) => {
                    return Err(fault);
                }
                Err(fault) => {
                    self.is_renewable = false;
                    if fault.cause != Cause::Refused {
                        self.due_at = self.ends_at - self.lasts.mul_f64(1.0 - threshold);
                    }
                }
            }
        }
        if !self.is_checked {
            return Ok(Some(self));
        }
        let body = json!({ "lease_id": self.id });
        match client.send(Request::put("sys/leases/lookup", body)).await.map_err(Fault::from) {
            Ok(answer) => Ok(self.looked_up(answer.data())),
            Err(fault) => match fault.cause {
                Cause::Refused => Ok(None),
                Cause::Forbidden | Cause::Denied => Ok(Some(Self { is_checked: false, ..self })),
                _ => Err(fault),
            },
        }
    }

    fn renewed(&mut self, at: SystemTime, granted: Duration) {
        // Less than half: it has reached its maximum.
        self.is_renewable = granted >= self.lasts / 2;
        self.due_at = if self.is_renewable { at + granted.mul_f64(RENEWAL_PART) } else { at };
        self.ends_at = at + granted;
    }

    /// Somebody else may have renewed it, for longer or shorter; and one whose revocation is under way is still found.
    fn looked_up(mut self, data: &Json) -> Option<Self> {
        let left = seconds(&data["ttl"]).filter(|left| !left.is_zero())?;
        if self.is_renewable && data["renewable"] == false {
            return None;
        }
        if left.abs_diff(until(self.ends_at)) > TTL_TOLERANCE {
            let now = SystemTime::now();
            (self.due_at, self.ends_at) = (now + left.mul_f64(RENEWAL_PART), now + left);
        }
        Some(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(is_renewable: bool, at: SystemTime) -> Lease {
        Lease::of(&json!({"lease_id": "a", "lease_duration": 100, "renewable": is_renewable}), at, 0.9)
            .unwrap()
    }

    #[test]
    fn a_lease_is_renewed_or_replaced_before_it_ends() {
        let now = SystemTime::now();
        let due_s = |lease: &Lease| lease.due_at.duration_since(now).unwrap().as_secs();
        assert_eq!((due_s(&lease(true, now)), due_s(&lease(false, now))), (66, 90));
        let mut renewed = lease(true, now);
        renewed.renewed(now, Duration::from_secs(100));
        assert!(!renewed.is_spent());
        renewed.renewed(now, Duration::from_secs(40));
        assert!(renewed.is_spent() && renewed.ends_at == now + Duration::from_secs(40));
    }

    #[test]
    fn a_lookup_tells_whether_and_when_it_ends() {
        let looked_up = |data: Json| lease(true, SystemTime::now()).looked_up(&data);
        for ended in [json!({"ttl": 0}), json!({"ttl": -5}), json!({"ttl": 50, "renewable": false})] {
            assert!(looked_up(ended).is_none());
        }
        let shortened = looked_up(json!({"ttl": 9, "renewable": true})).unwrap();
        assert!(until(shortened.ends_at) <= Duration::from_secs(9) && shortened.due_at < shortened.ends_at);
    }
}
