//! OIDC's device flow: the user logs in with a browser on any machine, while this program polls for the result.

use std::time::Duration;

use conclave_api::auth::{OidcAuthUrl, OidcPoll};
use conclave_client::{Answer, Client, ErrorCode, Request};
use conclave_toolkit::failure::Failure;

/// The default pause between polls, and the amount that `slow_down` adds to it, in seconds (RFC 8628, 3.5).
const STEP_S: u64 = 5;
/// Number of polls in a row that may fail because the cluster or the provider is unreachable.
const OUTAGES_MAX: u32 = 3;

/// Polls until the user has logged in. There is no time limit here, because the server ends the wait when the
/// code expires.
pub async fn wait(mount: &str, begun: OidcAuthUrl, nonce: &str, client: &Client) -> Result<Answer, Failure> {
    if let Some(code) = begun.user_code.flatten() {
        eprintln!("When prompted, enter code {}\n", code.escape_debug());
    }
    eprintln!("Waiting for OIDC authentication to complete...");

    let mut pause_s = begun.poll_interval.and_then(|text| text.parse().ok()).unwrap_or(STEP_S);
    let mut outages = 0;
    let poll = OidcPoll {
        state: begun.state.unwrap_or_default(),
        client_nonce: nonce.to_owned(),
        ..OidcPoll::default()
    };

    loop {
        tokio::time::sleep(Duration::from_secs(pause_s.max(1))).await;
        let body = poll.to_body();
        let error = match client.send(Request::put(format!("auth/{mount}/oidc/poll"), body)).await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        match error.code() {
            Some(ErrorCode::LoginPending) => outages = 0,
            Some(ErrorCode::LoginSlowDown) => pause_s += STEP_S,
            _ if error.is_outage() && outages < OUTAGES_MAX => outages += 1,
            _ => return Err(error.into()),
        }
    }
}
