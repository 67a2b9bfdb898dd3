//! Logins at other systems: with which password, at which of their hosts, and what a failure says of the password.

use std::time::Duration;

use conclave_kernel::external_change::ExternalSystem;
use futures::future::BoxFuture;
use tokio::time::Instant;

/// How long a new connection may take.
pub const CONNECT_MAX: Duration = Duration::from_secs(10);

/// How long a host may take while there are others left to try, unless the URL says.
const HOST_MAX: Duration = Duration::from_secs(3);

/// Whose login it is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Login {
    /// The cluster's own, as it is configured.
    Own,
    /// The cluster's own, with the password that was to replace the configured one.
    Next,
    /// See [`conclave_kernel::external_change::ExternalChange::is_trial`].
    Trial,
}

impl Login {
    /// The password that overrides the one in the system's URL.
    pub fn password(self, system: &ExternalSystem) -> Option<&str> {
        match self {
            Self::Own => None,
            Self::Next => Some(&system.next_password),
            Self::Trial => Some(&system.password),
        }
    }
}

/// What a login that failed says of the password.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Unknown,
    /// The user is not let in with it.
    Refused,
    /// The password is right, and something else is wrong: the user has no rights on that database, or too
    /// many connections.
    Accepted,
}

/// Why a login failed.
pub struct LoginError {
    pub message: String,
    pub verdict: Verdict,
}

impl<T: Into<String>> From<T> for LoginError {
    fn from(message: T) -> Self {
        Self { message: message.into(), verdict: Verdict::Unknown }
    }
}

/// Logs in at the first of `hosts` that lets it. One that hangs leaves the others their share of the time; `limit` is the URL's.
pub async fn log_in_at_first_host<'a, Host: Sync, Session>(
    system: &ExternalSystem,
    login: Login,
    hosts: &'a [Host],
    limit: Option<Duration>,
    log_in: impl Fn(&'a Host, Login) -> BoxFuture<'a, Result<Session, LoginError>> + Send + Sync,
) -> Result<Session, LoginError> {
    let deadline = Instant::now() + CONNECT_MAX;
    let (mut messages, mut verdict) = (Vec::new(), Verdict::Unknown);
    for (index, host) in hosts.iter().enumerate() {
        let left = u32::try_from(hosts.len() - index).unwrap_or(u32::MAX);
        let share = deadline.saturating_duration_since(Instant::now()) / left;
        let share = share.min(limit.unwrap_or(if left > 1 { HOST_MAX } else { CONNECT_MAX }));
        let with_either = async {
            let refused = match log_in(host, login).await {
                Err(error) if error.verdict == Verdict::Refused => error,
                opened => return opened,
            };
            let has_next = login == Login::Own && !system.next_password.is_empty();
            if has_next { log_in(host, Login::Next).await } else { Err(refused) }
        };
        let error = match tokio::time::timeout(share, with_either).await {
            Ok(Ok(session)) => return Ok(session),
            Ok(Err(error)) => error,
            Err(_) => "it did not answer in time".into(),
        };
        messages.push(if hosts.len() > 1 {
            format!("host {}: {}", index + 1, error.message)
        } else {
            error.message
        });
        if verdict != Verdict::Accepted && error.verdict != Verdict::Unknown {
            verdict = error.verdict;
        }
    }
    if messages.is_empty() {
        return Err("connection_url names no host".into());
    }
    Err(LoginError { message: messages.join("; "), verdict })
}
