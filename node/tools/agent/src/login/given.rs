//! Maintains a token that was obtained elsewhere. It is renewed, but no login can replace it.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::watch;

use super::lease::{PAUSE_MAX, PAUSE_MIN, TokenLease, renew};
use crate::cache::{Backoff, Cause, Upstream, format_duration, look_up};

/// Renews and checks the fixed token of `upstream`, and warns as soon as the token is certain to expire.
pub async fn keep_given_token(upstream: &Upstream, check_interval: Duration, remedy: &str) -> Infallible {
    let renewing = async {
        if let Some(problem) = renew_given_token(upstream, Duration::MAX).await {
            warn!("Warning: the token {problem}. Its leases expire with it: {remedy}");
        }
    };
    let checking = upstream.token.monitor_fixed(&upstream.client, &upstream.connectivity, check_interval);
    tokio::select! {
        never = async { renewing.await; std::future::pending().await } => never,
        never = checking => never,
    }
}

/// Renews the fixed token for as long as possible. Returns why the renewal has stopped, or `None` if there is
/// no valid token. If the token's expiry is known, this returns at most `notice` before it.
pub async fn renew_given_token(upstream: &Upstream, notice: Duration) -> Option<String> {
    let token = upstream.token.token().filter(|token| !token.expose().is_empty())?;
    let client = upstream.client.with_token(&token).ok()?;

    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let lease = loop {
        match look_up(&client).await.map_err(|fault| fault.cause) {
            Ok(answer) => break watch::Sender::new(TokenLease::looked_up(answer.data())),
            Err(Cause::Outage) => tokio::select! {
                () = backoff.wait() => {}
                () = upstream.connectivity.restored() => {}
            },
            Err(Cause::InvalidToken) => return None,
            Err(_) => return Some("is not renewed, because it lacks the policy default".to_owned()),
        }
    };

    // With a threshold of 0, this returns as soon as no renewal can extend the token.
    renew(&client, upstream, &lease, 0.0).await;
    upstream.token.set_expiry(lease.borrow().expiry(None));
    let left = lease.borrow().time_left()?;
    if left > notice {
        tokio::time::sleep(left.saturating_sub(notice)).await;
    }
    if upstream.token.is_refused() {
        return None;
    }

    let left = lease.borrow().time_left()?;
    Some(format!("cannot be renewed any further, and expires in {}", format_duration(left)))
}
