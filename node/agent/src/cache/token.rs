//! The token that a cache reads with, and whether it is still valid.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use conclave_client::{Answer, Client, Request, Secret};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

use super::backoff::{Backoff, jittered};
use super::connectivity::Contact;
use super::fault::{Cause, Fault};

/// How often the agent checks its own token, while no watch vouches for it.
pub const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// For a token that may not look itself up: each check is a refusal, and ten in a minute are an alert.
const REFUSED_CHECK_INTERVAL: Duration = Duration::from_secs(20);
/// However often it is doubted.
const CHECK_PAUSE: Duration = Duration::from_millis(500);
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(5 * 60);
/// A watch gives a sign every ten seconds, and ends with its token.
const WATCH_VOUCHES: Duration = Duration::from_secs(12);

/// What the agent may do at present, as its login tells the rest of it.
#[derive(Clone)]
pub enum Access {
    /// A login is under way.
    Pending,
    /// The same, after the cluster has refused the token: its leases have ended with it.
    Revoked,
    /// The login has had no answer.
    Offline,
    /// The login lacks something on this machine, such as a file.
    Failed,
    /// The cluster refuses the login: what was allowed earlier does not count any more.
    Refused,
    Token(Secret<String>),
}

impl Access {
    pub fn token(&self) -> Option<&Secret<String>> {
        match self {
            Self::Token(token) => Some(token),
            _ => None,
        }
    }
}

/// Shared by those who use a token and the one who checks or replaces it.
#[derive(Clone)]
pub struct TokenState {
    pub access: watch::Sender<Access>,
    /// The token, if no login replaces it.
    given: Option<Secret<String>>,
    doubt: Arc<Notify>,
    watched_at: Arc<Mutex<Option<Instant>>>,
}

impl TokenState {
    /// `given`: `None` where a login brings tokens.
    pub fn new(given: Option<Secret<String>>) -> Self {
        let access = watch::Sender::new(given.clone().map_or(Access::Pending, Access::Token));
        Self { access, given, doubt: Arc::default(), watched_at: Arc::default() }
    }

    pub fn token(&self) -> Option<Secret<String>> {
        self.access.borrow().token().cloned()
    }

    pub fn is_refused(&self) -> bool {
        matches!(*self.access.borrow(), Access::Refused)
    }

    /// Has the token checked now.
    pub fn doubt(&self) {
        self.doubt.notify_one();
    }

    /// A request with the token has failed.
    pub fn failed(&self, cause: Cause) {
        match cause {
            Cause::InvalidToken if self.given.is_some() => self.refuse(),
            Cause::InvalidToken | Cause::Denied => self.doubt(),
            _ => {}
        }
    }

    /// Whether a watch with the token goes on.
    pub(super) fn set_watched(&self, is_watched: bool) {
        *self.watched_at.lock() = is_watched.then(Instant::now);
    }

    fn refuse(&self) {
        self.access.send_replace(Access::Refused);
    }

    /// Resolves when the cluster refuses the token of `client`.
    pub async fn until_refused(&self, client: &Client, contact: &Contact, mut interval: Duration) {
        let (mut was_allowed, mut backoff) = (false, Backoff::new(CHECK_PAUSE, CHECK_INTERVAL));
        loop {
            tokio::select! {
                () = self.doubt.notified() => {}
                () = contact.restored() => {}
                () = sleep(jittered(interval)) => {
                    if self.watched_at.lock().is_some_and(|at| at.elapsed() < WATCH_VOUCHES) {
                        continue;
                    }
                }
            }
            match look_up(client).await.map_err(|fault| fault.cause) {
                Ok(_) => {
                    was_allowed = true;
                    contact.answered();
                    backoff.reset();
                }
                Err(Cause::InvalidToken) => return,
                Err(Cause::Denied) if was_allowed => return,
                Err(Cause::Denied | Cause::Forbidden) => interval = interval.max(REFUSED_CHECK_INTERVAL),
                Err(_) => {
                    contact.doubt();
                    self.doubt();
                }
            }
            backoff.wait().await;
        }
    }

    /// Keeps `access` true for a given token. `client`: without a token.
    pub async fn check_given(&self, client: &Client, contact: &Contact, interval: Duration) -> Infallible {
        let Some((token, Ok(client))) = self.given.as_ref().map(|token| (token, client.with_token(token)))
        else {
            return std::future::pending().await;
        };
        let mut access = self.access.subscribe();
        loop {
            tokio::select! {
                () = self.until_refused(&client, contact, interval) => self.refuse(),
                _ = async { access.wait_for(|access| access.token().is_none()).await.is_ok() } => {}
            }
            // A restore may bring it back.
            let mut backoff = Backoff::new(interval, REFUSED_PAUSE_MAX);
            backoff.wait().await;
            while look_up(&client).await.is_err_and(|fault| fault.cause != Cause::Forbidden) {
                backoff.wait().await;
            }
            self.access.send_replace(Access::Token(token.clone()));
        }
    }
}

pub async fn look_up(client: &Client) -> Result<Answer, Fault> {
    Ok(client.send(Request::get("auth/token/lookup-self").unwrapped()).await?)
}
