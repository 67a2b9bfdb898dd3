//! Keeps temporary credentials, and replaces them before they expire.

use std::time::Duration;

use conclave_proto::secret::Secret;
use jiff::Timestamp;
use tokio::sync::Mutex;

use crate::Error;
use crate::http::{Answer, Request};

/// How long before their expiry credentials are replaced, in seconds. AWS's metadata service has new ones by
/// then.
const MARGIN_S: i64 = 300;
/// How long new credentials are waited for while the old ones are valid.
const PATIENCE: Duration = Duration::from_secs(3);

/// Credentials, with their expiry in Unix seconds. Credentials without an expiry are not cached, so that a
/// changed file is noticed.
pub type Expiring<T> = (T, Option<i64>);

/// Cached credentials. The times are in Unix seconds.
struct Kept<T> {
    value: T,
    refresh_at: i64,
    expires_at: i64,
}

pub struct Cache<T>(Mutex<Option<Kept<T>>>);

impl<T> Default for Cache<T> {
    fn default() -> Self {
        Self(Mutex::new(None))
    }
}

impl<T: Clone> Cache<T> {
    /// Returns the cached credentials, or fetches new ones if they are due. One caller fetches at a time. If
    /// that fails, the old credentials are used until they expire.
    pub async fn get(&self, fetch: impl Future<Output = Result<Expiring<T>, Error>>) -> Result<T, Error> {
        let mut kept = self.0.lock().await;
        let now = now_s();
        let (value, expires_at) = match kept.as_ref().filter(|old| now < old.expires_at) {
            Some(old) if now < old.refresh_at => return Ok(old.value.clone()),
            Some(old) => match tokio::time::timeout(PATIENCE, fetch).await {
                Ok(Ok(new)) => new,
                _ => return Ok(old.value.clone()),
            },
            None => fetch.await?,
        };

        *kept = expires_at.map(|expires_at| {
            // Short-lived credentials are replaced after half of their lifetime.
            let margin = MARGIN_S.min(expires_at.saturating_sub(now) / 2);
            Kept { value: value.clone(), refresh_at: expires_at.saturating_sub(margin), expires_at }
        });
        Ok(value)
    }

    pub async fn forget(&self) {
        *self.0.lock().await = None;
    }
}

pub fn now_s() -> i64 {
    Timestamp::now().as_second()
}

/// Parses an RFC 3339 time into Unix seconds.
pub fn time(text: Option<String>) -> Option<i64> {
    text?.parse().ok().map(Timestamp::as_second)
}

/// Returns the access token in an OAuth 2.0 response.
pub fn access_token(answer: &Answer) -> Result<Expiring<Secret<String>>, Error> {
    let number = |pointer| answer.text(pointer)?.parse::<i64>().ok();
    match answer.text_if_success("/access_token") {
        Some(token) => {
            let end = number("/expires_in").map(|seconds| now_s().saturating_add(seconds));
            Ok((Secret::new(token), end.or_else(|| number("/expires_on"))))
        }
        None => Err(answer.missing_error("access token", answer.text("/error"))),
    }
}

/// Fetches a token from a metadata service. `advice` is added to the error if the machine has no identity,
/// but not if the service is only busy.
pub async fn metadata_token(request: Request, advice: &str) -> Result<Expiring<Secret<String>>, Error> {
    let missing = |error| Error::missing(format!("{advice} ({error})"));
    let answer = request.send().await.map_err(missing)?;
    access_token(&answer).map_err(|error| if answer.is_transient() { error } else { missing(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn credentials_are_replaced_before_their_end_and_outlast_a_failure_until_then() {
        let cache = Cache::default();
        let gives = |value, seconds: Option<i64>| async move { Ok((value, seconds.map(|s| now_s() + s))) };
        let fails = || async { Err(Error::failed("down")) };
        assert_eq!(cache.get(gives(1, None)).await, Ok(1));
        assert_eq!(cache.get(gives(2, Some(3600))).await, Ok(2), "those without an end are not kept");
        assert_eq!(cache.get(gives(3, Some(3600))).await, Ok(2));
        {
            let mut kept = cache.0.lock().await;
            let kept = kept.as_mut().unwrap();
            assert_eq!(kept.expires_at - kept.refresh_at, MARGIN_S);
            kept.refresh_at = 0;
        }
        assert_eq!(cache.get(fails()).await, Ok(2));
        assert_eq!(cache.get(gives(4, Some(-1))).await, Ok(4));
        assert!(cache.get(fails()).await.is_err(), "expired ones do not serve");
        assert_eq!(cache.get(gives(5, Some(3600))).await, Ok(5));
        cache.forget().await;
        assert_eq!(cache.get(gives(6, None)).await, Ok(6));
    }
}
