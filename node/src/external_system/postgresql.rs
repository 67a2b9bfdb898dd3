//! A session with a PostgreSQL server.

use std::io;
use std::ops::RangeInclusive;
use std::time::Duration;

use conclave_core::external_change::{ExternalSystem, ExternalUser, USERS_MAX};
use futures::future::BoxFuture;
use rand::seq::SliceRandom as _;
use tokio::time::Instant;
use tokio_postgres::config::{Host, LoadBalanceHosts, SslMode, TargetSessionAttrs};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, Error, SimpleQueryMessage};
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

use super::bounded::{Allowance, Bounded};
use super::channel::Channels;
use super::server_clock::ServerClock;
use super::trust::{Check, client_config};
use super::{CONNECT_MAX, ChangeError, LoginError, Session};

const PORT: u16 = 5_432;
/// Tells the server's operators who it is.
const APPLICATION: &str = "conclave";
/// Pause before a transaction is repeated, in milliseconds: by chance, so that those that were in each other's way are not again.
const CONFLICT_PAUSE_MS: RangeInclusive<u64> = 5..=50;
/// In URLs and in lists of settings.
const SSL_MODE: &str = "sslmode=";

pub struct PostgreSql {
    client: Client,
    allowance: Allowance,
    clock: ServerClock,
    /// Carries the session; ends with it.
    _connection: AbortOnDropHandle<()>,
}

impl PostgreSql {
    pub async fn open(system: &ExternalSystem, password: Option<&str>) -> Result<Self, LoginError> {
        let (url, mode, check) = split_mode(&system.url)?;
        let mut config: Config =
            url.parse().map_err(|error: Error| format!("connection_url: {}", told(&error)))?;
        config.ssl_mode(mode);
        if config.get_application_name().is_none() {
            config.application_name(APPLICATION);
        }
        if let Some(password) = password {
            config.password(password);
        }
        let tls = Channels::new(client_config(&system.tls, check)?);
        let mut places = places(&config)?;
        if config.get_load_balance_hosts() == LoadBalanceHosts::Random {
            places.shuffle(&mut rand::rng());
        }
        let mut failed = LoginError::from("connection_url names no host");
        for place in places {
            match Self::log_in(&config, &tls, &place).await {
                Ok(session) => return Ok(session),
                Err(error) => failed = error,
            }
        }
        Err(failed)
    }

    async fn log_in(config: &Config, tls: &Channels, place: &Place) -> Result<Self, LoginError> {
        let connecting = Bounded::connect((place.address.as_str(), place.port));
        let limit = config.get_connect_timeout().copied().unwrap_or(CONNECT_MAX);
        let connected = tokio::time::timeout(limit, connecting).await;
        let connected = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        let (stream, allowance) =
            connected.map_err(|error| format!("error connecting to server: {error}"))?;
        let tls = tls.to(&place.name).map_err(|error| error.to_string())?;
        let (client, connection) = config.connect_raw(stream, tls).await.map_err(|error| LoginError {
            message: told(&error),
            is_wrong_password: is_wrong_password(&error),
        })?;
        let connection = tokio::spawn(async move {
            if let Err(error) = connection.await {
                tracing::debug!(error = %told(&error), "a connection to a database has ended");
            }
        });
        let connection = AbortOnDropHandle::new(connection);
        let clock = ServerClock::read(&ask(&client, "SELECT extract(epoch FROM clock_timestamp())").await?)?;
        let session = Self { client, allowance, clock, _connection: connection };
        session.check_writes(config.get_target_session_attrs()).await?;
        Ok(session)
    }

    /// The statements between those that begin and end a transaction. The server gives it up at the deadline; and it does not begin
    /// later, as it would if it hangs now and goes on when nobody waits any more: a text that is no number is an error.
    fn transaction(&self, statements: &[Zeroizing<String>], deadline: Instant) -> Zeroizing<String> {
        let left_ms = deadline.saturating_duration_since(Instant::now()).as_millis().max(1);
        let until_s = self.clock.at(deadline);
        let mut text = Zeroizing::new(format!(
            "BEGIN;SET LOCAL statement_timeout = {left_ms};SET LOCAL idle_in_transaction_session_timeout = {left_ms};\
             SELECT CAST(CASE WHEN clock_timestamp() > to_timestamp({until_s:.3}) THEN 'too late' ELSE '0' END AS integer);\n"
        ));
        for statement in statements {
            text.push_str(statement);
            // A comment may end it, or no semicolon.
            text.push_str("\n;");
        }
        text.push_str("COMMIT");
        text
    }

    /// Of several servers, only one may take writes.
    async fn check_writes(&self, wanted: TargetSessionAttrs) -> Result<(), String> {
        if wanted == TargetSessionAttrs::Any {
            return Ok(());
        }
        let is_read_only = ask(&self.client, "SHOW transaction_read_only").await? == "on";
        match (wanted, is_read_only) {
            (TargetSessionAttrs::ReadWrite, true) => Err("the database does not allow writes".to_owned()),
            (TargetSessionAttrs::ReadOnly, false) => Err("the database is not read only".to_owned()),
            _ => Ok(()),
        }
    }
}

impl Session for PostgreSql {
    fn is_open(&self) -> bool {
        !self.client.is_closed()
    }

    /// As one transaction, in one round trip. It is repeated if others were in its way, as when several users get or lose rights on
    /// one table.
    fn run<'a>(
        &'a mut self,
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            loop {
                self.allowance.renew();
                let error = match self.client.batch_execute(&self.transaction(statements, deadline)).await {
                    Ok(()) => return Ok(()),
                    Err(error) => error,
                };
                let pause = Duration::from_millis(rand::random_range(CONFLICT_PAUSE_MS));
                if !is_conflict(&error) || Instant::now() + pause >= deadline {
                    return Err(ChangeError::new(told(&error), error.as_db_error().is_none()));
                }
                self.client.batch_execute("ROLLBACK").await.map_err(|error| told(&error))?;
                tokio::time::sleep(pause).await;
            }
        })
    }

    fn users(&mut self) -> BoxFuture<'_, Result<Vec<ExternalUser>, String>> {
        self.allowance.renew();
        Box::pin(async move {
            let question = format!("SELECT rolname FROM pg_roles LIMIT {}", USERS_MAX + 1);
            let answer = self.client.simple_query(&question).await.map_err(|error| told(&error))?;
            let name = |message: &SimpleQueryMessage| match message {
                SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
                _ => None,
            };
            let user = |name| ExternalUser { name, place: String::new() };
            Ok(answer.iter().filter_map(name).map(user).collect())
        })
    }
}

/// A server that may be the one.
#[derive(Debug, PartialEq, Eq)]
struct Place {
    /// As it is connected to.
    address: String,
    port: u16,
    /// As its certificate has it.
    name: String,
}

/// The servers that a URL names: by name, by address (`hostaddr`), or by both.
fn places(config: &Config) -> Result<Vec<Place>, String> {
    let (hosts, addresses, ports) = (config.get_hosts(), config.get_hostaddrs(), config.get_ports());
    let count = hosts.len().max(addresses.len());
    let fits = |length: usize| length == 0 || length == count;
    if !fits(hosts.len()) || !fits(addresses.len()) || !(ports.len() == 1 || fits(ports.len())) {
        return Err("connection_url must have as many of host, hostaddr and port".to_owned());
    }
    let place = |index: usize| {
        let address = addresses.get(index).map(ToString::to_string);
        let name = match hosts.get(index) {
            Some(Host::Tcp(name)) => name.clone(),
            Some(Host::Unix(_)) => {
                return Err("connection_url must name a host: a socket is only there at one node".to_owned());
            }
            None => address.clone().unwrap_or_default(),
        };
        let port = ports.get(index).or(ports.first()).copied().unwrap_or(PORT);
        Ok(Place { address: address.unwrap_or_else(|| name.clone()), port, name })
    };
    (0..count).map(place).collect()
}

/// The first value of the answer; empty: there is none.
async fn ask(client: &Client, question: &str) -> Result<String, String> {
    let answer = client.simple_query(question).await.map_err(|error| told(&error))?;
    let value = |message: &SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_owned),
        _ => None,
    };
    Ok(answer.iter().find_map(value).unwrap_or_default())
}

/// Whether another transaction was in the way, so that nothing has taken effect.
fn is_conflict(error: &Error) -> bool {
    error.as_db_error().is_some_and(|error| {
        [SqlState::T_R_SERIALIZATION_FAILURE, SqlState::T_R_DEADLOCK_DETECTED].contains(error.code())
            // Two have changed the rights on one table. This message is never translated.
            || (*error.code() == SqlState::INTERNAL_ERROR && error.message().starts_with("tuple concurrently "))
    })
}

fn is_wrong_password(error: &Error) -> bool {
    error.code().is_some_and(|code| {
        *code == SqlState::INVALID_PASSWORD || *code == SqlState::INVALID_AUTHORIZATION_SPECIFICATION
    })
}

/// The error with its cause; of one that the server tells, what that says.
fn told(error: &Error) -> String {
    if let Some(error) = error.as_db_error() {
        let detail = error.detail().map(|detail| format!(" ({detail})")).unwrap_or_default();
        return format!("{}: {}{detail}", error.severity(), error.message());
    }
    let mut told = error.to_string();
    let mut cause = std::error::Error::source(error);
    while let Some(inner) = cause {
        told.push_str(&format!(": {inner}"));
        cause = inner.source();
    }
    told
}

/// The URL or list of settings without its `sslmode`, which the library does not know in all of its forms.
fn split_mode(url: &str) -> Result<(Zeroizing<String>, SslMode, Check), String> {
    let Some(at) = url.find(SSL_MODE) else {
        return Ok((Zeroizing::new(url.to_owned()), SslMode::Prefer, Check::Nothing));
    };
    let rest = &url[at + SSL_MODE.len()..];
    let end = rest.find(['&', ' ']).unwrap_or(rest.len());
    let (mode, check) = match rest[..end].trim_matches('\'') {
        "disable" => (SslMode::Disable, Check::Nothing),
        "allow" | "prefer" => (SslMode::Prefer, Check::Nothing),
        "require" => (SslMode::Require, Check::Nothing),
        "verify-ca" => (SslMode::Require, Check::Authority),
        "verify-full" => (SslMode::Require, Check::Name),
        _ => {
            return Err(
                "sslmode must be disable, allow, prefer, require, verify-ca or verify-full".to_owned()
            );
        }
    };
    Ok((Zeroizing::new(format!("{}{}", &url[..at], rest[end..].trim_start_matches('&'))), mode, check))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_modes_of_tls_are_known_and_leave_the_rest_of_the_url() {
        for (url, left, mode, check) in [
            (
                "postgresql://u:p@h/d?sslmode=verify-full&connect_timeout=5",
                "postgresql://u:p@h/d?connect_timeout=5",
                SslMode::Require,
                Check::Name,
            ),
            (
                "postgresql://u:p@h/d?sslmode=disable",
                "postgresql://u:p@h/d?",
                SslMode::Disable,
                Check::Nothing,
            ),
            ("host=h sslmode=verify-ca user=u", "host=h  user=u", SslMode::Require, Check::Authority),
            ("host=h user=u", "host=h user=u", SslMode::Prefer, Check::Nothing),
        ] {
            let (found, found_mode, found_check) = split_mode(url).unwrap();
            assert_eq!((found.as_str(), found_mode, found_check), (left, mode, check));
            assert!(found.parse::<Config>().is_ok(), "{left}");
        }
        assert!(split_mode("host=h sslmode=maybe").is_err());
    }

    #[test]
    fn servers_are_named_by_name_or_address() {
        let found = |url: &str| places(&url.parse().unwrap());
        let place = |address: &str, port, name: &str| Place {
            address: address.to_owned(),
            port,
            name: name.to_owned(),
        };
        assert_eq!(found("postgresql://u@h/d"), Ok(vec![place("h", 5_432, "h")]));
        assert_eq!(found("postgresql://u@[::1]:1/d"), Ok(vec![place("::1", 1, "::1")]));
        assert_eq!(
            found("host=a,b hostaddr=10.0.0.1,10.0.0.2 port=1,2"),
            Ok(vec![place("10.0.0.1", 1, "a"), place("10.0.0.2", 2, "b")])
        );
        assert_eq!(found("hostaddr=10.0.0.1 port=7"), Ok(vec![place("10.0.0.1", 7, "10.0.0.1")]));
        for wrong in ["host=a,b hostaddr=10.0.0.1", "host=a,b,c port=1,2", "host=/run/postgresql"] {
            assert!(found(wrong).is_err(), "{wrong}");
        }
    }
}
