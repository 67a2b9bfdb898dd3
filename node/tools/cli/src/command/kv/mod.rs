//! `conclave kv`: manages secrets in key-value mounts of version 1 and 2.

pub mod delete;
pub mod diff;
mod edit;
mod metadata;
mod patch;
pub mod references;
pub mod search;
mod transfer;

use clap::{Args, Subcommand};
use conclave_api::kv::{VersionMetadata, VersionedSecret, WriteOptions, WriteSecretRequest};
use conclave_api::system::TuneRequest;
use conclave_client::{Answer, Client, ErrorKind, Request, is_encrypted};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
pub use conclave_toolkit::json::{lenient, object};
use conclave_toolkit::mount::{Kind, Location, Version};
use serde_json::{Map, Value, json};

use self::diff::Diff;
use self::metadata::Metadata;
use self::patch::Patch;
use self::references::{References, check_taken, has_references, marked, read_raw};
use self::search::{AgeReport, FindValue, Search};
use self::transfer::Transfer;
use super::{logical, trimmed};
use crate::command::common::change;
use crate::command::common::deletion::{Deletion, FINAL};
use crate::command::common::destination::{Destination, check_data_files};
use crate::command::common::pages::counted;
use crate::input;
use crate::output::{Report, table};
use crate::question;
use crate::session::Session;
use crate::terminal::{self, printable};

#[derive(Subcommand)]
pub enum Kv {
    /// Read a secret
    Get(Get),
    /// Write a secret, replacing all its fields
    Put(Put),
    /// Update some fields of a secret
    Patch(Patch),
    /// Change a secret in $VISUAL or $EDITOR, with check-and-set; the editor gets a file in memory
    Edit(edit::Edit),
    /// Delete the newest version of a secret, or the given ones; undelete restores them
    Delete(Delete),
    /// Restore deleted versions
    Undelete(Undelete),
    /// Permanently remove versions
    Destroy(Destroy),
    /// List the names below a path
    List(Names),
    /// List the names below a path recursively
    Scan(Names),
    /// Write an old version's data as the newest
    Rollback(Rollback),
    /// Copy a secret or folder with its versions and metadata, also to another mount
    #[command(alias = "copy")]
    Cp(Transfer),
    /// Move or rename a secret or folder with its versions and metadata, also to another mount. After an
    /// interruption, repeat the command
    #[command(alias = "move")]
    Mv(Transfer),
    /// Show which fields differ between two versions, two secrets or two folders
    Diff(Diff),
    /// List what a secret refers to, and what refers to it
    References(References),
    /// Find secrets in all mounts by their names, field names and custom metadata
    Search(Search),
    /// List secrets with their age and their last read, which is recorded to the hour
    Report(AgeReport),
    /// Find the versions that hold the value on standard input, and who has read them; needs sudo
    FindValue(FindValue),
    /// Read and write the metadata of a secret
    #[command(subcommand)]
    Metadata(Metadata),
    /// Turn a mount of version 1 into one of version 2, which keeps versions
    EnableVersioning {
        /// Where the engine is mounted, such as secret/
        path: String,
    },
}

/// Where a secret is: MOUNT/KEY, or KEY with `--mount`.
#[derive(Args)]
pub struct SecretPath {
    /// Path of the mount; without this flag KEY begins with it
    #[arg(long, value_name = "PATH")]
    mount: Option<String>,
    /// The secret, such as secret/payment
    #[arg(
        value_name = "KEY",
        default_value = "",
        hide_default_value = true,
        required_unless_present = "mount"
    )]
    path: String,
}

#[derive(Args)]
pub struct Get {
    #[command(flatten)]
    target: SecretPath,
    /// The version to read [default: the newest]
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    /// Show references as they are written
    #[arg(long)]
    raw: bool,
}

#[derive(Args)]
pub struct Put {
    #[command(flatten)]
    target: SecretPath,
    /// Check-and-set: write only if this is the current version; 0: only if the secret does not exist
    #[arg(long, value_name = "NUMBER")]
    cas: Option<u64>,
    /// Encrypt the data on the client, with a key of the transit engine: NAME or MOUNT/NAME
    #[arg(long, value_name = "KEY")]
    encrypt: Option<String>,
    /// Readers get the value of each ${MOUNT/PATH#FIELD} in the data; use single quotes in a shell
    #[arg(long, conflicts_with = "encrypt")]
    references: bool,
    /// Fields to write: key=value, key=@file, key=-, @file or -
    #[arg(value_name = "DATA")]
    data: Vec<String>,
}

#[derive(Args)]
pub struct Delete {
    #[command(flatten)]
    target: SecretPath,
    /// Versions to delete, separated by commas [default: the newest]
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',')]
    versions: Vec<u64>,
    /// KEY is a folder: delete the newest version of every secret in it
    #[arg(long, short, conflicts_with = "versions")]
    recursive: bool,
    #[command(flatten)]
    deletion: Deletion,
}

#[derive(Args)]
pub struct Undelete {
    #[command(flatten)]
    target: SecretPath,
    /// Versions, separated by commas
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', required_unless_present = "recursive")]
    versions: Vec<u64>,
    /// KEY is a folder: restore the newest version of every secret in it
    #[arg(long, short, conflicts_with = "versions")]
    recursive: bool,
}

#[derive(Args)]
pub struct Names {
    #[command(flatten)]
    target: SecretPath,
    /// Leave out secrets whose newest version is deleted or destroyed
    #[arg(long)]
    exclude_deleted: bool,
}

#[derive(Args)]
pub struct Destroy {
    #[command(flatten)]
    target: SecretPath,
    /// Versions, separated by commas
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', required = true)]
    versions: Vec<u64>,
    /// Do not ask for confirmation at a terminal
    #[arg(long, short)]
    yes: bool,
}

#[derive(Args)]
pub struct Rollback {
    #[command(flatten)]
    target: SecretPath,
    /// Version whose data becomes the newest version
    #[arg(long, value_name = "NUMBER")]
    version: u64,
}

pub async fn run(kv: Kv, session: &Session) -> Result<Report, Failure> {
    let client = &match kv {
        Kv::Get(_) | Kv::List(_) => session.client_allowing_stale()?,
        _ => session.client()?,
    };
    match kv {
        Kv::Get(args) => get(args, session.shows_tables_to_a_person(), client).await,
        Kv::Put(args) => put(args, session.flags().previews(), client).await,
        Kv::Patch(args) => patch::run(args, session.flags().previews(), client).await,
        Kv::Delete(args) => delete(args, client).await,
        Kv::Edit(args) => edit::run(args, client).await,
        Kv::References(args) => references::run(args, client).await,
        Kv::Undelete(args) if args.recursive => delete::undelete_folder(&args.target, client).await,
        Kv::Undelete(args) => change_versions(&args.target, &args.versions, Kind::Undelete, client).await,
        Kv::Destroy(args) => destroy(args, client).await,
        Kv::List(args) => names(args, client, Request::list).await,
        Kv::Scan(args) => names(args, client, Request::scan).await,
        Kv::Cp(args) => transfer::run(args, transfer::COPY, client).await,
        Kv::Mv(args) => transfer::run(args, transfer::MOVE, client).await,
        Kv::Diff(args) => diff::run(args, client).await,
        Kv::Search(args) => search::search(args, client).await,
        Kv::Report(args) => search::report(args, client).await,
        Kv::FindValue(args) => search::find_value(args, client).await,
        Kv::EnableVersioning { path } => {
            let path = trimmed(&path);
            let options = [("version".to_owned(), "2".to_owned())].into();
            let tune = TuneRequest { options, ..TuneRequest::default() };
            let request = Request::post(format!("sys/mounts/{path}/tune"), tune.to_body());
            let answer = change::send(client, request).await?;
            let done = format!("Success! Tuned the secrets engine at: {path}/");
            Ok(change::report(&answer, &done, &format!("Nothing changed at: {path}/")))
        }
        Kv::Rollback(args) => rollback(args, client).await,
        Kv::Metadata(metadata) => metadata::run(metadata, client).await,
    }
}

impl SecretPath {
    pub fn new(mount: Option<String>, path: String) -> Self {
        Self { mount, path }
    }

    pub async fn find(&self, client: &Client) -> Result<Location, Failure> {
        Location::find(client, self.mount.as_deref(), &self.path).await
    }

    /// Returns the path with its mount, for the routes that find the mount themselves.
    pub fn full(&self) -> Result<String, Failure> {
        match trimmed(&self.beside(&self.path)) {
            "" => Err(Failure::usage("the path is empty: give a mount and a key, such as secret/payment")),
            path => Ok(path.to_owned()),
        }
    }

    /// Returns a second path of the same command line with its mount, since `--mount` applies to it too.
    pub fn beside(&self, other: &str) -> String {
        let other = other.trim_start_matches('/');
        self.mount.as_ref().map_or_else(|| other.to_owned(), |mount| format!("{}/{other}", trimmed(mount)))
    }

    pub fn names_a_folder(&self) -> bool {
        self.path.ends_with('/')
    }

    pub async fn find_key(&self, client: &Client) -> Result<Location, Failure> {
        self.find(client).await?.with_key()
    }
}

/// Reads a secret. Naming the author, or saying that the path is a folder, costs a second request. That
/// request is meant for people, because a script's token may have a limited number of uses.
async fn get(args: Get, for_person: bool, client: &Client) -> Result<Report, Failure> {
    let location = args.target.find_key(client).await?;
    let path = location.path(Kind::Data);
    let mut request = Request::get(&path);
    if let Some(version) = args.version {
        request = request.query("version", version.to_string());
    }
    if args.raw && location.version() == Version::Two {
        request = request.query("raw", "true");
    }

    let answer = client.send(request).await;
    if let Some(report) = answer.as_ref().ok().and_then(logical::wrapped) {
        return Ok(report);
    }

    let may_list = for_person || args.target.names_a_folder();
    match (location.version(), answer) {
        (Version::One, Ok(mut answer)) => {
            decrypt(client, location.key(), &mut answer, "/data").await?;
            let shown = table::titled("Data", object(answer.data()));
            Ok(Report::answer(&answer, shown).with_secret(object(answer.data())))
        }
        (Version::Two, Ok(mut answer)) => {
            decrypt(client, location.key(), &mut answer, "/data/data").await?;
            let version = version_of(&answer).unwrap_or(0).to_string();
            let metadata = Request::get(location.path(Kind::Metadata));
            let metadata = if for_person { client.send(metadata).await.ok() } else { None };
            Ok(secret(&path, &answer, metadata.and_then(|found| author(&found.data()["versions"][version]))))
        }
        // The response for a deleted version is a 404 with the version's metadata.
        (_, Err(error)) => match error.refusal().map(|refusal| refusal.answer()) {
            Some(answer) if version_of(answer).is_some() => Ok(secret(&path, answer, None)),
            _ if error.is_missing() && args.version.is_none() && may_list => {
                Err(with_folder_hint(Failure::at(&path, error), &location, client).await)
            }
            _ => Err(Failure::at(&path, error)),
        },
    }
}

/// Returns the number of the version that a read has found, even if that version is deleted.
pub fn version_of(answer: &Answer) -> Option<u64> {
    let VersionedSecret { metadata, .. } = lenient(answer.data());
    Some(metadata.version).filter(|&version| version > 0)
}

async fn with_folder_hint(failure: Failure, location: &Location, client: &Client) -> Failure {
    match client.send(Request::list(location.path(Kind::Metadata))).await {
        Ok(listed) if !listed.keys().is_empty() => {
            let folder = terminal::quoted(&location.shown());
            failure.with_hint(&format!("It is a folder. To see what is in it: conclave kv list {folder}"))
        }
        _ => failure,
    }
}

/// Decrypts the data at the JSON pointer `at` in place, if a client has encrypted it.
async fn decrypt(client: &Client, key: &str, answer: &mut Answer, at: &str) -> Result<(), Failure> {
    let Some(data) = answer.body_mut().pointer_mut(at) else { return Ok(()) };
    if is_encrypted(object(data)) {
        let opened = client.decrypt_data(key, object(data)).await;
        *data = opened.map_err(|error| Failure::at("the transit key of this secret", error))?.into();
    }
    Ok(())
}

/// Returns the table row that names who has written a version, if that is known.
pub fn author(version: &Value) -> Option<(String, Value)> {
    let actor = VersionMetadata::from_json(version).ok()?.created_by?.actor?;
    Some(("created_by".to_owned(), printable(&actor).into()))
}

/// Reports one version of a KV v2 secret.
fn secret(path: &str, answer: &Answer, author: Option<(String, Value)>) -> Report {
    let data = &answer.data()["data"];
    let mut metadata = object(&answer.data()["metadata"]).clone();
    metadata.extend(author);

    let mut shown = table::titled_path("Secret Path", path);
    shown.push('\n');
    shown.push_str(&table::titled("Metadata", &metadata));
    let mut fields = Map::new();
    if let Some(data) = data.as_object() {
        shown.push('\n');
        shown.push_str(&table::titled("Data", data));
        // `--field=data` prints all fields, unless the secret has a field of that name.
        fields.insert("data".to_owned(), json!(data));
        fields.extend(data.clone());
    }

    let report = Report::answer(answer, shown).with_fields(fields);
    match data.as_object() {
        Some(data) => report.with_secret(data),
        None => report,
    }
}

async fn put(args: Put, is_preview: bool, client: &Client) -> Result<Report, Failure> {
    let mut data = input::some_data(&args.data)?;
    if args.references {
        references::require_some(&data)?;
    }

    let location = args.target.find_key(client).await?;
    if !is_preview {
        check_data_files(&args.data, Destination::Secret(&location.shown()), client).await?;
    }
    if let Some(key) = &args.encrypt {
        let stored = client.encrypt_data(key, location.key(), &data).await;
        data = stored.map_err(|error| match error.kind() {
            Some(ErrorKind::Invalid) => {
                let (mount, name) = key.rsplit_once('/').unwrap_or(("transit", key));
                Failure::refused(format!(
                    "{error}\nIf the transit key does not exist, create it: conclave write -f \
                     {mount}/keys/{name}"
                ))
            }
            _ => error.into(),
        })?;
    }

    let path = location.path(Kind::Data);
    match location.version() {
        Version::One if args.cas.is_some() => Err(Failure::usage(
            "--cas requires key-value version 2: this mount has version 1, which keeps no versions",
        )),
        Version::One if args.references => Err(Failure::usage(
            "-references requires key-value version 2: 'conclave kv enable-versioning' upgrades this mount",
        )),
        Version::One => {
            let answer = change::send(client, Request::put(&path, Value::Object(data))).await?;
            Ok(change::done(&answer, &format!("Success! Data written to: {path}")))
        }
        Version::Two => {
            let body = marked(versioned_body(data, args.cas), args.references);
            let answer = change::send(client, Request::put(&path, body)).await?;
            Ok(check_taken(&answer, args.references, written(&path, &answer)))
        }
    }
}

/// Builds the body of a write to a versioned mount.
pub fn versioned_body(data: Map<String, Value>, cas: Option<u64>) -> Value {
    WriteSecretRequest { data: Some(&data.into()), options: WriteOptions::with_cas(cas) }.to_body()
}

/// Builds the body of a write whose fields were derived from version `from_version`. Clients of the cloud providers'
/// APIs then get the new version in the same form as they got `from_version`.
pub fn derived_body(data: Map<String, Value>, cas: u64, from_version: u64) -> Value {
    let options =
        WriteOptions { from_version: Some(from_version).into(), ..WriteOptions::with_cas(Some(cas)) };
    WriteSecretRequest { data: Some(&data.into()), options }.to_body()
}

/// Shows the version that a write to a versioned mount created.
pub fn written(path: &str, answer: &Answer) -> Report {
    let metadata = table::titled("Metadata", object(answer.data()));
    Report::answer(answer, format!("{}\n{metadata}", table::titled_path("Secret Path", path)))
}

async fn delete(args: Delete, client: &Client) -> Result<Report, Failure> {
    if args.versions.is_empty() {
        return delete::run(&args.target, Kind::Data, args.recursive, &args.deletion, client).await;
    }
    if args.deletion.purge {
        return Err(Failure::usage(delete::NOTHING_TO_PURGE));
    }
    change_versions(&args.target, &args.versions, Kind::Delete, client).await
}

async fn destroy(args: Destroy, client: &Client) -> Result<Report, Failure> {
    let versions = counted(args.versions.len() as u64, "version");
    let path = printable(&args.target.full()?);
    question::double_check(&format!("Destroy {versions} of {path}? {FINAL}"), args.yes)?;
    change_versions(&args.target, &args.versions, Kind::Destroy, client).await
}

async fn change_versions(
    target: &SecretPath,
    versions: &[u64],
    kind: Kind,
    client: &Client,
) -> Result<Report, Failure> {
    let location = target.find_key(client).await?.versioned()?;
    let path = location.path(kind);
    let body = versions_body(versions);
    let written = format!("Success! Data written to: {path}");
    let (request, done, success) = match kind {
        Kind::Undelete => (Request::put(path, body), "restored", written),
        Kind::Destroy => (Request::put(path, body), "destroyed", written),
        _ => {
            let success = format!("Success! Data deleted (if it existed) at: {}", location.path(Kind::Data));
            (Request::post(path, body), "deleted", success)
        }
    };

    let answer = change::send(client, request).await?;
    if change::changed_nothing(&answer) {
        return Ok(delete::unchanged(&answer, done, &location, None, client).await);
    }

    let report = change::done(&answer, &success);
    if !matches!(kind, Kind::Delete) {
        return Ok(report);
    }
    let numbers = versions.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    Ok(report.with_hint(format!(
        "To undo it: conclave kv undelete -versions={numbers} {}",
        crate::terminal::quoted(&location.shown())
    )))
}

/// Builds the body of a request about `versions`. The numbers are text, as Vault's clients send them.
pub fn versions_body(versions: &[u64]) -> Value {
    let versions: Vec<_> = versions.iter().map(u64::to_string).collect();
    json!({ "versions": versions })
}

async fn names(args: Names, client: &Client, request: fn(String) -> Request) -> Result<Report, Failure> {
    let location = args.target.find(client).await?;
    let path = location.path(Kind::Metadata);
    let mut request = request(path.clone());
    if args.exclude_deleted && location.version() == Version::Two {
        request = request.query("exclude_deleted", "true");
    }
    let answer = client.send(request).await.map_err(|error| Failure::of_list(&path, error))?;
    Ok(Report::names(&answer))
}

async fn rollback(args: Rollback, client: &Client) -> Result<Report, Failure> {
    let path = args.target.find_key(client).await?.versioned()?.path(Kind::Data);
    let newest = newest_version(client, &path).await?;

    let request = Request::get(&path).query("version", args.version.to_string());
    let old = read_raw(client, request).await.map_err(|error| match error.refusal() {
        Some(refusal) if version_of(refusal.answer()).is_some() => {
            Failure::refused(format!("version {} at {path} is deleted: undelete it first", args.version))
        }
        _ => Failure::at(&path, error),
    })?;

    let data = VersionedSecret::from_json(old.data())?.data.unwrap_or_default();
    // A read of version 0 returns the newest version.
    let from_version = if args.version == 0 { newest } else { args.version };
    let body = marked(derived_body(data, newest, from_version), has_references(old.data()));
    let answer = change::send(client, Request::put(&path, body)).await?;
    Ok(Report::answer(&answer, table::map(object(answer.data()))))
}

/// Returns the number of the newest version, deleted or not. Check-and-set with this number keeps a
/// rollback from overwriting a concurrent write.
async fn newest_version(client: &Client, path: &str) -> Result<u64, Failure> {
    let found = match read_raw(client, Request::get(path)).await {
        Ok(answer) => version_of(&answer),
        Err(error) => match error.refusal().and_then(|refusal| version_of(refusal.answer())) {
            Some(version) => Some(version),
            None => return Err(Failure::at(path, error)),
        },
    };
    found.ok_or_else(|| Failure::refused(format!("the server did not report the newest version at {path}")))
}
