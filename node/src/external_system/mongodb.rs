//! A session with a MongoDB server or replica set.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::PathBuf;
use std::time::Duration;

use conclave_core::external_change::{ExternalSystem, ExternalUser, TlsSettings, USERS_MAX};
use futures::future::BoxFuture;
use mongodb::bson::{Bson, Document, doc};
use mongodb::error::{Error, ErrorKind};
use mongodb::options::{ClientOptions, Tls, TlsOptions};
use mongodb::{Client, Database};
use rustix::fs::MemfdFlags;
use serde_json::Value;
use tokio::time::Instant;
use zeroize::Zeroizing;

use super::{ChangeError, LoginError, Session};

/// How long a server is looked for.
const SELECTION: Duration = Duration::from_secs(5);
/// Codes of failures: a wrong password, and a user who does not exist.
const AUTHENTICATION_FAILED: i32 = 18;
const USER_NOT_FOUND: i32 = 11;

pub struct MongoDb(Client);

impl MongoDb {
    pub async fn open(system: &ExternalSystem, password: Option<&str>) -> Result<Self, LoginError> {
        let mut options =
            ClientOptions::parse(system.url.as_str()).await.map_err(|error| error.to_string())?;
        options.server_selection_timeout = Some(SELECTION);
        options.connect_timeout = Some(SELECTION);
        options.max_pool_size = Some(1);
        let _files = set_tls(&mut options, &system.tls).map_err(|error| format!("tls_ca: {error}"))?;
        if let Some(password) = password {
            options.credential.get_or_insert_default().password = Some(password.to_owned());
        }
        Self::log_in(options).await.map_err(|error| LoginError {
            message: error.to_string(),
            is_wrong_password: is_code(&error, AUTHENTICATION_FAILED),
        })
    }

    async fn log_in(options: ClientOptions) -> Result<Self, Error> {
        let client = Client::with_options(options)?;
        client.database("admin").run_command(doc! { "connectionStatus": 1 }).await?;
        Ok(Self(client))
    }
}

/// The driver takes certificates from files only, once, as it is made: they are in memory, so that no key is on a disk.
fn set_tls(options: &mut ClientOptions, settings: &TlsSettings) -> Result<Vec<OwnedFd>, std::io::Error> {
    let mut files = Vec::new();
    let mut file = |pem: &str| {
        if pem.is_empty() {
            return Ok(None);
        }
        let file = rustix::fs::memfd_create("pem", MemfdFlags::CLOEXEC)?;
        rustix::io::write(&file, pem.as_bytes())?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        files.push(file);
        Ok::<_, std::io::Error>(Some(path))
    };
    let (authorities, certificate) = (file(&settings.authorities)?, file(&settings.certificate)?);
    if authorities.is_some() || certificate.is_some() {
        let tls = TlsOptions::builder().ca_file_path(authorities).cert_key_file_path(certificate).build();
        options.tls = Some(Tls::Enabled(tls));
    }
    Ok(files)
}

fn is_code(error: &Error, code: i32) -> bool {
    let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(error);
    while let Some(inner) = cause {
        if let Some(error) = inner.downcast_ref::<Error>()
            && matches!(&*error.kind, ErrorKind::Command(failed) if failed.code == code)
        {
            return true;
        }
        cause = inner.source();
    }
    false
}

/// Commands have only texts, lists and objects.
fn to_bson(value: &Value) -> Bson {
    match value {
        Value::Object(object) => {
            Bson::Document(object.iter().map(|(name, value)| (name.clone(), to_bson(value))).collect())
        }
        Value::Array(items) => Bson::Array(items.iter().map(to_bson).collect()),
        Value::Bool(value) => Bson::Boolean(*value),
        Value::String(text) => Bson::String(text.clone()),
        Value::Number(number) => number.as_i64().map_or(Bson::Null, Bson::Int64),
        Value::Null => Bson::Null,
    }
}

async fn run(database: &Database, command: Document) -> Result<(), Error> {
    match database.run_command(command).await {
        Err(error) if !is_code(&error, USER_NOT_FOUND) => Err(error),
        _ => Ok(()),
    }
}

impl Session for MongoDb {
    fn is_open(&self) -> bool {
        true
    }

    fn run<'a>(
        &'a mut self,
        statements: &'a [Zeroizing<String>],
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            // One that hangs would make the change later, when nobody waits for it.
            run(&self.0.database("admin"), doc! { "ping": 1 }).await.map_err(|error| error.to_string())?;
            for statement in statements {
                let wrong = || "a command is no object".to_owned();
                let statement: Value = serde_json::from_str(statement).map_err(|_| wrong())?;
                let (Some(database), Value::Object(command)) =
                    (statement["db"].as_str(), &statement["command"])
                else {
                    return Err(wrong().into());
                };
                // The name of a command is its first member.
                let is_name = |name: &str| name.ends_with("User");
                let mut ordered = Document::new();
                for wanted in [true, false] {
                    for (name, value) in command.iter().filter(|(name, _)| is_name(name) == wanted) {
                        ordered.insert(name.clone(), to_bson(value));
                    }
                }
                ordered.insert("writeConcern", doc! { "w": "majority" });
                let done = run(&self.0.database(database), ordered).await;
                done.map_err(|error| {
                    ChangeError::new(&error, !matches!(*error.kind, ErrorKind::Command(_)))
                })?;
            }
            Ok(())
        })
    }

    /// The server puts them all into one answer, which has 16 MiB at most.
    fn users(&mut self) -> BoxFuture<'_, Result<Vec<ExternalUser>, String>> {
        Box::pin(async move {
            let question = doc! { "usersInfo": { "forAllDBs": true } };
            let answer = self.0.database("admin").run_command(question).await;
            let answer = answer.map_err(|error| error.to_string())?;
            let users = answer.get_array("users").map_err(|error| error.to_string())?;
            let user = |user: &Bson| {
                let user = user.as_document()?;
                let text = |field| user.get_str(field).ok().map(str::to_owned);
                Some(ExternalUser { name: text("user")?, place: text("db")? })
            };
            Ok(users.iter().filter_map(user).take(USERS_MAX + 1).collect())
        })
    }
}
