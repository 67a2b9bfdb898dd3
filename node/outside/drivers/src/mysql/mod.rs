//! A session with a MySQL or MariaDB server.
//!
//! The privilege to end sessions also overrides `read_only`. So a former primary would accept a revocation that the new
//! one never learns of, and the driver itself must refuse a read-only server.

mod accounts;
mod hashes;
mod tunnel;

use std::time::Duration;

use conclave_kernel::external_change::{
    ExternalSystem, ExternalUser, NewPassword, RevokedUser, TlsSettings, USERS_MAX,
};
use futures::future::BoxFuture;
use mysql_async::prelude::Queryable as _;
use mysql_async::{Conn, DriverError, Error, OptsBuilder, ServerError};
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::executor::ChangeError;
use crate::login::{Login, LoginError, Verdict, log_in_at_first_host};
use crate::server_clock::ServerClock;
use crate::session::Session;
use crate::trust::{Check, client_config, explain};

const PORT: u16 = 3_306;
/// The error codes of refused logins: a wrong password or host, an expired password, or a locked account.
const REFUSED: [u16; 7] = [1_045, 1_130, 1_698, 1_862, 3_118, 3_955, 4_151];
/// Codes of logins that fail only after the password was accepted, because the user has too many connections.
const AT_LIMIT: [u16; 2] = [1_203, 1_226];
/// The code of a server that has too many connections.
const FULL: u16 = 1_040;
/// The largest row or change, in bytes.
const PACKET_BYTES_MAX: usize = 1024 * 1024;
/// The longest user name or host in any server version, in bytes.
const NAME_BYTES_MAX: usize = 1_024;
const READ_ONLY: &str = "the server is read-only, as a replica or a former primary is: let connection_url lead to the \
    primary. For users that only a replica should have, end it with ?rejectReadOnly=false";

pub struct MySql {
    connection: Conn,
    clock: ServerClock,
    rejects_read_only: bool,
}

/// A data source name in the format of Go's driver: `USER:PASSWORD@tcp(HOST:PORT)/DATABASE?tls=true`.
#[derive(Debug, PartialEq, Eq)]
struct Dsn<'a> {
    credentials: Option<(&'a str, &'a str)>,
    hosts: Vec<(&'a str, u16)>,
    database: &'a str,
    tls: &'a str,
    rejects_read_only: bool,
}

impl<'a> Dsn<'a> {
    fn parse(text: &'a str) -> Result<Self, String> {
        let wrong = || "connection_url must be like {{username}}:{{password}}@tcp(HOST:3306)/".to_owned();
        let (credentials, place) = match text.rsplit_once('@') {
            Some((credentials, place)) => (Some(credentials), place),
            None => (None, text),
        };
        let (server, rest) = place.rsplit_once('/').ok_or_else(wrong)?;
        let (database, parameters) = rest.split_once('?').unwrap_or((rest, ""));

        let hosts = match server {
            "" | "tcp" => "127.0.0.1",
            _ => server.strip_prefix("tcp(").and_then(|hosts| hosts.strip_suffix(')')).ok_or_else(wrong)?,
        };
        let parse_host = |host: &'a str| match host.trim().rsplit_once(':') {
            Some((host, port)) if !host.ends_with(':') => {
                Some((host.trim_matches(['[', ']']), port.parse().ok()?))
            }
            _ => Some((host.trim(), PORT)),
        };

        // As in Go, the last value counts.
        let value_after =
            |start: &str| parameters.rsplit('&').find_map(|parameter| parameter.strip_prefix(start));
        Ok(Self {
            credentials: credentials.map(|given| given.split_once(':').unwrap_or((given, ""))),
            hosts: hosts.split(',').map(parse_host).collect::<Option<_>>().ok_or_else(wrong)?,
            database,
            tls: value_after("tls=").unwrap_or_default(),
            rejects_read_only: value_after("rejectReadOnly=") != Some("false"),
        })
    }
}

impl MySql {
    pub async fn open(system: &ExternalSystem, login: Login) -> Result<Self, LoginError> {
        let dsn = &Dsn::parse(&system.url)?;
        log_in_at_first_host(system, login, &dsn.hosts, None, |host, login| {
            Box::pin(Self::log_in(system, login, dsn, *host))
        })
        .await
    }

    async fn log_in(
        system: &ExternalSystem,
        login: Login,
        dsn: &Dsn<'_>,
        (host, port): (&str, u16),
    ) -> Result<Self, LoginError> {
        let (user, password) = match dsn.credentials {
            Some(given) if system.username.is_empty() => given,
            _ => (system.username.as_str(), system.password.as_str()),
        };
        // A user whose password is only tested may have no rights on the database.
        let uses_database = !dsn.database.is_empty() && login != Login::Trial;
        let options = OptsBuilder::default()
            .ip_or_hostname(host)
            .tcp_port(port)
            .user(Some(user))
            .pass(Some(login.password(system).unwrap_or(password)))
            .db_name(uses_database.then_some(dsn.database))
            .prefer_socket(false)
            .max_allowed_packet(Some(PACKET_BYTES_MAX));

        let may_be_plain =
            dsn.tls == "preferred" && !has_own_tls(&system.tls) && !system.tls.demands_verification;
        let connected = match tls_check(&system.tls, dsn.tls) {
            Some(check) => {
                let name = if system.tls.server_name.is_empty() { host } else { &system.tls.server_name };
                tunnel::connect(options.clone(), (host, port), name, client_config(&system.tls, check)?).await
            }
            None => Conn::new(options.clone()).await,
        };
        let connected = match connected {
            Err(Error::Driver(DriverError::NoClientSslFlagFromServer)) if may_be_plain => {
                Conn::new(options).await
            }
            connected => connected,
        };
        let mut connection = connected.map_err(|error| login_error(&error))?;

        let time = connection.query_first("SELECT UNIX_TIMESTAMP()").await;
        let time: Option<String> = time.map_err(|error| login_error(&error))?;
        let clock = ServerClock::read(&time.unwrap_or_default())?;

        let rejects_read_only = dsn.rejects_read_only && login != Login::Trial;
        let mut session = Self { connection, clock, rejects_read_only };
        if session.is_rejected().await.map_err(|error| login_error(&error))? {
            return Err(READ_ONLY.into());
        }
        Ok(session)
    }

    async fn is_rejected(&mut self) -> Result<bool, Error> {
        if !self.rejects_read_only {
            return Ok(false);
        }
        // MariaDB 12 answers with a word, and the others with a number.
        let setting: Option<String> = self.connection.query_first("SELECT @@global.read_only").await?;
        Ok(!matches!(setting.as_deref(), Some("0" | "OFF")))
    }

    /// Executes a statement. The inner error is a refusal by the server, after which the session is still
    /// usable.
    async fn execute(
        &mut self,
        statement: &str,
        deadline: Instant,
    ) -> Result<Result<(), ServerError>, ChangeError> {
        if deadline.saturating_duration_since(Instant::now()) < Duration::from_millis(1) {
            return Err("the deadline passed before the operation could begin".into());
        }

        let hashed = self.with_hashed_passwords(statement).await?;
        let statement = hashed.as_ref().map_or(statement, |hashed| hashed.as_str());

        // A guard query comes before the statement. It fails with a numeric overflow if the server's clock is
        // past the deadline, and that error keeps the statement from being executed.
        let until_s = self.clock.at(deadline);
        let guarded = Zeroizing::new(format!(
            "SELECT EXP(IF(UNIX_TIMESTAMP() > {until_s:.0}, 10000, 0));\n{statement}"
        ));
        match self.connection.query_drop(guarded.as_str()).await {
            Ok(()) => Ok(Ok(())),
            Err(Error::Server(refusal)) => Ok(Err(refusal)),
            Err(error) => Err(change_error(&error)),
        }
    }

    /// Executes statements until one is refused: MySQL's changes of users are not transactional.
    async fn execute_all(
        &mut self,
        statements: &[Zeroizing<String>],
        deadline: Instant,
    ) -> Result<Result<(), ServerError>, ChangeError> {
        for statement in statements {
            if let Err(refusal) = self.execute(statement, deadline).await? {
                return Ok(Err(refusal));
            }
        }
        Ok(Ok(()))
    }
}

/// Converts an error of the library. Unless the server has refused the statement, the outcome is unknown.
fn change_error(error: &Error) -> ChangeError {
    ChangeError::new(error, !matches!(error, Error::Server(_)))
}

fn login_error(error: &Error) -> LoginError {
    let verdict = match error {
        Error::Server(error) if REFUSED.contains(&error.code) => Verdict::Refused,
        // For an unknown account, MySQL may ask for any of its authentication plugins.
        Error::Driver(DriverError::UnknownAuthPlugin { .. } | DriverError::CleartextPluginDisabled) => {
            Verdict::Refused
        }
        Error::Server(error) if AT_LIMIT.contains(&error.code) => Verdict::Accepted,
        _ => Verdict::Unknown,
    };
    let is_full = verdict == Verdict::Accepted || matches!(error, Error::Server(error) if error.code == FULL);
    LoginError { message: explain(error).unwrap_or_else(|| error.to_string()), verdict, is_full }
}

fn has_own_tls(settings: &TlsSettings) -> bool {
    !settings.authorities.is_empty() || !settings.certificate.is_empty()
}

/// Returns how the server's certificate is checked, or `None` if the connection is not encrypted.
fn tls_check(settings: &TlsSettings, mode: &str) -> Option<Check> {
    match mode {
        _ if settings.demands_verification => Some(Check::Name),
        "" | "false" if !has_own_tls(settings) => None,
        "skip-verify" | "preferred" => Some(Check::Nothing),
        _ if settings.skips_verification => Some(Check::Nothing),
        _ => Some(Check::Name),
    }
}

impl Session for MySql {
    fn is_open(&self) -> bool {
        !self.connection.is_disconnected()
    }

    fn is_at_primary(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(async { matches!(self.is_rejected().await, Ok(false)) })
    }

    fn run<'a>(
        &'a mut self,
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            self.execute_all(statements, deadline).await?.map_err(|refusal| refusal.to_string().into())
        })
    }

    /// Revokes each user. A user that cannot be revoked does not stop the others.
    fn revoke<'a>(
        &'a mut self,
        users: &'a [RevokedUser],
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            let mut made = Ok(());
            for user in users {
                made = made.and(self.revoke_user(user, statements, deadline).await);
            }
            made
        })
    }

    fn set_password<'a>(
        &'a mut self,
        new: &'a NewPassword,
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(self.set_passwords(new, deadline))
    }

    /// Lists the accounts, without MariaDB's roles, which have no host.
    fn users(&mut self) -> BoxFuture<'_, Result<Vec<ExternalUser>, String>> {
        Box::pin(async move {
            let question =
                format!("SELECT user, host FROM mysql.user WHERE host <> '' LIMIT {}", USERS_MAX + 1);
            // A server may send more than it was asked for.
            let add = |mut users: Vec<_>, (name, place): (String, String)| {
                if users.len() <= USERS_MAX && name.len().max(place.len()) <= NAME_BYTES_MAX {
                    users.push(ExternalUser { name, place });
                }
                users
            };
            let listed = self.connection.query_fold(question, Vec::new(), add).await;
            listed.map_err(|error| error.to_string())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_source_names_are_read_as_go_reads_them() {
        let dsn = |text| Dsn::parse(text).map(|dsn| (dsn.credentials, dsn.hosts, dsn.database, dsn.tls));
        let (own, other) = (("db", 3_306), ("10.0.0.1", 3_307));
        assert_eq!(dsn("u:p@x@tcp(db:3306)/"), Ok((Some(("u", "p@x")), vec![own], "", "")));
        assert_eq!(
            dsn("u@tcp(db, 10.0.0.1:3307)/app?tls=false&a=b&tls=true"),
            Ok((Some(("u", "")), vec![own, other], "app", "true"))
        );
        assert_eq!(dsn("tcp([::1]:3307)/"), Ok((None, vec![("::1", 3_307)], "", "")));
        for wrong in ["", "tcp(db:3306)", "u:p@unix(/run/mysql)/", "tcp(db:x)/"] {
            assert!(dsn(wrong).is_err(), "{wrong}");
        }
    }
}
