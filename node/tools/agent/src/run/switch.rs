//! Moves a command that keeps running to a new secret ID.

use std::time::Duration;

use serde_json::{Map, Value};

use super::session::RunSession;
use super::values::Values;

const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Waits for a new secret ID with which all secrets can be read. The new session gets a cache of its own,
/// which the old ID cannot open.
pub async fn next_session(
    session: &RunSession,
    paths: &[String],
    overrides: Option<&Map<String, Value>>,
) -> (RunSession, Values) {
    loop {
        let next = session.with_credential(session.new_credential().await);
        let ready = async {
            let values = wait_until_readable(&next, paths, overrides).await;
            // Cache the service's environment for a start during an outage. Only a project's service has one.
            let _is_cached = next.service_environment().await.is_ok();
            values
        };
        let values = tokio::select! {
            values = ready => values,
            _ = next.new_credential() => continue,
        };
        return (next, values);
    }
}

/// Waits until a new session can read the secrets.
async fn wait_until_readable(
    session: &RunSession,
    paths: &[String],
    overrides: Option<&Map<String, Value>>,
) -> Values {
    let values = Values::open(session, paths, overrides);
    let mut has_warned = false;
    while let Err(fault) = values.first().await {
        if !has_warned {
            has_warned = true;
            eprintln!("The new secret ID is not in use yet: {fault}");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    values
}
