//! `conclave import`: imports secrets from a file, or everything from another server.
//!
//! ```text
//! import .env secret/app             the fields of one secret, from a file
//! import aws | gcp | azure           the secrets of a cloud's store (`cloud/`)
//! import vault --from https://old    everything that a running Vault or OpenBao returns:
//!     mounts -> identities -> policies -> roles and users -> OIDC provider -> engines' data -> what stays behind
//! ```
//!
//! Roles and users come after policies and identities: nobody can log in before all that restricts them is there.

mod authorities;
mod cloud;
mod cloud_engines;
mod database;
mod identities;
mod ids;
mod importer;
mod logins;
mod mounts;
mod oidc;
mod policies;
mod policy_text;
mod rabbitmq;
mod remainder;
mod secrets;
mod selection;
mod transit;

use std::io::IsTerminal as _;
use std::path::PathBuf;

use clap::Args;
use conclave_client::{Client, Environment, Request};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location, Version};
use conclave_toolkit::{env_file, text_file};
use serde_json::{Map, Value, json};

use self::ids::Ids;
use self::importer::Importer;
use self::selection::Selection;
use crate::command::kv::{object, versioned_body, written};
use crate::output::{Format, Report};
use crate::session::Session;

/// The source that means another server instead of a file.
const VAULT: &str = "vault";
/// The variable with the other server's token, if no file contains it.
const TOKEN_VARIABLE: &str = "CONCLAVE_FROM_TOKEN";

#[derive(Args)]
#[command(override_usage = "conclave import FILE KEY\n       conclave import vault --from URL\n       \
                            conclave import aws [--region REGION]\n       conclave import gcp --project PROJECT\n       \
                            conclave import azure --from URL")]
pub struct Import {
    /// File of NAME=value lines; or the word vault, to import everything from a running Vault or OpenBao; or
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

pub async fn run(args: Import, session: &Session) -> Result<Report, Failure> {
    if args.key.is_none() && cloud::NAMES.contains(&args.source.as_str()) {
        return from_cloud(args, session).await;
    }
    if args.to.is_some() || args.region.is_some() || args.project.is_some() {
        return Err(Failure::usage(
            "-to, -region and -project are valid only in: conclave import aws, gcp or azure",
        ));
    }
    match (args.key, args.from) {
        (None, Some(url)) if args.source == VAULT => {
            let token = token(args.from_token_file)?;
            let mut builder = Client::builder().address(&url).token(token.trim()).idempotency(false);
            if let Some(file) = args.from_ca_cert {
                builder = builder.ca_cert(file);
            }
            // The environment variables configure the target cluster, not this client.
            let from = builder.environment(Environment::default()).build()?;
            let mut importer = Importer::new(from, session.client()?, Selection::new(&args.only)?);
            (importer.overwrites, importer.is_dry_run) = (args.overwrite, args.dry_run);
            everything(importer, &url).await
        }
        (None, None) if args.source == VAULT => Err(Failure::usage(
            "the address of the other server is missing: conclave import vault --from=https://...",
        )),
        (Some(key), None) => file(&args.source, &key, &session.client()?).await,
        (None, None) => {
            Err(Failure::usage("the secret to write to is missing: conclave import FILE secret/app"))
        }
        (_, Some(_)) => {
            Err(Failure::usage("--from is valid only in: conclave import vault --from=https://..."))
        }
    }
}

async fn from_cloud(args: Import, session: &Session) -> Result<Report, Failure> {
    if args.source == "aws" && args.from_token_file.is_some() {
        return Err(Failure::usage("AWS takes no token: set AWS_PROFILE, or the variables of an access key"));
    }
    let has_token =
        args.from_token_file.is_some() || std::env::var(TOKEN_VARIABLE).is_ok_and(|token| !token.is_empty());
    let flags = cloud::Flags {
        token: has_token
            .then(|| token(args.from_token_file))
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
fn token(file: Option<PathBuf>) -> Result<String, Failure> {
    if let Some(path) = file {
        let unusable = |why: String| Failure::usage(format!("cannot use {}: {why}", path.display()));
        return text_file::read(&path).and_then(|text| token_in(&text)).map_err(unusable);
    }
    match std::env::var(TOKEN_VARIABLE) {
        Ok(text) if !text.is_empty() => {
            token_in(&text).map_err(|why| Failure::usage(format!("cannot use {TOKEN_VARIABLE}: {why}")))
        }
        _ if std::io::stdin().is_terminal() => {
            rpassword::prompt_password("Token of the other server (will be hidden): ")
                .map_err(|error| Failure::local(format!("cannot read the token: {error}")))
        }
        _ => Err(Failure::usage(format!(
            "the other server's token is missing: set --from-token-file or {TOKEN_VARIABLE}"
        ))),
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
    let completed = match import_all(&mut importer).await {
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

async fn import_all(importer: &mut Importer) -> Result<(), Failure> {
    let (from, to) = importer.clients();
    let status = async |client: Client| client.send(Request::get("sys/seal-status")).await;
    let (source, target) = (status(from).await?, status(to).await?);
    if source.body()["cluster_id"].is_string() && source.body()["cluster_id"] == target.body()["cluster_id"] {
        return Err(Failure::usage(
            "both addresses belong to the same cluster: --from must be the old server, and VAULT_ADDR or \
             -address the new one",
        ));
    }
    // Every valid token may read this, whatever its policies are.
    let mounts = importer.clients().0.send(Request::get("sys/internal/ui/mounts")).await;
    if mounts.is_err_and(|error| error.refusal().is_some_and(|refusal| refusal.status() == 403)) {
        return Err(Failure::usage(
            "the other server does not accept the token: it is wrong, or has expired",
        ));
    }
    let auth_mounts = mounts::all(importer, mounts::AUTH, logins::obstacle).await?;
    let mut ids = Ids::load(importer).await?;
    identities::all(importer, &mut ids).await?;
    // Policies must be rewritten for the IDs that were just generated.
    if importer.has_new_ids {
        ids = Ids::load(importer).await?;
    }
    policies::all(importer, &ids).await?;
    for mount in &auth_mounts {
        logins::all(importer, mount).await?;
    }
    oidc::all(importer, &ids).await?;
    for mount in &mounts::all(importer, mounts::ENGINES, engine_obstacle).await? {
        match mount.kind.as_str() {
            "database" => database::all(importer, mount).await?,
            "aws" | "kubernetes" => cloud_engines::all(importer, mount).await?,
            "rabbitmq" => rabbitmq::all(importer, mount).await?,
            "pki" => authorities::pki(importer, mount).await?,
            "ssh" => authorities::ssh(importer, mount).await?,
            "transit" => transit::all(importer, mount).await?,
            "totp" => remainder::totp_keys(importer, mount).await?,
            _ => secrets::all(importer, mount).await?,
        }
    }
    remainder::all(importer).await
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
    let (before, version) = match client.send(Request::get(&path)).await {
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
            let answer = client.send(Request::put(&path, versioned_body(merged, Some(version)))).await?;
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
