//! `import aws`, `gcp` and `azure`: copies the secrets of a cloud's store into a KV mount, with their versions, labels and tags.
//!
//! Each cloud's module reads a [`Secret`]. The cluster compares it with what it has, and writes it in one step (`import/`).

mod aws;
mod azure;
mod gcp;
mod source;

use std::collections::BTreeMap;
use std::path::PathBuf;

use conclave_client::{Client, Request};
use conclave_proto::path::SecretPath;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location};
use futures::stream::{self, StreamExt as _};
use serde_json::{Value, json};

use self::source::{Options, Secret, Store};
use super::importer::{DIFFERS, ImportError, Importer, text};
use super::selection::Selection;
use crate::output::{Format, Report};

/// The words that mean a cloud instead of a file.
pub const NAMES: [&str; 3] = ["aws", "gcp", "azure"];
/// Secrets that are copied concurrently: few enough for the clouds' quotas.
const CONCURRENCY: usize = 8;
/// Maximum size of a secret's values, in bytes: one request must hold all of them, also where a text is kept beside its fields.
const VALUES_BYTES_MAX: usize = 1_500_000;

/// The command's flags.
pub struct Flags {
    pub from: Option<String>,
    pub token: Option<String>,
    pub ca_cert: Option<PathBuf>,
    pub region: Option<String>,
    pub project: Option<String>,
    pub to: String,
    pub only: Vec<String>,
    pub overwrites: bool,
    pub is_dry_run: bool,
}

pub async fn run(cloud: &str, mut flags: Flags, client: Client) -> Result<Report, Failure> {
    for (flag, is_given, clouds) in [
        ("-project", flags.project.is_some(), &["gcp"][..]),
        ("-region", flags.region.is_some(), &["aws", "gcp"]),
    ] {
        if is_given && !clouds.contains(&cloud) {
            return Err(Failure::usage(format!("{flag} is not valid in: conclave import {cloud}")));
        }
    }
    let (from, token, ca_cert) = (flags.from.take(), flags.token.take(), flags.ca_cert.take());
    let options = Options { from, token, ca_cert, region: flags.region.take() };
    match cloud {
        "aws" => copy(&aws::SecretsManager::new(options, &client).await?, &flags, client).await,
        "gcp" => copy(&gcp::SecretManager::new(options, flags.project.take())?, &flags, client).await,
        _ => copy(&azure::KeyVault::new(options)?, &flags, client).await,
    }
}

async fn copy(store: &impl Store, flags: &Flags, client: Client) -> Result<Report, Failure> {
    let folder = Location::find(&client, None, &flags.to).await?.versioned()?;
    // Only its counts and lists are used: the source is no Vault.
    let mut importer = Importer::new(client.clone(), client.clone(), Selection::new(&flags.only)?);
    importer.is_dry_run = flags.is_dry_run;
    let completed = match copy_all(store, flags, (&client, &folder), &mut importer).await {
        Ok(()) => importer.selection.expect_all_found(),
        Err(failure) => {
            Err(failure.with_hint("The import stopped early. Run the command again to continue it."))
        }
    };
    let report = importer.report(&store.shown());
    if completed.is_err() {
        eprintln!("{}", report.render(Format::Table, None)?);
    }
    completed.map(|()| report)
}

async fn copy_all(
    store: &impl Store,
    flags: &Flags,
    (client, folder): (&Client, &Location),
    importer: &mut Importer,
) -> Result<(), Failure> {
    let below = folder.key().trim_end_matches('/');
    let mut listed: BTreeMap<String, Value> = store.list().await.map_err(|error| match error {
        ImportError::Item(message) => Failure::refused(format!("cannot list the secrets: {message}")),
        ImportError::Fatal(failure) => failure,
    })?;
    let place = |name: &str| folder.at(format!("{below}/{name}").trim_start_matches('/'));
    listed.retain(|name, _| importer.selection.selects(&place(name).shown()));
    let copies = listed.iter().map(|(name, entry)| async move {
        let place = place(name);
        let copied = async {
            // A name such as `a/../b` must not lead to another path.
            SecretPath::parse(name)
                .map_err(|error| ImportError::Item(format!("its name is no path here: {error}")))?;
            write(client, &place, flags, store.read(name, entry).await?).await
        };
        (place.shown(), copied.await)
    });
    let mut copies = stream::iter(copies).buffered(CONCURRENCY);
    while let Some((path, copied)) = copies.next().await {
        let Some((outcome, secret)) = importer.or_skip(&path, copied.map(Some))? else { continue };
        match outcome.as_str() {
            "imported" => importer.count_written("secrets", &path),
            "same" => importer.count("secrets as they were"),
            _ => importer.skip(format!("{path}: {DIFFERS}")),
        }
        for left in secret.left {
            importer.skip(format!("{path}: {left}"));
        }
    }
    Ok(())
}

/// Returns what the cluster has done with the secret.
async fn write(
    client: &Client,
    place: &Location,
    flags: &Flags,
    mut secret: Secret,
) -> Result<(String, Secret), ImportError> {
    secret.limit_values(VALUES_BYTES_MAX);
    let body = json!({ "secret": secret, "overwrite": flags.overwrites, "dry_run": flags.is_dry_run });
    let answer =
        client.send(Request::post(place.path(Kind::Import), body).query("action", "import:Secret")).await?;
    if let Some(dropped @ 1..) = answer.data()["dropped_versions"].as_u64() {
        secret.left.push(format!("its {dropped} oldest versions: max_versions keeps no more"));
    }
    Ok((text(&answer.data()["outcome"]).to_owned(), secret))
}
