//! Renews the stored token of a login while commands use it, so that nobody has to log in again in the middle of their work.
//!
//! A *note* beside the token's file has the token's lifetime in seconds, and was last written at the last attempt. A token
//! without a note is left alone: somebody has chosen its lifetime, or has limited its uses.

use std::path::{Path, PathBuf};
use std::time::Duration;

use conclave_api::token::{Auth, TokenLookup};
use conclave_client::{Answer, Client, ErrorKind, Request};
use conclave_toolkit::json::lenient;
use conclave_toolkit::platform;
use serde_json::json;

const PAUSE_MAX: Duration = Duration::from_secs(3_600);
/// How long a renewal may hold up the command.
const TIMEOUT: Duration = Duration::from_secs(3);

fn note_path(token_path: &Path) -> PathBuf {
    token_path.with_added_extension("renewal")
}

/// Returns the lifetime in seconds of the token in a login's answer, if it should be renewed.
pub fn lifetime_s(login: &Answer) -> Option<u64> {
    let auth: Auth = lenient(&login.body()["auth"]);
    (auth.renewable && auth.num_uses == 0).then_some(auth.lease_duration)
}

/// Returns the lifetime in the note of the token at `token_path`.
pub fn noted_lifetime_s(token_path: &Path) -> Option<u64> {
    let note = note_path(token_path);
    // Another program may have stored another token since.
    let modified = |path: &Path| path.metadata().and_then(|metadata| metadata.modified()).ok();
    if modified(&note)? < modified(token_path)? {
        return None;
    }
    std::fs::read_to_string(note).ok()?.parse().ok()
}

/// Writes the note for the token at `token_path`, or removes it. If that fails, the token only expires earlier.
pub fn note(token_path: &Path, lifetime_s: Option<u64>) {
    let path = note_path(token_path);
    let _is_noted = match lifetime_s {
        Some(seconds) => platform::write_private(&path, ".renewal", seconds.to_string().as_bytes()).is_ok(),
        None => std::fs::remove_file(path).is_ok(),
    };
}

/// Returns the token's lifetime if a quarter of it, or an hour, has passed since the last attempt.
pub fn due(token_path: &Path) -> Option<u64> {
    let lifetime_s = noted_lifetime_s(token_path)?;
    let waited = note_path(token_path).metadata().ok()?.modified().ok()?.elapsed().ok()?;
    (waited >= PAUSE_MAX.min(Duration::from_secs(lifetime_s) / 4)).then_some(lifetime_s)
}

/// Renews the token of `client`. The command goes on whatever happens, and reports a token that has ended.
pub async fn renew(client: &Client, token_path: &Path, lifetime_s: u64) {
    note(token_path, Some(lifetime_s));
    let renewal = async {
        // A renewal would shorten a token that somebody has renewed for longer.
        let own: TokenLookup = lenient(client.send(Request::get("auth/token/lookup-self")).await?.data());
        if own.ttl < lifetime_s.cast_signed() {
            client.send(Request::post("auth/token/renew-self", json!({}))).await?;
        }
        Ok::<_, conclave_client::Error>(())
    };

    // A refused renewal is not repeated: each would try an old password at a directory, which may lock the account.
    if let Ok(Err(error)) = tokio::time::timeout(TIMEOUT, renewal).await
        && !matches!(error.kind(), None | Some(ErrorKind::Unavailable))
    {
        note(token_path, None);
    }
}
