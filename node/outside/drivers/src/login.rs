//! Logs in at other systems: chooses the password and the host, and judges what a failure says about the
//! password.
//!
//! Several hosts of PostgreSQL or MySQL are tried in order. Each gets 3 seconds, or PostgreSQL's
//! `connect_timeout`, and all together get 10 seconds.

use std::time::Duration;

use conclave_kernel::external_change::ExternalSystem;
use futures::future::BoxFuture;
use tokio::time::Instant;

/// How long a new connection may take.
pub const CONNECT_MAX: Duration = Duration::from_secs(10);

/// How long a host may take while others are left to try, unless the URL sets a limit.
const HOST_MAX: Duration = Duration::from_secs(3);

/// The credentials with which a login is made.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Login {
    /// The cluster's own user, as it is configured.
    Own,
    /// The cluster's own user, with the new password of a rotation that may have been carried out.
    Next,
    /// Another user, whose password is only tested: see
    /// [`conclave_kernel::external_change::ExternalChange::is_trial`].
    Trial,
}

impl Login {
    /// Returns the password that overrides the one in the system's URL.
    pub fn password(self, system: &ExternalSystem) -> Option<&str> {
        match self {
            Self::Own => None,
            Self::Next => Some(&system.next_password),
            Self::Trial => Some(&system.password),
        }
    }
}

/// What a failed login says about the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Unknown,
    /// The system does not accept the password for this user.
    Refused,
    /// The password is right, and something else is wrong: the user has no rights on that database, or too
    /// many connections.
    Accepted,
}

/// Why a login failed.
pub struct LoginError {
    pub message: String,
    pub verdict: Verdict,
    /// Whether the server has refused only because it takes no more connections.
    pub is_full: bool,
}

impl<T: Into<String>> From<T> for LoginError {
    fn from(message: T) -> Self {
        Self { message: message.into(), verdict: Verdict::Unknown, is_full: false }
    }
}

/// Logs in at the first of `hosts` that accepts the login. Each host gets only its share of the time, so that
/// one that hangs leaves time for the others. `limit` is the URL's limit for each host.
pub async fn log_in_at_first_host<'a, Host: Sync, Session>(
    system: &ExternalSystem,
    login: Login,
    hosts: &'a [Host],
    limit: Option<Duration>,
    log_in: impl Fn(&'a Host, Login) -> BoxFuture<'a, Result<Session, LoginError>> + Send + Sync,
) -> Result<Session, LoginError> {
    let deadline = Instant::now() + CONNECT_MAX;
    let mut messages = Vec::new();
    let mut verdict = Verdict::Unknown;
    let mut is_full = false;
    for (index, host) in hosts.iter().enumerate() {
        let hosts_left = u32::try_from(hosts.len() - index).unwrap_or(u32::MAX);
        let share = deadline.saturating_duration_since(Instant::now()) / hosts_left;
        let share = share.min(limit.unwrap_or(if hosts_left > 1 { HOST_MAX } else { CONNECT_MAX }));

        // A rotation may have changed the password already, so a refusal is retried with the next password.
        let attempt = async {
            let refused = match log_in(host, login).await {
                Err(error) if error.verdict == Verdict::Refused => error,
                opened => return opened,
            };
            let has_next = login == Login::Own && !system.next_password.is_empty();
            if has_next { log_in(host, Login::Next).await } else { Err(refused) }
        };
        let error = match tokio::time::timeout(share, attempt).await {
            Ok(Ok(session)) => return Ok(session),
            Ok(Err(error)) => error,
            Err(_) => "it did not answer in time".into(),
        };

        is_full |= error.is_full;
        messages.push(if hosts.len() > 1 {
            format!("host {}: {}", index + 1, error.message)
        } else {
            error.message
        });

        // If any host has accepted the password, the verdict stays `Accepted`, even if other hosts refuse it.
        if verdict != Verdict::Accepted && error.verdict != Verdict::Unknown {
            verdict = error.verdict;
        }
    }

    if messages.is_empty() {
        return Err("connection_url names no host".into());
    }
    Err(LoginError { message: messages.join("; "), verdict, is_full })
}
