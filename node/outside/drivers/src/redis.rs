//! A session with a Redis or Valkey server.
//!
//! `ACL DELUSER` also closes the user's connections. Changes are saved with `ACL SAVE`. If the server has an
//! `aclfile` that it cannot write, every change fails. If it has none, or denies that command, changes last
//! only until its restart.

use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::external_change::{ExternalSystem, ExternalUser, NewPassword, RevokedUser, USERS_MAX};
use futures::future::BoxFuture;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, RedisConnectionInfo, RedisError, Value};
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

use crate::bounded::{Allowance, Bounded};
use crate::executor::ChangeError;
use crate::login::{LoginError, Verdict};
use crate::session::Session;
use crate::trust::{Check, client_config, explain};

/// How long one answer may take. The library's own limit is too short for a server that writes its users to a disk.
const ANSWER_MAX: Duration = Duration::from_secs(3);
/// The code of a command that the cluster's user may not use.
const NOT_PERMITTED: &str = "NOPERM";
/// The code of a refused login. The code is needed because the library has the same kind of error for "max
/// number of clients reached".
const WRONG_PASSWORD: &str = "WRONGPASS";
/// This refusal has no code of its own.
const FULL: &str = "max number of clients";

pub struct Redis {
    connection: MultiplexedConnection,
    allowance: Allowance,
    is_open: bool,
    /// Whether the server was the primary when the session began.
    began_at_primary: bool,
    /// The task that drives the connection. It is aborted when the session is dropped.
    _driver: AbortOnDropHandle<()>,
}

impl Redis {
    pub async fn open(system: &ExternalSystem, password: Option<&str>) -> Result<Self, LoginError> {
        let (host, port) = system.url.rsplit_once(':').ok_or("host and port are missing")?;
        let host = host.trim_matches(['[', ']']);
        let port: u16 = port.parse().map_err(|_| "port is not a valid port number")?;
        let connected = Bounded::connect((host, port)).await;
        let (stream, allowance) = connected.map_err(|error| error.to_string())?;

        let (connection, driver) = if system.tls.is_on || system.tls.demands_verification {
            let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
            let is_skipped = system.tls.skips_verification && !system.tls.demands_verification;
            let check = if is_skipped { Check::Nothing } else { Check::Name };
            let connector = TlsConnector::from(Arc::new(client_config(&system.tls, check)?));
            let stream = connector.connect(name, stream).await;
            let stream = stream.map_err(|error| explain(&error).unwrap_or_else(|| error.to_string()))?;
            log_in(system, password, stream).await?
        } else {
            log_in(system, password, stream).await?
        };

        let driver = AbortOnDropHandle::new(tokio::spawn(driver));
        let mut session =
            Self { connection, allowance, is_open: true, began_at_primary: false, _driver: driver };
        session.began_at_primary = !session.is_at_replica().await;
        Ok(session)
    }

    /// Returns whether the server says that it is a replica. Unlike `ROLE`, `HELLO` needs no permission.
    async fn is_at_replica(&mut self) -> bool {
        let Ok(Value::Array(facts)) = self.send(&["HELLO", "2"]).await else { return false };
        facts.contains(&Value::BulkString(b"replica".to_vec()))
    }

    async fn send(&mut self, words: &[&str]) -> Result<Value, RedisError> {
        let mut command = Cmd::new();
        for word in words {
            command.arg(*word);
        }

        self.allowance.renew();
        let answer = command.query_async(&mut self.connection).await;
        // An error without a code is not the server's, so the connection is broken.
        if answer.as_ref().is_err_and(|error| error.code().is_none()) {
            self.is_open = false;
        }
        answer
    }

    /// Checks that the server responds, and counts a refusal as a response. Call this before a change,
    /// because a server that hangs would otherwise make the change later, when nobody waits for it.
    async fn ping(&mut self) -> Result<(), ChangeError> {
        match self.send(&["PING"]).await {
            Err(error) if error.code().is_none() => Err(error.to_string().into()),
            _ => Ok(()),
        }
    }

    async fn change(&mut self, words: &[&str]) -> Result<(), ChangeError> {
        self.send(words).await.map(drop).map_err(|error| change_error(&error))
    }

    /// Returns whether the user exists, or `None` if the cluster's user may not ask.
    async fn has_user(&mut self, name: &str) -> Result<Option<bool>, ChangeError> {
        match self.send(&["ACL", "GETUSER", name]).await {
            Ok(user) => Ok(Some(user != Value::Nil)),
            Err(error) if error.code() == Some(NOT_PERMITTED) => Ok(None),
            Err(error) => Err(change_error(&error)),
        }
    }

    /// Saves the users to the server's ACL file, because a restart would otherwise undo the changes. Succeeds
    /// if the server has no such file, or does not allow the command.
    async fn save(&mut self) -> Result<(), ChangeError> {
        let Err(error) = self.send(&["ACL", "SAVE"]).await else { return Ok(()) };
        let message = error.to_string();
        let has_no_file = ["not configured to use an acl file", "unknown", "not supported", "unsupported"]
            .iter()
            .any(|words| message.to_lowercase().contains(words));
        if has_no_file || error.code() == Some(NOT_PERMITTED) {
            return Ok(());
        }

        Err(ChangeError {
            message: format!("ACL SAVE failed, so a restart would undo it: {message}"),
            ..change_error(&error)
        })
    }
}

/// Converts an error of the library. Without a code from the server, the outcome is unknown.
fn change_error(error: &RedisError) -> ChangeError {
    let is_refused = error.code().is_some();
    ChangeError { is_refused, ..ChangeError::new(error, !is_refused) }
}

async fn log_in(
    system: &ExternalSystem,
    password: Option<&str>,
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> Result<(MultiplexedConnection, BoxFuture<'static, ()>), LoginError> {
    let mut login = RedisConnectionInfo::default()
        .set_password(password.unwrap_or(&system.password))
        .set_skip_set_lib_name();
    if !system.username.is_empty() {
        login = login.set_username(&system.username);
    }

    let config = AsyncConnectionConfig::new().set_response_timeout(Some(ANSWER_MAX));
    let opened = MultiplexedConnection::new_with_config(&login, stream, config).await;
    let (connection, driver) = opened.map_err(|error| LoginError {
        message: explain(&error).unwrap_or_else(|| error.to_string()),
        verdict: if error.code() == Some(WRONG_PASSWORD) { Verdict::Refused } else { Verdict::Unknown },
        is_full: error.to_string().contains(FULL),
    })?;
    Ok((connection, Box::pin(driver)))
}

impl Session for Redis {
    fn is_open(&self) -> bool {
        self.is_open
    }

    /// Users are not replicated, so a connection may name a replica on purpose. Only a server that stepped down
    /// during the session is left, since the name may now lead to its successor.
    fn is_at_primary(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(async move { !(self.began_at_primary && self.is_at_replica().await) && self.is_open })
    }

    fn run<'a>(
        &'a mut self,
        statements: &'a [Zeroizing<String>],
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            self.ping().await?;
            for statement in statements {
                let words: Vec<Zeroizing<String>> = serde_json::from_str(statement)
                    .map_err(|_| "a command must be a JSON list of strings".to_owned())?;
                self.change(&words.iter().map(|word| word.as_str()).collect::<Vec<_>>()).await?;
            }
            self.save().await
        })
    }

    /// Deletes the users. The server closes the connections of a user that it deletes.
    fn revoke<'a>(
        &'a mut self,
        users: &'a [RevokedUser],
        _statements: &'a [Zeroizing<String>],
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            for user in users {
                self.change(&["ACL", "DELUSER", &user.name]).await?;
                if self.has_user(&user.name).await? == Some(true) {
                    return Err("the user is still there after ACL DELUSER".into());
                }
            }
            self.save().await
        })
    }

    fn set_password<'a>(
        &'a mut self,
        new: &'a NewPassword,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            // `SETUSER` would create a missing user.
            if self.has_user(&new.username).await? == Some(false) {
                return Err(format!("there is no user {:?}", new.username).into());
            }

            // Saving first shows whether the file can be written. If it cannot, the old password must stay.
            self.save().await?;
            let password = Zeroizing::new(format!(">{}", new.password.as_str()));
            self.change(&["ACL", "SETUSER", &new.username, "RESETPASS", &password]).await?;
            self.save().await
        })
    }

    fn users(&mut self) -> BoxFuture<'_, Result<Vec<ExternalUser>, String>> {
        self.allowance.renew();
        Box::pin(async move {
            let listed = redis::cmd("ACL").arg("USERS").query_async(&mut self.connection).await;
            let names: Vec<String> = listed.map_err(|error| error.to_string())?;
            let user = |name| ExternalUser { name, place: String::new() };
            Ok(names.into_iter().take(USERS_MAX + 1).map(user).collect())
        })
    }
}
