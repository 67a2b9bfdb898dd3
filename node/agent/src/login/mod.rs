//! Logs in by itself, keeps the token alive, and logs in again when it ends or is refused.

mod credentials;
mod lease;

use std::convert::Infallible;
use std::time::{Duration, SystemTime};

use conclave_client::{Client, Environment, OfflineCache, Secret};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::login::token_of;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until};

use self::credentials::{Credentials, Taken};
use self::lease::Term;
use crate::cache::{Access, Backoff, CHECK_INTERVAL, Cause, Fault, Link, connect, look_up};
use crate::config::{Method, Sink};
use crate::disk_cache::AgentCache;
use crate::secrets::PATIENCE;
use crate::sink;

/// The part of its last term after which a token is replaced, unless the configuration says.
const THRESHOLD: f64 = 0.7;
/// A token that is refused sooner than this makes the next login wait longer.
const TOKEN_AGE_MIN: Duration = Duration::from_secs(5);
/// Between two logins that succeed.
const LOGIN_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// Its name on disk.
const KEPT: &[u8] = b"login";

/// For the next start of the agent.
#[derive(Default, Serialize, Deserialize)]
struct Kept {
    #[serde(flatten)]
    taken: Taken,
    token: Option<String>,
    #[serde(default)]
    term: Term,
}

struct Token {
    secret: Secret<String>,
    term: Term,
}

/// Why a token is left.
enum End {
    Replaced(Token),
    Expired,
    Refused,
}

pub struct Login<'l> {
    method: &'l Method,
    credentials: Credentials<'l>,
    link: &'l Link,
    /// Of the method `cert`, which may have a certificate of its own.
    connection: Option<Environment>,
    /// For logins and renewals; `None`: it is yet to be made of the connection.
    client: Option<Client>,
    disk: Option<OfflineCache>,
    /// What was read with this login.
    answers: Option<OfflineCache>,
    kept: Kept,
}

impl<'l> Login<'l> {
    /// # Errors
    /// The method is wrong.
    pub fn new(
        method: &'l Method,
        link: &'l Link,
        environment: Environment,
        cache: Option<&AgentCache>,
    ) -> Result<Self, Failure> {
        let credentials = Credentials::new(method)?;
        let connection = credentials.connection(environment);
        let (disk, answers) = cache.map(|cache| (cache.login(method), cache.own(method))).unzip();
        // Earlier releases kept it among the answers.
        let found = [&disk, &answers].into_iter().flatten().find_map(|part| part.find(KEPT));
        let kept = found.and_then(|found| serde_json::from_slice(&found.content).ok()).unwrap_or_default();
        let login = Self { method, credentials, link, connection, client: None, disk, answers, kept };
        if login.save() {
            login.answers.iter().for_each(|answers| answers.forget(KEPT));
        }
        Ok(login)
    }

    /// Keeps the link's access filled with a valid token.
    ///
    /// # Errors
    /// The method is wrong; or a login fails, and the configuration asks to end then.
    pub async fn keep_logged_in(mut self) -> Result<Infallible, Failure> {
        let mut next = self.token_of_last_start().await;
        let mut after_refusals = self.backoff();
        loop {
            let token = match next.take() {
                Some(token) => token,
                None => self.log_in_at_last().await?,
            };
            let began = Instant::now();
            let end = self.hold(token).await?;
            if let End::Replaced(token) = end {
                next = Some(token);
                continue;
            }
            let is_refused = matches!(end, End::Refused);
            warn!(
                "{}: logging in again",
                if is_refused { "The cluster refuses the token" } else { "The token has expired" }
            );
            self.kept.token = None;
            self.save();
            // While no node responds, nobody ends its leases.
            self.tell(if is_refused || self.link.contact.responds() {
                Access::Revoked
            } else {
                Access::Pending
            });
            if began.elapsed() >= TOKEN_AGE_MIN {
                after_refusals.reset();
            }
            sleep_until(began + if is_refused { after_refusals.pause() } else { LOGIN_INTERVAL_MIN }).await;
        }
    }

    /// Logs in once and gives the sinks the wrapped token, which nobody else has seen.
    pub async fn deliver_wrapped(mut self, ttl: &str, sinks: &[Sink]) -> Result<(), Failure> {
        let mut backoff = self.backoff();
        let answer = loop {
            let replaced = self.credentials.replaced();
            let answered = async {
                let client = self.client(true)?;
                let request = self.credentials.request(&client, &mut self.kept.taken).await?;
                Ok::<_, Fault>(client.with_wrap_ttl(ttl)?.send(request).await?)
            };
            match answered.await {
                Ok(answer) => break answer,
                Err(fault) => self.wait_after(fault, &mut backoff, replaced).await?,
            }
        };
        let wrapped = answer.body()["wrap_info"].to_string();
        sinks.iter().try_for_each(|sink| sink::pour(sink, &wrapped))
    }

    /// The token of the agent's last start, unless it is refused or has expired.
    async fn token_of_last_start(&mut self) -> Option<Token> {
        let secret = Secret::new(self.kept.token.take()?);
        if self
            .credentials
            .token()
            .and_then(Result::ok)
            .is_some_and(|given| !given.matches(secret.expose().as_ref()))
        {
            return None;
        }
        let client = self.link.client.with_token(&secret).ok()?;
        let looked_up = tokio::select! {
            looked_up = look_up(&client) => looked_up.map_err(|fault| fault.cause),
            () = self.link.contact.give_up_after(PATIENCE) => Err(Cause::Outage),
        };
        let term = match looked_up {
            Ok(answer) => Term::looked_up(answer.data()),
            Err(Cause::Outage | Cause::Forbidden) => self.kept.term,
            Err(_) => {
                self.tell(Access::Revoked);
                return None;
            }
        };
        (!term.has_ended()).then_some(Token { secret, term })
    }

    /// Gives a token to the rest of the agent, and looks after it until there is another or it has ended.
    async fn hold(&mut self, token: Token) -> Result<End, Failure> {
        let (link, began) = (self.link, Instant::now());
        let client = self.client(false).unwrap_or_else(|_| link.client.clone()).with_token(&token.secret)?;
        let (term, mut renewed) = watch::channel(token.term);
        (self.kept.token, self.kept.term) = (Some(token.secret.expose().clone()), token.term);
        self.save();
        if link.token.token().is_none_or(|known| !known.matches(token.secret.expose().as_ref())) {
            self.tell(Access::Token(token.secret));
        }
        // Shows whether it may look itself up, and so what a later refusal means.
        link.token.doubt();
        let (reauthenticates, threshold) = (self.method.reauthenticates, self.method.renewal_threshold);
        let replacement = async {
            let replaced = self.credentials.replaced();
            let renewing = lease::renew(&client, link, &term, threshold.unwrap_or(THRESHOLD));
            tokio::pin!(renewing, replaced);
            loop {
                tokio::select! {
                    () = &mut renewing => break,
                    () = &mut replaced, if reauthenticates => break,
                    Ok(()) = renewed.changed() => {
                        self.kept.term = *renewed.borrow_and_update();
                        self.save();
                    }
                }
            }
            sleep_until(began + LOGIN_INTERVAL_MIN).await;
            self.log_in_at_last().await
        };
        tokio::select! {
            next = replacement => next.map(End::Replaced),
            () = lease::ended(term.subscribe()) => Ok(End::Expired),
            () = link.token.until_refused(&client, &link.contact, CHECK_INTERVAL) => Ok(End::Refused),
        }
    }

    /// Tries until it has a token. One that is still valid stays in use meanwhile.
    async fn log_in_at_last(&mut self) -> Result<Token, Failure> {
        let mut backoff = self.backoff();
        loop {
            let replaced = self.credentials.replaced();
            let began_in_outage = !self.link.contact.responds();
            let fault = match self.log_in().await {
                Ok(token) => {
                    self.link.contact.answered();
                    return Ok(token);
                }
                Err(fault) => fault,
            };
            if began_in_outage && self.link.contact.responds() {
                backoff.reset();
            }
            // A refusal holds until a login succeeds.
            if self.link.token.token().is_none() && !self.link.token.is_refused() {
                self.tell(match fault.cause {
                    Cause::Outage => Access::Offline,
                    Cause::Local | Cause::Other => Access::Failed,
                    Cause::InvalidToken | Cause::Forbidden | Cause::Denied | Cause::Refused => {
                        self.answers.iter().for_each(OfflineCache::forget_all);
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
            let term = match look_up(&client.with_token(&secret)?).await {
                Ok(answer) => Term::looked_up(answer.data()),
                Err(fault) if fault.cause == Cause::Forbidden => Term::default(),
                Err(fault) => return Err(fault),
            };
            return Ok(Token { secret, term });
        }
        let request = self.credentials.request(&client, &mut self.kept.taken).await?;
        // Its file may be gone.
        self.save();
        let answer = client.send(request).await.map_err(Fault::from).map_err(|mut fault| {
            // Where there is no login method, servers ask for a token.
            if fault.cause == Cause::Denied {
                fault.message += &format!("\n  Is a login method enabled at {}?", self.method.mount);
            }
            fault
        })?;
        Ok(Token {
            secret: token_of(&answer)?,
            term: Term::granted(&answer.body()["auth"], SystemTime::now()),
        })
    }

    /// Without a token. `is_for_login`: a certificate is read again, if the method asks for that.
    fn client(&mut self, is_for_login: bool) -> Result<Client, Fault> {
        let Some(connection) = &self.connection else { return Ok(self.link.client.clone()) };
        let reloads = self.credentials.is_true("reload", false)?;
        if let Some(client) = self.client.clone().filter(|_| !(is_for_login && reloads)) {
            return Ok(client);
        }
        // Its files may come later, or be half replaced.
        let client =
            connect(connection.clone()).map_err(|failure| Fault::new(Cause::Other, failure.to_string()))?;
        Ok(self.client.insert(client).clone())
    }

    /// Says that a login has failed, and waits before the next: until the pause is over, or something is different.
    ///
    /// # Errors
    /// No further login is to be tried.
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
        warn!("Login failed, next attempt in {:.0} s: {fault}", pause.as_secs_f64().ceil());
        let contact = &self.link.contact;
        if fault.cause == Cause::Outage {
            contact.doubt();
        }
        tokio::select! {
            () = sleep(pause) => {}
            () = contact.restored() => backoff.reset(),
            () = replaced => {}
        }
        Ok(())
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(self.method.backoff.0, self.method.backoff.1)
    }

    fn tell(&self, access: Access) {
        self.link.token.access.send_replace(access);
    }

    /// Returns whether nothing has failed.
    fn save(&self) -> bool {
        let content = serde_json::to_vec(&self.kept).expect("texts become JSON");
        let saved = self.disk.as_ref().map_or(Ok(()), |disk| disk.keep(KEPT, &content));
        saved
            .inspect_err(|error| warn!("The login cannot be kept for the agent's next start: {error}"))
            .is_ok()
    }
}
