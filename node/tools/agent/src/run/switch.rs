//! Moves a command that keeps running to a new secret ID, or to the new paths of its secrets after a rename.

use std::time::Duration;

use serde_json::{Map, Value};
use tokio::sync::watch;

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
        if let Some(renamed) = open_if_renamed(session, paths, overrides).await {
            return renamed;
        }
        if !has_warned {
            has_warned = true;
            eprintln!("The new secret ID is not in use yet: {fault}");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    values
}

/// Waits until the secrets have other paths, and can be read there. The paths are checked after each read or
/// refusal that `updates` reports. That suffices, because a rename causes a read, and giving up a former name
/// causes a refusal.
pub async fn renamed(
    session: &RunSession,
    paths: &[String],
    overrides: Option<&Map<String, Value>>,
    mut updates: watch::Receiver<()>,
) -> Values {
    loop {
        if let Some(values) = open_if_renamed(session, paths, overrides).await {
            return values;
        }
        // The channel cannot close: the caller's `Values` own the sender.
        let _is_open = updates.changed().await;
    }
}

/// Returns the values at the present paths, if those differ from `paths` and can be read.
async fn open_if_renamed(
    session: &RunSession,
    paths: &[String],
    overrides: Option<&Map<String, Value>>,
) -> Option<Values> {
    let present = session.present_paths().await.filter(|present| present != paths)?;
    let values = Values::open(session, &present, overrides);
    values.first().await.ok()?;
    eprintln!("Now using {}", present.join(", ").escape_debug());
    Some(values)
}
