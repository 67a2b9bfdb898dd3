//! The agent's automatic login: logs in, renews the token, and logs in again when the token expires or is refused.

mod credentials;
mod given;
mod lease;
mod method;
mod role_change;

use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use conclave_api::token::TokenLookup;
use conclave_client::{Client, Environment, Request, Secret};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::lenient;
use conclave_toolkit::login::token_of;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use self::credentials::{Consumed, Credentials};
pub use self::given::{keep_given_token, renew_given_token};
use self::lease::TokenLease;
pub use self::method::{BACKOFF_MAX, BACKOFF_MIN, Method};
use self::role_change::RoleCheck;
use crate::cache::{
    Access, Backoff, CHECK_INTERVAL, Cause, FALLBACK_DELAY, Fault, Persistence, Task, Upstream, connect,
    look_up,
};

/// The default fraction of its TTL after which a token is replaced.
const THRESHOLD: f64 = 0.7;
/// If a token is refused at a lower age than this, the pause before the next login grows.
const TOKEN_AGE_MIN: Duration = Duration::from_secs(5);
/// The shortest time between two successful logins.
const LOGIN_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The key of the saved login in the disk cache.
const SAVED_LOGIN: &[u8] = b"login";

/// The login state that is stored for the agent's next start.
#[derive(Default, Serialize, Deserialize)]
struct SavedLogin {
    #[serde(flatten)]
    consumed: Consumed,
    token: Option<String>,
    #[serde(default, rename = "term")]
    lease: TokenLease,
}

struct Token {
    secret: Secret<String>,
    lease: TokenLease,
    /// Whether the token is from before the agent's restart.
    is_resumed: bool,
}

/// The reason why a token is no longer in use.
enum TokenEnd {
    Replaced(Token),
    Expired,
    Refused,
}

/// Builds the body of each login, for a credential that does not come from the configuration.
pub type Proof = Box<dyn Fn() -> BoxFuture<'static, Result<Value, Fault>> + Send + Sync>;

/// Starts a task that keeps a valid token in `upstream`. Failed logins are not logged until there has been a token,
/// because the caller gets the failure from its cache. `check_interval` is `None` for a token that serves one read.
pub fn spawn(
    method: Method,
    proof: Proof,
    upstream: Upstream,
    persistence: Persistence,
    check_interval: Option<Duration>,
) -> Task {
    Task::spawn(async move {
        let work = async {
            let login = Login::new(&method, &upstream, Environment::default(), persistence)?;
            Login { proof: Some(proof), check_interval, is_quiet: true, ..login }.keep_logged_in().await
        };
        let Err(failure) = work.await;
        upstream.token.set_login_failure(Some(&failure.into()));
        upstream.token.access.send_replace(Access::Failed);
    })
}

pub struct Login<'l> {
    method: &'l Method,
    credentials: Credentials<'l>,
    upstream: &'l Upstream,
    /// The connection settings of the method `cert`, which may have a certificate of its own.
    connection: Option<Environment>,
    /// The client for logins and renewals, built from `connection` on first use.
    client: Option<Client>,
    persistence: Persistence,
    /// If set, builds the login body instead of the method's credentials.
    proof: Option<Proof>,
    /// How often the token is looked up, or `None` if it is not kept long enough for that.
    check_interval: Option<Duration>,
    /// Whether to keep failed logins out of the log. The first token clears this flag.
    is_quiet: bool,
    saved_login: SavedLogin,
}

impl<'l> Login<'l> {
    /// Loads the saved login, if there is one. Fails if the method or one of its keys is unknown.
    pub fn new(
        method: &'l Method,
        upstream: &'l Upstream,
        environment: Environment,
        persistence: Persistence,
    ) -> Result<Self, Failure> {
        let credentials = Credentials::new(method)?;
        let connection = credentials.connection(environment);

        // Earlier releases stored the login in the partition of the answers. It may hold the only copy of a secret ID.
        let found = persistence
            .login
            .as_ref()
            .and_then(|own| own.find(SAVED_LOGIN).or_else(|| persistence.find(SAVED_LOGIN)));
        let saved_login =
            found.and_then(|found| serde_json::from_slice(&found.content).ok()).unwrap_or_default();

        let login = Self {
            method,
            credentials,
            upstream,
            connection,
            client: None,
            persistence,
            proof: None,
            check_interval: Some(CHECK_INTERVAL),
            is_quiet: false,
            saved_login,
        };

        // Once the login is in its own partition, remove any copy that an earlier release has left.
        if login.save() {
            login.persistence.forget(SAVED_LOGIN);
        }
        Ok(login)
    }

    pub fn with_proof(self, proof: Option<Proof>) -> Self {
        Self { proof, ..self }
    }

    /// Keeps a valid token in `upstream`. Fails if the method is misconfigured, or if a login fails and `exit_on_err` is set.
    pub async fn keep_logged_in(mut self) -> Result<Infallible, Failure> {
        let mut next = self.resume().await;
        let mut after_refusals = self.backoff();
        loop {
            let token = match next.take() {
                Some(token) => token,
                None => self.log_in_with_retries().await?,
            };
            let began = Instant::now();
            let end = self.hold(token).await?;
            if let TokenEnd::Replaced(token) = end {
                next = Some(token);
                continue;
            }

            let is_refused = matches!(end, TokenEnd::Refused);
            let reason = if is_refused { "The cluster refuses the token" } else { "The token has expired" };
            warn!("{reason}: logging in again");
            self.saved_login.token = None;
            self.save();

            // If the token has expired during an outage, nothing revokes its leases for now, so their secrets
            // stay in use.
            let is_revoked = is_refused || self.upstream.connectivity.is_up();
            self.publish(if is_revoked { Access::Revoked } else { Access::Pending });

            // Back off if the cluster refuses one new token after another.
            if began.elapsed() >= TOKEN_AGE_MIN {
                after_refusals.reset();
            }
            let pause = if is_refused { after_refusals.pause() } else { LOGIN_INTERVAL_MIN };
            sleep_until(began + pause).await;
        }
    }

    /// Logs in once with response wrapping, and returns the wrapped token as JSON. The agent never sees
    /// the token itself.
    pub async fn log_in_wrapped(&mut self, ttl: &str) -> Result<String, Failure> {
        let mut backoff = self.backoff();
        let answer = loop {
            let replaced = self.credentials.replaced();
            let attempt = async {
                let client = self.client(true)?;
                let request = self.credentials.request(&client, &mut self.saved_login.consumed).await?;
                Ok::<_, Fault>(client.with_wrap_ttl(ttl)?.send(request).await?)
            };
            match attempt.await {
                Ok(answer) => break answer,
                Err(fault) => self.wait_after(fault, &mut backoff, replaced).await?,
            }
        };

        Ok(answer.body()["wrap_info"].to_string())
    }

    /// Returns the token from before the restart, unless it is refused or has expired. If its role has changed,
    /// returns a new token instead.
    async fn resume(&mut self) -> Option<Token> {
        let secret = Secret::new(self.saved_login.token.take()?);
        // The token file may name another token by now.
        if let Some(Ok(given)) = self.credentials.token()
            && !given.matches(secret.expose().as_ref())
        {
            return None;
        }

        let client = self.upstream.client.with_token(&secret).ok()?;
        let connectivity = &self.upstream.connectivity;
        let looked_up = connectivity.in_turn(|| async {
            tokio::select! {
                looked_up = look_up(&client) => looked_up.map_err(|fault| fault.cause),
                () = connectivity.fallback_due(FALLBACK_DELAY) => Err(Cause::Outage),
            }
        });

        let lease = match looked_up.await {
            Ok(answer) => {
                let present: TokenLookup = lenient(answer.data());
                if present.outdated
                    && let Ok(Some(token)) = Box::pin(self.successor(Some(&present))).await
                {
                    return Some(token);
                }
                TokenLease::looked_up(answer.data())
            }
            // The token cannot be looked up, but may well be valid, so its saved lease is trusted.
            Err(Cause::Outage | Cause::Forbidden) => self.saved_login.lease,
            Err(_) => {
                self.publish(Access::Revoked);
                return None;
            }
        };
        (!lease.has_ended()).then_some(Token { secret, lease, is_resumed: true })
    }

    /// Publishes a token, and renews and checks it until it is replaced or has ended.
    async fn hold(&mut self, token: Token) -> Result<TokenEnd, Failure> {
        let upstream = self.upstream;
        let check_interval = self.check_interval.unwrap_or(CHECK_INTERVAL);
        let began = Instant::now();
        self.is_quiet = false;
        let client =
            self.client(false).unwrap_or_else(|_| upstream.client.clone()).with_token(&token.secret)?;
        let (lease, mut renewed) = watch::channel(token.lease);
        let mut role_check = RoleCheck::of(&token);
        let threshold = self.method.renewal_threshold.unwrap_or(THRESHOLD);

        self.saved_login.token = Some(token.secret.expose().clone());
        self.saved_login.lease = token.lease;
        self.save();

        upstream.token.set_expiry(token.lease.expiry(Some(threshold)));
        let is_published = upstream.token.access.borrow().has_token(&token.secret);
        if !is_published {
            self.publish(Access::Token(token.secret));
        }
        upstream.token.decided();

        // An early lookup shows whether the token may look itself up. If it may, a later 403 means that the
        // token was revoked.
        if self.check_interval.is_some() {
            upstream.token.recheck();
        }

        // Renew the token until it must be replaced, and then log in while it is still valid.
        let reauthenticates = self.method.reauthenticates;
        let replacement = async {
            let replaced = self.credentials.replaced();
            let renewing = lease::renew(&client, upstream, &lease, threshold);
            tokio::pin!(renewing, replaced);
            loop {
                tokio::select! {
                    () = &mut renewing => break,
                    () = &mut replaced, if reauthenticates => break,
                    Ok(()) = renewed.changed() => {
                        self.saved_login.lease = *renewed.borrow_and_update();
                        upstream.token.set_expiry(self.saved_login.lease.expiry(Some(threshold)));
                        self.save();
                    }
                    () = upstream.token.questioned() => {
                        if let Some(next) = Box::pin(self.after_refusal(&client, &mut role_check)).await {
                            return Ok(next);
                        }
                        upstream.token.decided();
                    }
                }
            }
            sleep_until(began + LOGIN_INTERVAL_MIN).await;
            self.log_in_with_retries().await
        };

        tokio::select! {
            next = replacement => next.map(TokenEnd::Replaced),
            () = lease::ended(lease.subscribe()) => Ok(TokenEnd::Expired),
            () = upstream.token.until_refused(&client, &upstream.connectivity, check_interval) => Ok(TokenEnd::Refused),
        }
    }

    /// Logs in until there is a new token. A token that is still valid stays in use meanwhile.
    async fn log_in_with_retries(&mut self) -> Result<Token, Failure> {
        let mut backoff = self.backoff();
        loop {
            let replaced = self.credentials.replaced();
            let began_in_outage = !self.upstream.connectivity.is_up();
            // The future is boxed to save memory: a CSI provider has a login for each volume, and each seldom
            // runs.
            let attempt = Box::pin(self.log_in()).await;
            self.upstream.token.set_login_failure(attempt.as_ref().err());
            let fault = match attempt {
                Ok(token) => {
                    self.upstream.connectivity.record_response();
                    return Ok(token);
                }
                Err(fault) => fault,
            };

            if began_in_outage && self.upstream.connectivity.is_up() {
                backoff.reset();
            }

            // Publish why there is no token. A refusal is not overwritten, because it holds until a login succeeds.
            if self.upstream.token.token().is_none() && !self.upstream.token.is_refused() {
                self.publish(match fault.cause {
                    Cause::Outage => Access::Offline,
                    Cause::Local | Cause::Other => Access::Failed,
                    Cause::InvalidToken | Cause::Forbidden | Cause::Denied | Cause::Refused => {
                        self.persistence.forget_answers();
                        Access::Refused
                    }
                });
            }
            self.wait_after(fault, &mut backoff, replaced).await?;
        }
    }

    async fn log_in(&mut self) -> Result<Token, Fault> {
        let client = self.client(true)?;
        if let Some(secret) = self.credentials.token().transpose()? {
            // A token that is not valid must not reach the sinks.
            let lease = match look_up(&client.with_token(&secret)?).await {
                Ok(answer) => TokenLease::looked_up(answer.data()),
                Err(fault) if fault.cause == Cause::Forbidden => TokenLease::default(),
                Err(fault) => return Err(fault),
            };
            return Ok(Token { secret, lease, is_resumed: false });
        }

        let request = match &self.proof {
            Some(proof) => Request::put(format!("{}/login", self.method.mount), proof().await?),
            None => self.credentials.request(&client, &mut self.saved_login.consumed).await?,
        };
        // The credential file may have been removed, so its content is saved before the login can fail.
        self.save();

        let answer = client.send(request).await.map_err(Fault::from).map_err(|mut fault| {
            // A server responds with 403 if no login method is mounted at the path.
            if fault.cause == Cause::Denied {
                fault.message += &format!("\n  Is a login method enabled at {}?", self.method.mount);
            }
            fault
        })?;
        let lease = TokenLease::granted(answer.body(), SystemTime::now());
        Ok(Token { secret: token_of(&answer)?, lease, is_resumed: false })
    }

    /// Returns a client without a token. If `is_for_login` and the option `reload` are set, the certificate
    /// is read again.
    fn client(&mut self, is_for_login: bool) -> Result<Client, Fault> {
        let Some(connection) = &self.connection else { return Ok(self.upstream.client.clone()) };
        let reloads = self.credentials.is_true("reload", false)?;
        let needs_reload = is_for_login && reloads;
        if !needs_reload && let Some(client) = &self.client {
            return Ok(client.clone());
        }

        // A failure is not fatal: the certificate files may appear later, or be in the middle of a
        // replacement.
        let client =
            connect(connection.clone()).map_err(|failure| Fault::new(Cause::Other, failure.to_string()))?;
        Ok(self.client.insert(client.requiring_proof(true)).clone())
    }

    /// Logs a failed login, and waits until the pause is over, an outage ends or the credentials change. Returns the
    /// failure if it is fatal.
    async fn wait_after(
        &self,
        fault: Fault,
        backoff: &mut Backoff,
        replaced: impl Future<Output = ()>,
    ) -> Result<(), Failure> {
        if self.method.exit_on_error || fault.cause == Cause::Local {
            return Err(fault.into());
        }

        let pause = backoff.pause();
        if !self.is_quiet {
            warn!("Login failed, next attempt in {:.0} s: {fault}", pause.as_secs_f64().ceil());
        }

        let connectivity = &self.upstream.connectivity;
        if fault.cause == Cause::Outage {
            connectivity.record_failure();
        }
        tokio::select! {
            () = sleep(pause) => {}
            () = connectivity.restored() => backoff.reset(),
            () = replaced => {}
        }
        Ok(())
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(self.method.backoff.0, self.method.backoff.1)
    }

    fn publish(&self, access: Access) {
        self.upstream.token.access.send_replace(access);
    }

    /// Stores the login for the next start, and returns whether that has succeeded.
    fn save(&self) -> bool {
        let content = serde_json::to_vec(&self.saved_login).expect("texts become JSON");
        let saved = self.persistence.login.as_ref().map_or(Ok(()), |disk| disk.keep(SAVED_LOGIN, &content));
        saved
            .inspect_err(|error| warn!("The login cannot be kept for the agent's next start: {error}"))
            .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_on_disk_keeps_its_field_names() {
        let stored = r#"{"secret_id":"s","jwt":null,"token":"t","term":{"lasts":{"secs":5,"nanos":0},"ends_at":null,"is_renewable":true}}"#;
        let parsed: SavedLogin = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&parsed).unwrap(), stored);
    }
}
