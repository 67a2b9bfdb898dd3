//! A session with a Redis or Valkey server.

use std::sync::Arc;

use conclave_core::external_change::{ExternalSystem, ExternalUser, TlsSettings, USERS_MAX};
use futures::future::BoxFuture;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Cmd, ErrorKind, RedisConnectionInfo};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;
use zeroize::Zeroizing;

use super::bounded::{Allowance, Bounded};
use super::trust::{Check, client_config};
use super::{ChangeError, LoginError, Session};

pub struct Redis {
    connection: MultiplexedConnection,
    allowance: Allowance,
    is_open: bool,
    /// Carries the session; ends with it.
    _driver: AbortOnDropHandle<()>,
}

impl Redis {
    pub async fn open(system: &ExternalSystem, password: Option<&str>) -> Result<Self, LoginError> {
        let (host, port) = system.url.rsplit_once(':').ok_or("host and port are missing")?;
        let (host, port) =
            (host.trim_matches(['[', ']']), port.parse::<u16>().map_err(|_| "port is no port")?);
        let connected = Bounded::connect((host, port)).await;
        let (stream, allowance) = connected.map_err(|error| error.to_string())?;
        let (connection, driver) = if system.tls.is_on {
            let name = ServerName::try_from(host.to_owned()).map_err(|error| error.to_string())?;
            let connector = TlsConnector::from(Arc::new(tls(&system.tls)?));
            let stream = connector.connect(name, stream).await.map_err(|error| error.to_string())?;
            log_in(system, password, stream).await?
        } else {
            log_in(system, password, stream).await?
        };
        let driver = AbortOnDropHandle::new(tokio::spawn(driver));
        Ok(Self { connection, allowance, is_open: true, _driver: driver })
    }
}

fn tls(settings: &TlsSettings) -> Result<ClientConfig, String> {
    if settings.skips_verification {
        return client_config(
            &TlsSettings { authorities: String::new(), ..settings.clone() },
            Check::Nothing,
        );
    }
    client_config(settings, Check::Name)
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
    let opened = MultiplexedConnection::new_with_config(&login, stream, AsyncConnectionConfig::new()).await;
    let (connection, driver) = opened.map_err(|error| LoginError {
        message: error.to_string(),
        is_wrong_password: error.kind() == ErrorKind::AuthenticationFailed,
    })?;
    Ok((connection, Box::pin(driver)))
}

impl Session for Redis {
    fn is_open(&self) -> bool {
        self.is_open
    }

    fn run<'a>(
        &'a mut self,
        statements: &'a [Zeroizing<String>],
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        self.allowance.renew();
        Box::pin(async move {
            // One that hangs would make the change later, when nobody waits for it. A refusal is an answer, too.
            if let Err(error) = redis::cmd("PING").exec_async(&mut self.connection).await
                && error.code().is_none()
            {
                return Err(error.to_string().into());
            }
            for statement in statements {
                let words: Vec<Zeroizing<String>> = serde_json::from_str(statement)
                    .map_err(|_| "a command is no list of words".to_owned())?;
                let mut command = Cmd::new();
                for word in &words {
                    command.arg(word.as_str());
                }
                let done: Result<(), _> = command.exec_async(&mut self.connection).await;
                if let Err(error) = done {
                    self.is_open = false;
                    return Err(ChangeError::new(&error, error.code().is_none()));
                }
            }
            // Without this, a restart forgets the users of a server that has a file for them. Others refuse it.
            let _not_configured = redis::cmd("ACL").arg("SAVE").exec_async(&mut self.connection).await;
            Ok(())
        })
    }

    fn users(&mut self) -> BoxFuture<'_, Result<Vec<ExternalUser>, String>> {
        self.allowance.renew();
        Box::pin(async move {
            let told = redis::cmd("ACL").arg("USERS").query_async(&mut self.connection).await;
            let names: Vec<String> = told.map_err(|error| error.to_string())?;
            let user = |name| ExternalUser { name, place: String::new() };
            Ok(names.into_iter().take(USERS_MAX + 1).map(user).collect())
        })
    }
}
