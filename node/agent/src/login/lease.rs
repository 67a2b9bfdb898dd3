//! How long the agent's token is valid, and its renewal.

use std::time::{Duration, SystemTime};

use conclave_client::{Client, Request};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::cache::{Backoff, Cause, Fault, Link, seconds, until};

const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// TTLs are told in whole seconds.
const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub struct Term {
    /// As it was given last.
    lasts: Duration,
    /// `None`: never, as far as is known.
    ends_at: Option<SystemTime>,
    is_renewable: bool,
}

impl Term {
    /// `auth`: of the answer to a login or a renewal that began at this time.
    pub fn granted(auth: &Value, at: SystemTime) -> Self {
        let lasts = seconds(&auth["lease_duration"]).unwrap_or_default();
        Self {
            lasts,
            ends_at: (!lasts.is_zero()).then(|| at + lasts),
            is_renewable: auth["renewable"] == true,
        }
    }

    /// `data`: of the answer to a lookup. In its last second, a token has the same TTL as one that never expires.
    pub fn looked_up(data: &Value) -> Self {
        let lasts = seconds(&data["ttl"]).unwrap_or_default();
        let expires = !lasts.is_zero() || data["expire_time"].is_string();
        let ends_at = expires.then(|| SystemTime::now() + lasts.max(SECOND));
        Self { lasts, ends_at, is_renewable: data["renewable"] == true }
    }

    pub fn has_ended(&self) -> bool {
        self.ends_at.is_some_and(|end| until(end).is_zero())
    }

    /// Resolves when this part of it has passed.
    async fn reach(self, part: f64) {
        match self.ends_at {
            Some(end) => sleep(until(end).saturating_sub(self.lasts.mul_f64(1.0 - part))).await,
            None => std::future::pending().await,
        }
    }

    /// After a renewal: whether the token has reached its maximum.
    fn is_last(self, before: Self) -> bool {
        let left = before.ends_at.map_or(Duration::ZERO, until);
        self.lasts + SECOND < before.lasts || self.lasts <= left
    }
}

/// Renews the token of `client` for as long as that is possible, and returns when it is time for another: after the part `threshold`
/// of its last term.
pub async fn renew(client: &Client, link: &Link, term: &watch::Sender<Term>, threshold: f64) {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        let before = *term.borrow();
        if !before.is_renewable {
            return before.reach(threshold).await;
        }
        // Leaves a third of the time for an outage.
        before.reach(2.0 / 3.0).await;
        let began = SystemTime::now();
        match client.send(Request::post("auth/token/renew-self", json!({}))).await.map_err(Fault::from) {
            Ok(answer) => {
                backoff.reset();
                let mut next = Term::granted(&answer.body()["auth"], began);
                next.is_renewable &= !next.is_last(before);
                next.ends_at = next.ends_at.or(before.ends_at);
                term.send_replace(next);
            }
            Err(fault) if fault.cause == Cause::Outage => tokio::select! {
                () = backoff.wait() => {}
                () = link.contact.restored() => {}
            },
            Err(fault) => {
                link.token.failed(fault.cause);
                term.send_modify(|term| term.is_renewable = false);
            }
        }
    }
}

/// Resolves when the term has ended, however often it was renewed.
pub async fn ended(mut term: watch::Receiver<Term>) {
    loop {
        let present = *term.borrow_and_update();
        tokio::select! {
            biased;
            Ok(()) = term.changed() => {}
            () = present.reach(1.0) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_in_its_last_second_does_not_last_for_ever() {
        assert!(Term::looked_up(&json!({"ttl": 0, "expire_time": "2030-01-01T00:00:00Z"})).ends_at.is_some());
        assert!(Term::looked_up(&json!({"ttl": 0, "expire_time": null})).ends_at.is_none());
    }

    #[test]
    fn a_renewal_that_gives_less_is_the_last() {
        let term = |lasts_s: u64, ago_s: u64| {
            Term::granted(&json!({"lease_duration": lasts_s}), SystemTime::now() - Duration::from_secs(ago_s))
        };
        assert!(!term(60, 0).is_last(term(60, 40)));
        assert!(term(50, 0).is_last(term(60, 40)));
    }
}
