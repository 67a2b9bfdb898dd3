//! `conclave import`: imports secrets from a file, or everything from another server.
//!
//! ```text
//! import .env secret/app             the fields of one secret, from a file
//! import aws | gcp | azure           the secrets of a cloud's store (`cloud/`)
//! import vault --from https://old    everything that a running Vault or OpenBao returns
//! import vault --snapshot FILE       everything in the storage of one (`stored/`), with a journal for the difference:
//!     mounts -> identities -> policies -> roles and users -> OIDC provider -> engines' data -> what stays behind
//! ```
//!
//! Roles and users come after policies and identities: nobody can log in before all that restricts them is there.

mod authorities;
mod batches;
mod cloud;
mod cloud_engines;
mod database;
mod engine_items;
mod identities;
mod identity_batches;
mod ids;
mod importer;
mod journal;
mod leases;
mod ledger;
mod logins;
mod mfa;
mod mount_paths;
mod mounts;
mod namespaces;
mod offboarded;
mod oidc;
mod policies;
mod policy_text;
mod progress;
mod rabbitmq;
mod remainder;
mod routed;
mod secret_ids;
mod secrets;
pub mod selection;
pub mod server;
mod settings;
mod storage;
mod stored;
mod sweep;
mod tokens;
mod transit;
mod verdict;
mod verify;

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use conclave_client::{Client, Environment, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location, Version};
use conclave_toolkit::{env_file, text_file};
use serde_json::{Map, Value, json};

use self::ids::Ids;
use self::importer::Importer;
use self::journal::Journal;
use self::offboarded::Offboarded;
use self::selection::Selection;
use self::storage::StorageArgs;
use self::verdict::Verdict;
pub use self::verify::secrets::is_equal;
use crate::command::change;
use crate::command::kv::{object, versioned_body, written};
use crate::command::kv_references::{has_references, marked, may_have, read_raw};
use crate::dev::throwaway;
use crate::local::Local;
use crate::output::{Format, Report};
use crate::session::Session;

/// The source that means another server instead of a file.
const VAULT: &str = "vault";
/// A snapshot's time is that of its packing, which comes after its last change, and is rounded.
const SNAPSHOT_LAG_MS: i64 = 5_000;
const TOKEN_FLAG: &str = "--from-token-file";
/// The variable with the other server's token, if no file contains it.
const TOKEN_VARIABLE: &str = "CONCLAVE_FROM_TOKEN";

#[derive(Args)]
#[command(override_usage = "conclave import FILE KEY\n       conclave import vault --from URL\n       \
                            conclave import vault --snapshot FILE | --storage DIR\n       \
                            conclave import aws [--region REGION]\n       conclave import gcp --project PROJECT\n       \
                            conclave import azure --from URL")]
pub struct Import {
    /// File of NAME=value lines; or the word vault, to import everything from a Vault or OpenBao; or
    /// aws, gcp or azure, to import the secrets of that cloud
    #[arg(value_name = "FILE")]
    source: String,
    /// Secret to write to, such as secret/app; its other fields are kept
    #[arg(value_name = "KEY")]
    key: Option<String>,
    /// Address of the other server, or of the key vault [default for aws and gcp: that of the cloud]
    #[arg(long, value_name = "URL")]
    from: Option<String>,
    /// File with a token of the other server that may read everything [default: the token in the variable
    /// CONCLAVE_FROM_TOKEN; else a prompt, or for gcp and azure the cloud's usual credentials]
    #[arg(long, value_name = "FILE", conflicts_with = "key")]
    from_token_file: Option<PathBuf>,
    /// PEM file with the CA certificates to trust for the other server [default: those of this system]
    #[arg(long, value_name = "FILE", conflicts_with = "key")]
    from_ca_cert: Option<PathBuf>,
    #[command(flatten)]
    stored: StorageArgs,
    /// Namespace of the snapshot or storage to import [default: the root namespace]
    #[arg(long, value_name = "PATH")]
    namespace: Option<String>,
    /// Import nothing: ask the running server at --from and this cluster, and compare their answers
    #[arg(long, requires = "from", conflicts_with_all = ["key", "overwrite", "dry_run"])]
    verify: bool,
    /// Say whether it is safe to switch: import the snapshot or storage into a throwaway node on this machine, and compare that
    /// with the running server at --from. It needs no cluster
    #[arg(long, conflicts_with_all = ["key", "overwrite", "dry_run", "verify", "forget"])]
    rehearse: bool,
    /// Import nothing: delete this cluster's journal of what came from snapshots or storage, when the move is over
    #[arg(long, conflicts_with_all = ["key", "from", "storage", "dry_run", "only", "namespace"])]
    forget: bool,
    /// Also overwrite items that exist here and differ. Without this flag, an import can be repeated, and
    /// copies only items that are new on the other server or have changed only there
    #[arg(long, conflicts_with = "key")]
    overwrite: bool,
    /// Show what would be imported and what would stay behind, and change nothing
    #[arg(long, conflicts_with = "key")]
    dry_run: bool,
    /// Import only what is at or below this path, such as secret/team, auth/approle, sys/policies or identity; may be
    /// repeated
    #[arg(long, value_name = "PATH", conflicts_with = "key")]
    only: Vec<String>,
    /// Mount or folder that gets the secrets of aws, gcp or azure [default: secret]
    #[arg(long, value_name = "PATH", conflicts_with = "key")]
    to: Option<String>,
    /// Region of aws [default: that of AWS_REGION or the profile], or of the regional secrets of gcp
    #[arg(long, conflicts_with = "key")]
    region: Option<String>,
    /// Project of gcp [default: that of GOOGLE_CLOUD_PROJECT]
    #[arg(long, conflicts_with = "key")]
    project: Option<String>,
}

impl Import {
    /// A client of the other server.
    fn running(&self, url: &str) -> Result<Client, Failure> {
        let token = token(self.from_token_file.clone(), TOKEN_FLAG, TOKEN_VARIABLE)?;
        let mut builder = Client::builder().address(url).token(token.trim()).idempotency(false);
        if let Some(file) = &self.from_ca_cert {
            builder = builder.ca_cert(file);
        }
        // The environment variables configure the target cluster, not this client.
        Ok(builder.environment(Environment::default()).build()?.without_stale_fallback())
    }

    fn in_namespace(&self, client: Client) -> Result<Client, Failure> {
        let Some(namespace) = &self.namespace else { return Ok(client) };
        Ok(client.with_header("X-Vault-Namespace", namespace)?)
    }

    fn is_partial(&self) -> bool {
        self.namespace.is_some() || !self.only.is_empty()
    }
}

pub async fn run(args: Import, session: &Session, local: &Local) -> Result<Report, Failure> {
    let is_vault = args.key.is_none() && args.source == VAULT;
    if !is_vault
        && (args.stored.path().is_some()
            || args.namespace.is_some()
            || args.verify
            || args.rehearse
            || args.forget)
    {
        return Err(Failure::usage(
            "-snapshot, -storage, -namespace, -verify, -rehearse and -forget are valid only in: conclave import vault",
        ));
    }
    if args.key.is_none() && cloud::NAMES.contains(&args.source.as_str()) {
        return from_cloud(args, session).await;
    }
    if args.to.is_some() || args.region.is_some() || args.project.is_some() {
        return Err(Failure::usage(
            "-to, -region and -project are valid only in: conclave import aws, gcp or azure",
        ));
    }
    if args.rehearse {
        return rehearse(&args, local).await;
    }
    if is_vault {
        return from_vault(args, session, local).await;
    }
    match (args.key, args.from) {
        (Some(key), None) => file(&args.source, &key, &session.client()?).await,
        (None, None) => {
            Err(Failure::usage("the secret to write to is missing: conclave import FILE secret/app"))
        }
        (_, Some(_)) => {
            Err(Failure::usage("--from is valid only in: conclave import vault --from=https://..."))
        }
    }
}

async fn from_vault(args: Import, session: &Session, local: &Local) -> Result<Report, Failure> {
    let to = session.client()?;
    if args.forget {
        return journal::forget(to).await;
    }
    let (selection, namespace) = (Selection::new(&args.only)?, args.namespace.as_deref());
    let (mut importer, shown) = match (&args.from, args.stored.path()) {
        (Some(url), _) if args.verify => {
            let from = args.running(url)?;
            check_servers(&from, &to).await?;
            return verify::run(args.in_namespace(from)?, to, selection, None).await;
        }
        (Some(_), Some(_)) => {
            return Err(Failure::usage("an import has one source: give --from, or --snapshot or --storage"));
        }
        (Some(_), None) if namespace.is_some() => {
            return Err(Failure::usage("--namespace needs --snapshot or --storage"));
        }
        (Some(url), None) => (Importer::new(args.running(url)?, to, selection), url.clone()),
        (None, Some(path)) => {
            // Before the holders of shares are asked for them.
            server::send(&to, Request::get(mounts::ENGINES.path)).await?;
            let source = Arc::new(stored::Source::new(args.stored.open(namespace, local).await?));
            let journal = Journal::load(to.clone(), source).await?;
            (Importer::of_storage(journal, to, selection), path.display().to_string())
        }
        (None, None) => {
            return Err(Failure::usage(
                "the address of the other server is missing: conclave import vault --from=https://..., or give its data with \
                 --snapshot=FILE or --storage=DIR",
            ));
        }
    };
    (importer.overwrites, importer.is_dry_run) = (args.overwrite, args.dry_run);
    let mut report = everything(importer, &shown).await?;
    if args.from.is_none() && !Verdict::of_import(&report, args.is_partial()).is_safe() {
        report.warn(
            "Clients may need what is listed as not imported. Work through that list before you switch.",
        );
    } else if args.from.is_none() && args.dry_run {
        report.warn("A dry run does not find all that the cluster would refuse: -rehearse does.");
    }
    Ok(report)
}

async fn rehearse(args: &Import, local: &Local) -> Result<Report, Failure> {
    local.require_server()?;
    let (Some(url), Some(path)) = (&args.from, args.stored.path()) else {
        return Err(Failure::usage(
            "-rehearse needs -snapshot or -storage to import, and -from to compare with",
        ));
    };
    let (from, selection) = (args.running(url)?, Selection::new(&args.only)?);
    // Before the holders of shares are asked for them.
    check_token(&from).await?;
    let source = Arc::new(stored::Source::new(args.stored.open(args.namespace.as_deref(), local).await?));
    let taken_ms = source.store.origin().taken.as_millisecond() - SNAPSHOT_LAG_MS;
    throwaway::with_node(async |to| {
        let importer = Importer::of_storage(Journal::load(to.clone(), source).await?, to.clone(), selection);
        let imported = Box::pin(everything(importer, &path.display().to_string())).await?;
        let compared =
            Box::pin(verify::run(args.in_namespace(from)?, to, Selection::new(&args.only)?, Some(taken_ms)))
                .await?;
        Ok(Verdict::of_import(&imported, args.is_partial()).report(&compared))
    })
    .await
}

async fn from_cloud(args: Import, session: &Session) -> Result<Report, Failure> {
    if args.source == "aws" && args.from_token_file.is_some() {
        return Err(Failure::usage("AWS takes no token: set AWS_PROFILE, or the variables of an access key"));
    }
    let has_token =
        args.from_token_file.is_some() || std::env::var(TOKEN_VARIABLE).is_ok_and(|token| !token.is_empty());
    let flags = cloud::Flags {
        token: has_token
            .then(|| token(args.from_token_file, TOKEN_FLAG, TOKEN_VARIABLE))
            .transpose()?
            .map(|token| token.trim().to_owned()),
        from: args.from,
        ca_cert: args.from_ca_cert,
        region: args.region,
        project: args.project,
        to: args.to.unwrap_or_else(|| "secret".to_owned()),
        only: args.only,
        overwrites: args.overwrite,
        is_dry_run: args.dry_run,
    };
    cloud::run(&args.source, flags, session.client()?).await
}

/// The other server's token.
pub fn token(file: Option<PathBuf>, flag: &str, variable: &str) -> Result<String, Failure> {
    if let Some(path) = file {
        let unusable = |why: String| Failure::usage(format!("cannot use {}: {why}", path.display()));
        return text_file::read(&path).and_then(|text| token_in(&text)).map_err(unusable);
    }
    match std::env::var(variable) {
        Ok(text) if !text.is_empty() => {
            token_in(&text).map_err(|why| Failure::usage(format!("cannot use {variable}: {why}")))
        }
        _ if crate::terminal::has_keyboard() => {
            crate::terminal::prompt_hidden("Token of the other server (will be hidden): ")
                .map_err(|error| Failure::local(format!("cannot read the token: {error}")))
        }
        _ => Err(Failure::usage(format!("the other server's token is missing: set {flag} or {variable}"))),
    }
}

/// The first line, or the token in what `az account get-access-token` prints.
fn token_in(text: &str) -> Result<String, String> {
    let text = text.trim();
    let json = serde_json::from_str::<Value>(text).unwrap_or_default();
    match json.as_str().or(json["accessToken"].as_str()).or(text.lines().next()) {
        None => Err("it is empty".to_owned()),
        Some(line) if line.starts_with('{') => Err("it is JSON without an accessToken".to_owned()),
        Some(line) => Ok(line.trim().to_owned()),
    }
}

async fn everything(mut importer: Importer, url: &str) -> Result<Report, Failure> {
    let imported = match importer.clients().0.client() {
        Some(from) => from_server(&mut importer, from).await,
        None => {
            let gone = mount_paths::check(&mut importer).await?;
            from_storage(&mut importer, gone).await
        }
    };
    let completed = match imported {
        Ok(()) => importer.selection.expect_all_found(),
        Err(failure) => {
            Err(failure.with_hint("The import stopped early. Run the command again to continue it."))
        }
    };
    let report = importer.report(url);
    if completed.is_err() {
        eprintln!("{}", report.render(Format::Table, None)?);
    }
    completed.map(|()| report)
}

async fn from_storage(importer: &mut Importer, gone: Vec<mount_paths::Gone>) -> Result<(), Failure> {
    if let Some(journal) = importer.journal.as_mut().filter(|_| !importer.is_dry_run) {
        journal.begin().await?;
    }
    if importer.is_dry_run && importer.overwrites {
        importer.note("-overwrite also replaces secrets and identities that were changed only here, which a dry run cannot list");
    }
    mount_paths::remove(importer, gone).await?;
    import_all(importer).await?;
    // Last, because quotas would slow the import down.
    settings::all(importer).await?;
    if let Some(journal) = &mut importer.journal {
        journal.drop_intents().await?;
    }
    importer.sweep("").await?;
    if let Some(journal) = &mut importer.journal {
        if !importer.is_dry_run {
            journal.finish().await?;
        }
        importer.balance = Some(importer.ledger.balance(&journal.source, &importer.selection)?);
        let dropped = journal.source.dropped_policies().clone();
        for name in dropped {
            importer.note(format!("the policy name {name:?}: it is left out, since no policy has it there, and none can have it here"));
        }
    }
    Ok(())
}

async fn from_server(importer: &mut Importer, from: &Client) -> Result<(), Failure> {
    check_servers(from, &importer.to).await?;
    import_all(importer).await?;
    remainder::all(importer).await
}

async fn check_servers(from: &Client, to: &Client) -> Result<(), Failure> {
    let status = async |client: &Client| client.send(Request::get("sys/seal-status")).await;
    let (source, target) = (status(from).await?, status(to).await?);
    if source.body()["cluster_id"].is_string() && source.body()["cluster_id"] == target.body()["cluster_id"] {
        return Err(Failure::usage(
            "both addresses belong to the same cluster: --from must be the old server, and VAULT_ADDR or \
             -address the new one",
        ));
    }
    check_token(from).await
}

async fn check_token(from: &Client) -> Result<(), Failure> {
    // Every valid token may read this, whatever its policies are.
    match from.send(Request::get("sys/internal/ui/mounts")).await {
        Err(error) if error.status() == Some(403) => {
            Err(Failure::usage("the other server does not accept the token: it is wrong, or has expired"))
        }
        Err(error) if matches!(error.status(), None | Some(503)) => Err(error.into()),
        _ => Ok(()),
    }
}

async fn import_all(importer: &mut Importer) -> Result<(), Failure> {
    importer.offboarded = Offboarded::load(&importer.to).await?;
    namespaces::load_claims(importer).await?;
    let auth_mounts = mounts::all(importer, mounts::AUTH).await?;
    let engines = mounts::all(importer, mounts::ENGINES).await?;
    let mut ids = Ids::load(importer).await?;
    identities::all(importer, &mut ids).await?;
    // Policies must be rewritten for the IDs that were just generated.
    if importer.has_new_ids {
        ids = Ids::load(importer).await?;
    }
    let only_paths = namespaces::own_paths(importer, [&engines, &auth_mounts]);
    policies::all(importer, &ids, only_paths.as_deref()).await?;
    namespaces::claim(importer).await?;
    namespaces::report_reach(importer, [&engines, &auth_mounts]).await?;
    identity_batches::all(importer, &ids).await?;
    mfa::all(importer, &ids).await?;
    for mount in &auth_mounts {
        logins::all(importer, mount).await?;
    }
    oidc::all(importer, &ids).await?;
    for mount in &engines {
        match mount.kind.as_str() {
            "database" => database::all(importer, mount).await?,
            "aws" | "kubernetes" => cloud_engines::all(importer, mount).await?,
            "rabbitmq" => rabbitmq::all(importer, mount).await?,
            "pki" => authorities::pki(importer, mount).await?,
            "ssh" => authorities::ssh(importer, mount).await?,
            "transit" => transit::all(importer, mount).await?,
            "totp" => engine_items::totp_keys(importer, mount).await?,
            _ => secrets::all(importer, mount).await?,
        }
    }
    tokens::all(importer).await?;
    engine_items::note_hold(importer).await
}

/// Why a secrets engine of this type cannot be imported; `None`: it can.
fn engine_obstacle(kind: &str) -> Option<&'static str> {
    (!matches!(
        kind,
        "kv" | "generic"
            | "aws"
            | "kubernetes"
            | "database"
            | "rabbitmq"
            | "pki"
            | "ssh"
            | "transit"
            | "totp"
    ))
    .then_some("this server has no such secrets engine: keep using the other server for it")
}

/// Writes the fields in the file, and creates the secret if it does not exist.
async fn file(path: &str, key: &str, client: &Client) -> Result<Report, Failure> {
    let fields = env_file::read(path.as_ref())?.values;
    if fields.is_empty() {
        return Err(Failure::usage(format!("{path} contains no NAME=value line")));
    }
    let location = Location::find(client, None, key).await?.with_key()?;
    let path = location.path(Kind::Data);
    let present = read_raw(client, Request::get(&path)).await;
    let refers = present.as_ref().is_ok_and(|answer| has_references(answer.data()));
    if refers && may_have(&fields) {
        return Err(Failure::refused(format!(
            "{path} has references, and the file has text that could become one: use 'conclave kv edit'"
        )));
    }
    let (before, version) = match present {
        Ok(answer) if location.version() == Version::One => (object(answer.data()).clone(), 0),
        Ok(answer) => {
            let version = answer.data()["metadata"]["version"].as_u64().unwrap_or_default();
            (object(&answer.data()["data"]).clone(), version)
        }
        Err(error) => match error.refusal().filter(|refusal| refusal.status() == 404) {
            // The response for a deleted version contains its number.
            Some(refusal) => {
                (Map::new(), refusal.answer().data()["metadata"]["version"].as_u64().unwrap_or_default())
            }
            None => return Err(Failure::at(&path, error)),
        },
    };
    let mut merged = before;
    merged.extend(fields);
    match location.version() {
        Version::One => {
            client.send(Request::put(&path, Value::Object(merged))).await?;
            Ok(Report::done(format!("Success! Data written to: {path}")))
        }
        Version::Two => {
            let body = marked(versioned_body(merged, Some(version)), refers);
            let answer = change::send(client, Request::put(&path, body)).await?;
            Ok(written(&path, &answer))
        }
    }
}

/// A request body of some members. Missing policies become an empty list, which removes the old ones.
fn body<const COUNT: usize>(members: [(&str, &Value); COUNT]) -> Value {
    let mut body = Map::new();
    for (name, value) in members {
        match value {
            Value::Null if name == "policies" => body.insert(name.to_owned(), json!([])),
            Value::Null => None,
            value => body.insert(name.to_owned(), value.clone()),
        };
    }
    Value::Object(body)
}

#[cfg(test)]
mod tests {
    use super::token_in;

    #[test]
    fn a_token_is_taken_as_the_clouds_commands_print_it() {
        for text in
            ["t.1\n", " t.1\nmore", "\"t.1\"\n", "{\n  \"accessToken\": \"t.1\",\n  \"tenant\": \"a\"\n}\n"]
        {
            assert_eq!(token_in(text).as_deref(), Ok("t.1"), "{text}");
        }
        for text in ["\n", "{\"token\": \"canary\"}"] {
            assert!(!token_in(text).unwrap_err().contains("canary"));
        }
    }
}
