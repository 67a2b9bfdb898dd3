//! A session with a MySQL or MariaDB server.

use std::time::Duration;

use conclave_core::external_change::{ExternalSystem, ExternalUser, TlsSettings, USERS_MAX};
use futures::future::BoxFuture;
use mysql_async::prelude::Queryable as _;
use mysql_async::{ClientIdentity, Conn, Error, Opts, OptsBuilder, SslOpts};
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::server_clock::ServerClock;
use super::{ChangeError, LoginError, Session};

const PORT: u16 = 3_306;
/// The code of a login with a wrong password.
const ACCESS_DENIED: u16 = 1_045;
/// Bytes of a row or a change at most.
const PACKET_BYTES_MAX: usize = 1024 * 1024;
/// Bytes of a user's name or host at most, in any version.
const NAME_BYTES_MAX: usize = 1_024;

pub struct MySql {
    connection: Conn,
    clock: ServerClock,
}

/// A data source name as Go's driver has it: `USER:PASSWORD@tcp(HOST:PORT)/DATABASE?tls=true`.
#[derive(Debug, PartialEq, Eq)]
struct Dsn<'a> {
    credentials: Option<(&'a str, &'a str)>,
    hosts: Vec<(&'a str, u16)>,
    database: &'a str,
    tls: &'a str,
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
        let host = |host: &'a str| match host.trim().rsplit_once(':') {
            Some((host, port)) if !host.ends_with(':') => {
                Some((host.trim_matches(['[', ']']), port.parse().ok()?))
            }
            _ => Some((host.trim(), PORT)),
        };
        Ok(Self {
            credentials: credentials.map(|given| given.split_once(':').unwrap_or((given, ""))),
            hosts: hosts.split(',').map(host).collect::<Option<_>>().ok_or_else(wrong)?,
            database,
            tls: parameters
                .split('&')
                .find_map(|parameter| parameter.strip_prefix("tls="))
                .unwrap_or_default(),
        })
    }
}

impl MySql {
    /// Logs in at the first host that answers.
    pub async fn open(system: &ExternalSystem, other: Option<&str>) -> Result<Self, LoginError> {
        let dsn = Dsn::parse(&system.url)?;
        let tls = tls(&system.tls, dsn.tls)?;
        let (user, password) = match dsn.credentials {
            Some(given) if system.username.is_empty() => given,
            _ => (system.username.as_str(), system.password.as_str()),
        };
        let mut failed = LoginError::from("connection_url names no host");
        for &(host, port) in &dsn.hosts {
            let options = OptsBuilder::default()
                .ip_or_hostname(host)
                .tcp_port(port)
                .user(Some(user))
                .pass(Some(other.unwrap_or(password)))
                .db_name(Some(dsn.database).filter(|name| !name.is_empty()))
                .prefer_socket(false)
                .max_allowed_packet(Some(PACKET_BYTES_MAX))
                .ssl_opts(tls.clone());
            match log_in(options.into()).await {
                Ok((connection, time)) => return Ok(Self { connection, clock: ServerClock::read(&time)? }),
                Err(error) => {
                    failed.message = error.to_string();
                    failed.is_wrong_password |=
                        matches!(&error, Error::Server(error) if error.code == ACCESS_DENIED);
                }
            }
        }
        Err(failed)
    }
}

/// A connection, and the server's time.
async fn log_in(options: Opts) -> Result<(Conn, String), Error> {
    let mut connection = Conn::new(options).await?;
    let time = connection.query_first("SELECT UNIX_TIMESTAMP()").await?;
    Ok((connection, time.unwrap_or_default()))
}

fn tls(settings: &TlsSettings, mode: &str) -> Result<Option<SslOpts>, String> {
    let has_own = !settings.authorities.is_empty() || !settings.certificate.is_empty();
    let checks = match mode {
        "" | "false" if !has_own => return Ok(None),
        "skip-verify" | "preferred" => false,
        _ => !settings.skips_verification,
    };
    let mut options = SslOpts::default();
    if !settings.authorities.is_empty() {
        options = options.with_root_certs(vec![settings.authorities.clone().into_bytes().into()]);
    }
    if !settings.certificate.is_empty() {
        let pem = settings.certificate.as_bytes().to_vec();
        options = options.with_client_identity(Some(ClientIdentity::new(pem.clone().into(), pem.into())));
    }
    Ok(Some(options.with_danger_accept_invalid_certs(!checks).with_danger_skip_domain_validation(!checks)))
}

impl Session for MySql {
    fn is_open(&self) -> bool {
        !self.connection.is_disconnected()
    }

    /// One after the other: changes of users are no part of transactions here.
    fn run<'a>(
        &'a mut self,
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            for statement in statements {
                if deadline.saturating_duration_since(Instant::now()) < Duration::from_millis(1) {
                    return Err("there was no time left for it".into());
                }
                // A number that is too large is an error: then the statement behind it is not carried out.
                let until_s = self.clock.at(deadline);
                let guarded = Zeroizing::new(format!(
                    "SELECT EXP(IF(UNIX_TIMESTAMP() > {until_s:.0}, 10000, 0));\n{}",
                    statement.as_str()
                ));
                let done = self.connection.query_drop(guarded.as_str()).await;
                done.map_err(|error| ChangeError::new(&error, !matches!(error, Error::Server(_))))?;
            }
            Ok(())
        })
    }

    /// Without MariaDB's roles: these have no host.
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
            let told = self.connection.query_fold(question, Vec::new(), add).await;
            told.map_err(|error| error.to_string())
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
            dsn("u@tcp(db, 10.0.0.1:3307)/app?a=b&tls=true"),
            Ok((Some(("u", "")), vec![own, other], "app", "true"))
        );
        assert_eq!(dsn("tcp([::1]:3307)/"), Ok((None, vec![("::1", 3_307)], "", "")));
        for wrong in ["", "tcp(db:3306)", "u:p@unix(/run/mysql)/", "tcp(db:x)/"] {
            assert!(dsn(wrong).is_err(), "{wrong}");
        }
    }
}
