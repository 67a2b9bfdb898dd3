//! A session with a MongoDB server or replica set.
//!
//! The MongoDB library finds the members and connects to them itself, and accepts no custom certificate
//! verifier. So webpki's rules apply here unchanged.
//!
//! A change waits for a majority, unless `write_concern` or `w` in the URL says otherwise. A revocation
//! removes the user's roles, kills their running operations, and drops them from the database that has them.
//! Without the right to list users, it looks only in the database that the role's statements name. A static
//! role's user is looked for in the URL's database, then in its `authSource`, then in `admin`.

use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::PathBuf;
use std::time::Duration;

use conclave_kernel::external_change::{
    ExternalSystem, ExternalUser, NewPassword, RevokedUser, TlsSettings, USERS_MAX,
};
use conclave_proto::pem;
use conclave_tls::UNTRUSTED;
use futures::future::BoxFuture;
use mongodb::Client;
use mongodb::bson::{Bson, Document, doc};
use mongodb::error::{Error, ErrorKind};
use mongodb::options::{Acknowledgment, ClientOptions, Credential, Tls, TlsOptions, WriteConcern};
use rustix::fs::MemfdFlags;
use serde_json::Value;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::executor::ChangeError;
use crate::login::{Login, LoginError, Verdict};
use crate::session::Session;
use crate::tls_files;

/// How long the library looks for a server.
const SELECTION: Duration = Duration::from_secs(5);
/// The longest wait for the other members of a replica set.
const REPLICATION_MAX: Duration = Duration::from_secs(10);
/// The error codes for a wrong password, a user who does not exist, and a command that is not allowed.
const AUTHENTICATION_FAILED: i32 = 18;
const USER_NOT_FOUND: i32 = 11;
const UNAUTHORIZED: i32 = 13;
const ADMIN: &str = "admin";
/// The response field which says that the primary has made the change, but may lose it in a failover.
const NOT_REPLICATED: &str = "writeConcernError";

pub struct MongoDb {
    client: Client,
    write_concern: Document,
    /// The name of the cluster's own user.
    own_user: String,
    /// The database in which the cluster's own user is defined.
    own_database: String,
    /// The databases in which the users of static roles are looked for, in this order.
    homes: Vec<String>,
}

enum WriteOutcome {
    Made,
    NoSuchUser,
    NotAllowed(ChangeError),
}

impl MongoDb {
    pub async fn open(system: &ExternalSystem, login: Login) -> Result<Self, LoginError> {
        let mut options =
            ClientOptions::parse(system.url.as_str()).await.map_err(|error| error.to_string())?;
        options.server_selection_timeout = Some(SELECTION);
        options.connect_timeout = Some(SELECTION);
        options.max_pool_size = Some(1);
        let _files = set_tls(&mut options, &system.tls)?;

        let configured = options.credential.clone().unwrap_or_default();
        let named = options.default_database.clone();
        let source = configured.source.or_else(|| named.clone()).unwrap_or_else(|| ADMIN.to_owned());
        let mut homes: Vec<String> = named.into_iter().chain([source.clone(), ADMIN.to_owned()]).collect();
        homes.retain(|home| home != "$external");
        homes.dedup();

        let write_concern = write_concern(options.write_concern.take().unwrap_or_default());
        let client = if login == Login::Trial {
            try_login(options, system, &homes).await?
        } else {
            if let Some(password) = login.password(system) {
                options.credential.get_or_insert_default().password = Some(password.to_owned());
            }
            log_in(options).await?
        };
        Ok(Self {
            client,
            write_concern,
            own_user: configured.username.unwrap_or_default(),
            own_database: source,
            homes,
        })
    }

    /// Checks that the server responds. Call this before a change, because a server that hangs would
    /// otherwise make the change later, when nobody waits for it.
    async fn ping(&self) -> Result<(), ChangeError> {
        let answer = self.client.database(ADMIN).run_command(doc! { "ping": 1 }).await;
        answer.map(drop).map_err(|error| describe(&error).into())
    }

    /// Runs a command that changes a user, and waits for as many members as the write concern asks for.
    async fn write(&self, database: &str, mut command: Document) -> Result<WriteOutcome, ChangeError> {
        command.insert("writeConcern", self.write_concern.clone());
        let not_replicated =
            |why: &str| Err(format!("too few members of the replica set have the change: {why}").into());
        match self.client.database(database).run_command(command).await {
            Ok(answer) => match answer.get_document(NOT_REPLICATED) {
                Ok(error) => not_replicated(error.get_str("errmsg").unwrap_or_default()),
                Err(_) => Ok(WriteOutcome::Made),
            },
            // An earlier attempt may have made the change only at the primary, so it does not count as made
            // yet.
            Err(error) if is_not_replicated(&error) => not_replicated(&describe(&error)),
            Err(error) if has_code(&error, USER_NOT_FOUND) => Ok(WriteOutcome::NoSuchUser),
            Err(error) if has_code(&error, UNAUTHORIZED) => {
                Ok(WriteOutcome::NotAllowed(change_error(&error)))
            }
            Err(error) => Err(change_error(&error)),
        }
    }

    /// Runs a `usersInfo` command, and returns the users in its response.
    async fn find(&self, database: &str, question: Document) -> Result<Vec<ExternalUser>, Error> {
        let answer = self.client.database(database).run_command(question).await?;
        let user = |user: &Bson| {
            let user = user.as_document()?;
            let text = |field| user.get_str(field).ok().map(str::to_owned);
            Some(ExternalUser { name: text("user")?, place: text("db")? })
        };
        Ok(answer.get_array("users").into_iter().flatten().filter_map(user).take(USERS_MAX + 1).collect())
    }

    /// Drops the user from all databases that have a user of this name. The user's connections lose their
    /// rights with that.
    async fn revoke_user(&self, user: &RevokedUser) -> Result<(), ChangeError> {
        let name = user.name.as_str();
        // If the server refuses to list all databases, fall back to those that the role names.
        let question = doc! { "usersInfo": { "forAllDBs": true }, "filter": { "user": name } };
        let listed = match self.find(ADMIN, question).await {
            Ok(users) => Some(users),
            Err(error) if matches!(*error.kind, ErrorKind::Command(_)) => None,
            Err(error) => return Err(change_error(&error)),
        };
        let is_certain = listed.is_some() || user.are_places_certain;
        let mut places: Vec<String> = listed.into_iter().flatten().map(|found| found.place).collect();
        if places.is_empty() {
            places = if user.places.is_empty() { vec![ADMIN.to_owned()] } else { user.places.clone() };
        }

        let mut is_dropped = false;
        let mut refusal = None;
        for place in &places {
            // Running operations would survive the drop, so the user's roles and sessions are removed first.
            // Failures are ignored, because not every administrator may send these two commands.
            let without_roles = doc! { "updateUser": name, "roles": [], "writeConcern": { "w": 1 } };
            let _taken = self.client.database(place).run_command(without_roles).await;
            let sessions = doc! { "killAllSessions": [{ "user": name, "db": place }] };
            let _ended = self.client.database(ADMIN).run_command(sessions).await;

            match self.write(place, doc! { "dropUser": name }).await? {
                WriteOutcome::Made => is_dropped = true,
                WriteOutcome::NoSuchUser => {}
                WriteOutcome::NotAllowed(error) => refusal = Some(error),
            }
            if self.find(place, doc! { "usersInfo": name }).await.is_ok_and(|left| !left.is_empty()) {
                return Err(refusal.unwrap_or_else(|| "the user is still there after dropUser".into()));
            }
        }

        // If not all databases could be listed, the user may be in one that was not tried. Only a successful
        // `dropUser` then shows that the user was found and is gone.
        match refusal {
            Some(error) if is_certain || !is_dropped => Err(error),
            _ if is_certain || is_dropped => Ok(()),
            _ => Err(
                "the user is in none of the databases that its role names: grant userAdminAnyDatabase to \
                 the cluster's user, so that it can search all databases"
                    .into(),
            ),
        }
    }
}

async fn log_in(options: ClientOptions) -> Result<Client, LoginError> {
    let login_error = |error: Error| {
        let is_refused = matches!(*error.kind, ErrorKind::Authentication { .. })
            || has_code(&error, AUTHENTICATION_FAILED);
        LoginError {
            message: describe(&error),
            verdict: if is_refused { Verdict::Refused } else { Verdict::Unknown },
            is_full: false,
        }
    };
    let client = Client::with_options(options).map_err(login_error)?;
    client.database(ADMIN).run_command(doc! { "connectionStatus": 1 }).await.map_err(login_error)?;
    Ok(client)
}

/// Logs in as another user, in the first of these databases that accepts the login.
async fn try_login(
    mut options: ClientOptions,
    system: &ExternalSystem,
    homes: &[String],
) -> Result<Client, LoginError> {
    let mut refused = LoginError::from("connection_url names no database");
    for home in homes {
        let credential =
            Credential::builder().username(system.username.clone()).password(system.password.to_string());
        options.credential = Some(credential.source(home.clone()).build());
        match log_in(options.clone()).await {
            Err(error) if error.verdict == Verdict::Refused => refused = error,
            opened => return opened,
        }
    }
    Err(refused)
}

/// Returns the write concern for commands, which is a majority unless the settings say otherwise. An
/// unacknowledged write is never requested.
fn write_concern(configured: WriteConcern) -> Document {
    let members = match configured.w {
        Some(Acknowledgment::Nodes(count)) => Bson::Int64(count.max(1).into()),
        Some(Acknowledgment::Custom(mode)) => Bson::String(mode),
        _ => Bson::String("majority".to_owned()),
    };
    let limit =
        configured.w_timeout.filter(|limit| !limit.is_zero()).unwrap_or(REPLICATION_MAX).min(REPLICATION_MAX);
    let mut concern = doc! { "w": members, "wtimeout": i64::try_from(limit.as_millis()).unwrap_or_default() };
    if let Some(journal) = configured.journal {
        concern.insert("j", journal);
    }
    concern
}

/// Applies the TLS settings. The library takes certificates only from files, which it reads once when the
/// client is built. The returned files are in memory, so that no key is on a disk.
fn set_tls(options: &mut ClientOptions, settings: &TlsSettings) -> Result<Vec<OwnedFd>, String> {
    let has_own = !settings.authorities.is_empty() || !settings.certificate.is_empty();
    let named = match &options.tls {
        Some(Tls::Enabled(named)) => named.clone(),
        _ if has_own => TlsOptions::default(),
        _ => return Ok(Vec::new()),
    };
    let own_file = named.cert_key_file_path.as_deref();
    let settings =
        tls_files::complete_settings(settings, named.ca_file_path.as_deref(), own_file.as_slice())?;

    let mut files = Vec::new();
    let mut to_file = |pem: &str| {
        if pem.is_empty() {
            return Ok(None);
        }
        let file = rustix::fs::memfd_create("pem", MemfdFlags::CLOEXEC)
            .map_err(|error| format!("tls_ca: {error}"))?;
        rustix::io::write(&file, pem.as_bytes()).map_err(|error| format!("tls_ca: {error}"))?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        files.push(file);
        Ok::<_, String>(Some(path))
    };

    // If the settings have certificates or demand verification, the URL's TLS options are dropped, so that none
    // of them can turn verification off.
    let mut tls = if has_own || settings.demands_verification { TlsOptions::default() } else { named };
    tls.ca_file_path = to_file(&authorities(&settings)?)?;
    tls.cert_key_file_path = to_file(&settings.certificate)?;
    options.tls = Some(Tls::Enabled(tls));
    Ok(files)
}

/// Returns the trusted CA certificates as PEM. They default to the system's, because the library would
/// otherwise use only its built-in list.
fn authorities(settings: &TlsSettings) -> Result<String, String> {
    let roots = crate::trust::roots(settings)?;
    Ok(roots.certificates().unwrap_or_default().iter().map(|der| pem::write("CERTIFICATE", der)).collect())
}

/// Describes an error, without the hex dump of the whole response that the library appends.
fn describe(error: &Error) -> String {
    // The library keeps only the text of each member's error, so TLS errors are found by their names.
    const EXPLANATIONS: [(&str, &str); 5] = [
        ("UnknownIssuer", UNTRUSTED),
        ("BadSignature", UNTRUSTED),
        ("Other(OtherError(CaUsedAsEndEntity))", "MongoDB's driver needs one with CA:false"),
        ("Other(OtherError(UnsupportedCertVersion))", "MongoDB's driver needs one of version 3"),
        (
            "Other(OtherError(UnsupportedCriticalExtension))",
            "MongoDB's driver does not know a critical extension",
        ),
    ];
    EXPLANATIONS.iter().fold(error.kind.to_string(), |text, (name, words)| text.replace(name, words))
}

fn is_not_replicated(error: &Error) -> bool {
    error.server_response().is_some_and(|answer| answer.get_document(NOT_REPLICATED).is_ok())
}

/// Converts an error of the library. Unless the server has refused the command, the outcome is unknown.
fn change_error(error: &Error) -> ChangeError {
    ChangeError::new(describe(error), !matches!(*error.kind, ErrorKind::Command(_)))
}

/// Whether the error or one of its causes is a refused command with this code.
fn has_code(error: &Error, code: i32) -> bool {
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

/// Converts a command from JSON to BSON. Commands consist of strings, lists and objects, so only integers are
/// supported as numbers.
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
            self.ping().await?;
            for statement in statements {
                let wrong = || "a command must be a JSON object".to_owned();
                let statement: Value = serde_json::from_str(statement).map_err(|_| wrong())?;
                let (Some(database), Value::Object(command)) =
                    (statement["db"].as_str(), &statement["command"])
                else {
                    return Err(wrong().into());
                };

                // The name of a command, such as `createUser`, must be its first member.
                let (names, arguments): (Vec<_>, Vec<_>) =
                    command.iter().partition(|(name, _)| name.ends_with("User"));
                let mut ordered = Document::new();
                for (name, value) in names.into_iter().chain(arguments) {
                    ordered.insert(name.clone(), to_bson(value));
                }

                match self.write(database, ordered).await? {
                    WriteOutcome::Made => {}
                    WriteOutcome::NoSuchUser => return Err("there is no such user".into()),
                    WriteOutcome::NotAllowed(error) => return Err(error),
                }
            }
            Ok(())
        })
    }

    /// Revokes each user. A user that cannot be revoked does not stop the others.
    fn revoke<'a>(
        &'a mut self,
        users: &'a [RevokedUser],
        _statements: &'a [Zeroizing<String>],
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            let mut made = Ok(());
            for user in users {
                made = made.and(self.revoke_user(user).await);
            }
            made
        })
    }

    fn set_password<'a>(
        &'a mut self,
        new: &'a NewPassword,
        _deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            self.ping().await?;
            let homes = if new.username == self.own_user {
                std::slice::from_ref(&self.own_database)
            } else {
                self.homes.as_slice()
            };

            let mut refusal = None;
            for home in homes {
                let command = doc! { "updateUser": &new.username, "pwd": new.password.as_str() };
                match self.write(home, command).await? {
                    WriteOutcome::Made => return Ok(()),
                    WriteOutcome::NoSuchUser => {}
                    WriteOutcome::NotAllowed(error) => refusal = Some(error),
                }
            }

            let name = &new.username;
            let homes = homes.join(" or ");
            Err(refusal.unwrap_or_else(|| {
                format!("there is no user {name:?} in {homes}: name its database in connection_url").into()
            }))
        })
    }

    /// Lists the users of all databases. The server puts them all into one response of at most 16 MiB.
    fn users(&mut self) -> BoxFuture<'_, Result<Vec<ExternalUser>, String>> {
        Box::pin(async move {
            self.find(ADMIN, doc! { "usersInfo": { "forAllDBs": true } })
                .await
                .map_err(|error| describe(&error))
        })
    }
}
