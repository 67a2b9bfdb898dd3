//! A session with a PostgreSQL server.

mod channel;
mod revocation;
mod settings;

use std::ops::RangeInclusive;
use std::time::Duration;

use conclave_kernel::external_change::{ExternalSystem, ExternalUser, RevokedUser, USERS_MAX};
use futures::future::BoxFuture;
use rand::seq::SliceRandom as _;
use tokio::time::Instant;
use tokio_postgres::config::{Host, LoadBalanceHosts, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Error, SimpleQueryMessage};
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

use self::channel::Channels;
use self::settings::{Settings, WRITABLE};
use crate::bounded::{Allowance, Bounded};
use crate::executor::ChangeError;
use crate::login::{Login, LoginError, Verdict, log_in_at_first_host};
use crate::server_clock::ServerClock;
use crate::session::Session;
use crate::trust::{client_config, explain};

const PORT: u16 = 5_432;
/// The pause before a transaction is repeated, in milliseconds. It is random, so that transactions that
/// conflicted do not conflict again.
const CONFLICT_PAUSE_MS: RangeInclusive<u64> = 5..=50;
/// A server accepts a direct TLS handshake only if the client names this ALPN protocol.
const ALPN: &[u8] = b"postgresql";

pub struct PostgreSql {
    client: Client,
    allowance: Allowance,
    clock: ServerClock,
    /// The task that drives the connection. It is aborted when the session is dropped.
    _connection: AbortOnDropHandle<()>,
}

/// The reason why the server has not executed statements. The session is still usable.
struct Refusal {
    code: SqlState,
    message: String,
}

impl PostgreSql {
    pub async fn open(system: &ExternalSystem, login: Login) -> Result<Self, LoginError> {
        let settings = &Settings::parse(system)?;
        let config = &settings.config;
        let mut tls = client_config(&settings.tls, settings.check)?;
        if config.get_ssl_negotiation() == SslNegotiation::Direct {
            tls.alpn_protocols = vec![ALPN.to_vec()];
        }
        let tls = &Channels::new(tls);

        let mut endpoints = endpoints(config)?;
        if config.get_load_balance_hosts() == LoadBalanceHosts::Random {
            endpoints.shuffle(&mut rand::rng());
        }
        let limit = config.get_connect_timeout().copied();
        log_in_at_first_host(system, login, &endpoints, limit, |endpoint, login| {
            Box::pin(Self::log_in(system, login, settings, tls, endpoint))
        })
        .await
    }

    async fn log_in(
        system: &ExternalSystem,
        login: Login,
        settings: &Settings,
        tls: &Channels,
        endpoint: &Endpoint,
    ) -> Result<Self, LoginError> {
        let mut config = settings.config.clone();
        if let Some(password) = login.password(system) {
            config.password(password);
        }
        if login == Login::Trial {
            config.user(&system.username);
        }

        let connected = Bounded::connect((endpoint.address.as_str(), endpoint.port)).await;
        let (stream, allowance) =
            connected.map_err(|error| format!("error connecting to server: {error}"))?;
        let tls = tls.to(&endpoint.name).map_err(|error| error.to_string())?;
        let connected = config.connect_raw(stream, tls).await;
        let (client, connection) = connected.map_err(|error| LoginError {
            message: describe(&error),
            verdict: verdict(&error),
            is_full: error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS),
        })?;

        let connection = tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(error = %describe(&error), "a connection to a database has ended");
            }
        });
        let connection = AbortOnDropHandle::new(connection);

        let clock =
            ServerClock::read(&query_value(&client, "SELECT extract(epoch FROM clock_timestamp())").await?)?;
        if let Some(target) = settings.target.or((login != Login::Trial).then_some(WRITABLE))
            && query_value(&client, target.question).await? != target.answer
        {
            return Err(target.complaint.into());
        }
        Ok(Self { client, allowance, clock, _connection: connection })
    }

    /// Wraps the statements in a transaction that the server aborts at the deadline.
    ///
    /// The transaction also cannot begin after the deadline, as it would if the server hangs now and
    /// continues when nobody waits any more. In that case the guard casts a string that is not a number,
    /// which is an error.
    fn transaction(&self, statements: &[Zeroizing<String>], deadline: Instant) -> Zeroizing<String> {
        let left_ms = deadline.saturating_duration_since(Instant::now()).as_millis().max(1);
        let until_s = self.clock.at(deadline);
        let mut text = Zeroizing::new(format!(
            "BEGIN;SET LOCAL statement_timeout = {left_ms};SET LOCAL idle_in_transaction_session_timeout = {left_ms};\
             SELECT CAST(CASE WHEN clock_timestamp() > to_timestamp({until_s:.3}) THEN 'too late' ELSE '0' END AS integer);\n"
        ));
        for statement in statements {
            text.push_str(statement);
            // The statement may end with a comment, or lack a semicolon.
            text.push_str("\n;");
        }
        text.push_str("COMMIT");
        text
    }

    /// Executes the statements as one transaction, in one round trip. The transaction is repeated after a
    /// conflict, as when several users get or lose rights on one table.
    async fn execute(
        &self,
        statements: &[Zeroizing<String>],
        deadline: Instant,
    ) -> Result<Result<(), Refusal>, ChangeError> {
        loop {
            self.allowance.renew();
            let Err(error) = self.client.batch_execute(&self.transaction(statements, deadline)).await else {
                return Ok(Ok(()));
            };
            let Some(code) = error.code().cloned() else {
                return Err(ChangeError::new(describe(&error), true));
            };

            self.client.batch_execute("ROLLBACK").await.map_err(|_| describe(&error))?;
            let pause = Duration::from_millis(rand::random_range(CONFLICT_PAUSE_MS));
            if !is_conflict(&error) || Instant::now() + pause >= deadline {
                return Ok(Err(Refusal { code, message: describe(&error) }));
            }
            tokio::time::sleep(pause).await;
        }
    }

    /// Whether the server stores new passwords as SCRAM hashes. It is asked each time, because a reload of its
    /// configuration also affects open sessions.
    async fn stores_scram(&self) -> Result<bool, ChangeError> {
        self.allowance.renew();
        let is_scram = |message: &SimpleQueryMessage| matches!(message, SimpleQueryMessage::Row(row) if matches!(row.try_get(0), Ok(Some("scram-sha-256"))));
        match self.client.simple_query("SHOW password_encryption").await {
            Ok(answer) => Ok(answer.iter().any(is_scram)),
            // Some servers speak PostgreSQL's protocol, and lack this setting.
            Err(error) if error.code().is_some() => Ok(false),
            Err(error) => Err(describe(&error).into()),
        }
    }
}

impl Session for PostgreSql {
    fn is_open(&self) -> bool {
        !self.client.is_closed()
    }

    fn run<'a>(
        &'a mut self,
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            self.execute(statements, deadline).await?.map_err(|refusal| refusal.message.into())
        })
    }

    fn run_hashed<'a>(
        &'a mut self,
        hashed: &'a [Zeroizing<String>],
        plain: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            if self.stores_scram().await? {
                match self.execute(hashed, deadline).await? {
                    // The transaction was rolled back, so it can be repeated with the password itself.
                    Err(refusal) if demands_plain_password(&refusal.message) => {}
                    result => return result.map_err(|refusal| refusal.message.into()),
                }
            }
            self.run(plain, deadline).await
        })
    }

    fn revoke<'a>(
        &'a mut self,
        users: &'a [RevokedUser],
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(self.revoke_users(users, statements, deadline))
    }

    fn users(&mut self) -> BoxFuture<'_, Result<Vec<ExternalUser>, String>> {
        self.allowance.renew();
        Box::pin(async move {
            let question = format!("SELECT rolname FROM pg_roles LIMIT {}", USERS_MAX + 1);
            let user = |name| ExternalUser { name, place: String::new() };
            Ok(rows(&self.client, &question).await?.into_iter().flatten().map(user).collect())
        })
    }
}

/// One of the servers that a URL names.
#[derive(Debug, PartialEq, Eq)]
struct Endpoint {
    /// The address to connect to.
    address: String,
    port: u16,
    /// The host name that the server's certificate must have.
    name: String,
}

/// Returns the servers that a URL names: by name, by address (`hostaddr`), or by both.
fn endpoints(config: &Config) -> Result<Vec<Endpoint>, String> {
    let hosts = config.get_hosts();
    let addresses = config.get_hostaddrs();
    let ports = config.get_ports();

    // Each list is empty or has an entry for each server. A single port applies to all servers.
    let count = hosts.len().max(addresses.len());
    let fits = |length: usize| length == 0 || length == count;
    if !fits(hosts.len()) || !fits(addresses.len()) || !(ports.len() == 1 || fits(ports.len())) {
        return Err(
            "connection_url must list the same number of values for host, hostaddr and port".to_owned()
        );
    }

    let endpoint = |index: usize| {
        let address = addresses.get(index).map(ToString::to_string);
        let name = match hosts.get(index) {
            Some(Host::Tcp(name)) => name.clone(),
            Some(Host::Unix(_)) => {
                return Err(
                    "connection_url must name a host: a Unix socket exists at only one node".to_owned()
                );
            }
            None => address.clone().unwrap_or_default(),
        };
        let port = ports.get(index).or(ports.first()).copied().unwrap_or(PORT);
        Ok(Endpoint { address: address.unwrap_or_else(|| name.clone()), port, name })
    };
    (0..count).map(endpoint).collect()
}

/// Runs a query and returns its rows. A null becomes an empty string.
async fn rows(client: &Client, question: &str) -> Result<Vec<Vec<String>>, String> {
    let answer = client.simple_query(question).await.map_err(|error| describe(&error))?;
    let values = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => {
            Some((0..row.len()).map(|column| row.get(column).unwrap_or_default().to_owned()).collect())
        }
        _ => None,
    };
    Ok(answer.iter().filter_map(values).collect())
}

/// Runs a query and returns its first value, or an empty string if there is none.
async fn query_value(client: &Client, question: &str) -> Result<String, String> {
    Ok(rows(client, question).await?.into_iter().flatten().next().unwrap_or_default())
}

/// Whether the transaction conflicted with another, so that nothing has taken effect.
fn is_conflict(error: &Error) -> bool {
    error.as_db_error().is_some_and(|error| {
        [SqlState::T_R_SERIALIZATION_FAILURE, SqlState::T_R_DEADLOCK_DETECTED].contains(error.code())
            // Two transactions have changed the rights on one table. This message is never translated.
            || (*error.code() == SqlState::INTERNAL_ERROR && error.message().starts_with("tuple concurrently "))
    })
}

/// Whether a server has refused a password because it was hashed, as Neon and the extension `credcheck` do. They have
/// no error code for that. No other error may count, because a server logs the statements that fail.
fn demands_plain_password(message: &str) -> bool {
    const FORMS: [&str; 7] =
        ["plaintext", "plain text", "plain-text", "cleartext", "clear text", "hashed", "encrypted password"];
    let message = message.to_lowercase();
    let quotes_statement = message.contains("scram-sha-256$");
    message.contains("password") && FORMS.iter().any(|form| message.contains(form)) && !quotes_statement
}

/// Returns what a failed login says about the password.
fn verdict(error: &Error) -> Verdict {
    /// The server routines that check the connection limits of a user and of a database. Both run after the
    /// password check.
    const LIMITS: [&str; 2] = ["InitializeSessionUserId", "CheckMyDatabase"];

    let Some(error) = error.as_db_error() else { return Verdict::Unknown };
    let has_code = |codes: &[SqlState]| codes.contains(error.code());
    // PgBouncer has one code for all of its refusals.
    let is_refused_by_pooler =
        has_code(&[SqlState::PROTOCOL_VIOLATION]) && error.message().contains("authentication failed");
    let is_at_limit = has_code(&[SqlState::TOO_MANY_CONNECTIONS])
        && error.routine().is_some_and(|routine| LIMITS.contains(&routine));

    if has_code(&[SqlState::INVALID_PASSWORD, SqlState::INVALID_AUTHORIZATION_SPECIFICATION])
        || is_refused_by_pooler
    {
        Verdict::Refused
    } else if has_code(&[SqlState::INSUFFICIENT_PRIVILEGE, SqlState::INVALID_CATALOG_NAME]) || is_at_limit {
        Verdict::Accepted
    } else {
        Verdict::Unknown
    }
}

/// Returns the server's own message, or else the error's text with its causes.
fn describe(error: &Error) -> String {
    if let Some(error) = error.as_db_error() {
        let detail = error.detail().map(|detail| format!(" ({detail})")).unwrap_or_default();
        return format!("{}: {}{detail}", error.severity(), error.message());
    }
    if let Some(message) = explain(error) {
        return message;
    }

    let mut text = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        text.push_str(&format!(": {inner}"));
        cause = inner.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_refusal_of_a_hash_brings_the_password() {
        assert!(demands_plain_password("ERROR: Neon only supports being given plaintext passwords"));
        assert!(demands_plain_password("ERROR: password type is not a plain text"));
        assert!(!demands_plain_password("ERROR: syntax error at or near \"PASSWORD\""));
        assert!(!demands_plain_password("ERROR: role \"hashed\" does not exist"));
    }

    #[test]
    fn servers_are_named_by_name_or_address() {
        let found = |url: &str| endpoints(&url.parse().unwrap());
        let endpoint = |address: &str, port, name: &str| Endpoint {
            address: address.to_owned(),
            port,
            name: name.to_owned(),
        };
        assert_eq!(found("postgresql://u@h/d"), Ok(vec![endpoint("h", 5_432, "h")]));
        assert_eq!(found("postgresql://u@[::1]:1/d"), Ok(vec![endpoint("::1", 1, "::1")]));
        assert_eq!(
            found("host=a,b hostaddr=10.0.0.1,10.0.0.2 port=1,2"),
            Ok(vec![endpoint("10.0.0.1", 1, "a"), endpoint("10.0.0.2", 2, "b")])
        );
        assert_eq!(found("hostaddr=10.0.0.1 port=7"), Ok(vec![endpoint("10.0.0.1", 7, "10.0.0.1")]));
        for wrong in ["host=a,b hostaddr=10.0.0.1", "host=a,b,c port=1,2", "host=/run/postgresql"] {
            assert!(found(wrong).is_err(), "{wrong}");
        }
    }
}
