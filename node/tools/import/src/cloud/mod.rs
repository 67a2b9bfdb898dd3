//! `import aws`, `gcp` and `azure`: copies the secrets of a cloud's store into a KV mount, with their versions, labels and tags.
//!
//! Each cloud's module reads a `Secret`. The cluster compares it with its own, and writes it in one step
//! (`import/`). So that an import can resume, a run begins with the secrets that the target lacks, and reads
//! no values of a secret whose listing is unchanged.
//!
//! A version that cannot be read counts as destroyed, unless an earlier import has brought its value.
//! Google's quota allows about 600 secrets a minute.

mod aws;
mod azure;
mod gcp;
mod source;

use std::collections::BTreeMap;
use std::path::PathBuf;

use conclave_client::{Client, Request};
use conclave_proto::path::SecretPath;
use conclave_schema::{Choice, OneOf, Response};
use conclave_toolkit::counted;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::mount::{Kind, Location};
use futures::stream::{self, StreamExt as _};
use serde_json::{Value, json};

use self::source::{Options, Secret, Store, Version};
use crate::error::ImportError;
use crate::importer::{DIFFERS, Importer};
use crate::json::lenient;
use crate::report::Report;
use crate::selection::Selection;
use crate::server::Writer;

/// The arguments that name a cloud instead of a file.
pub const NAMES: [&str; 3] = ["aws", "gcp", "azure"];
/// Number of secrets that are copied concurrently. It is low enough for the clouds' quotas.
const CONCURRENCY: usize = 8;
/// Maximum size of a secret's values, in bytes. One request must hold all of them, even if a value is stored
/// twice: as text, and as its fields.
const VALUES_BYTES_MAX: usize = 1_500_000;

/// How a secret compares with the cluster's, and whether it was written.
#[derive(Clone, Copy, PartialEq, Eq, Choice)]
enum Outcome {
    New,
    Same,
    Imported,
    Differs,
}

#[derive(Response)]
struct ImportResponse {
    outcome: OneOf<Outcome>,
    dropped_versions: u64,
}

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

    let options = Options {
        from: flags.from.take(),
        token: flags.token.take(),
        ca_cert: flags.ca_cert.take(),
        region: flags.region.take(),
    };
    match cloud {
        "aws" => copy(&aws::SecretsManager::new(options, &client).await?, &flags, client).await,
        "gcp" => copy(&gcp::SecretManager::new(options, flags.project.take())?, &flags, client).await,
        _ => copy(&azure::KeyVault::new(options)?, &flags, client).await,
    }
}

async fn copy(store: &impl Store, flags: &Flags, client: Client) -> Result<Report, Failure> {
    let folder = Location::find(&client, None, &flags.to).await?.versioned()?;
    // The source is no Vault, so only the importer's counts and lists are used.
    let mut importer = Importer::new(client.clone(), client.clone(), Selection::new(&flags.only)?);
    importer.is_dry_run = flags.is_dry_run;
    let copied = copy_all(store, flags, (&client, &folder), &mut importer).await;
    importer.finish(&store.shown(), copied)
}

async fn copy_all(
    store: &impl Store,
    flags: &Flags,
    (client, folder): (&Client, &Location),
    importer: &mut Importer,
) -> Result<(), Failure> {
    let below = folder.key().trim_end_matches('/');
    let place = |name: &str| folder.at(format!("{below}/{name}").trim_start_matches('/'));
    let mut listed = Vec::from_iter(list(store).await?);
    listed.retain(|(name, _)| importer.selection.selects(&place(name).shown()));
    eprintln!("Found {} at {}", counted(listed.len() as u64, "secret"), store.shown());

    let writer = &importer.writer.clone();
    let mut was_refused = false;
    // The first pass copies the new secrets, and puts the others back into `listed` for the second.
    for only_new in [true, false] {
        let copies = std::mem::take(&mut listed).into_iter().map(|(name, entry)| async move {
            let transfer = Transfer { writer, flags, place: place(&name), name, entry };
            (transfer.run(store, only_new).await, transfer)
        });
        // Keep the order. Otherwise later secrets could use up the cloud's quota each time that it is renewed,
        // while an earlier secret keeps waiting.
        let mut copies = stream::iter(copies).buffered(CONCURRENCY);
        while let Some((copied, transfer)) = copies.next().await {
            let path = transfer.place.shown();
            if matches!(copied, Ok(None)) {
                listed.push((transfer.name, transfer.entry));
            }
            was_refused |= copied.is_err();

            let Some((outcome, left)) = importer.or_skip(&path, copied)? else { continue };
            match outcome.known() {
                Some(Outcome::Imported) => importer.count_written("secrets", &path),
                Some(Outcome::Same) => importer.count("secrets as they were"),
                _ => importer.skip(format!("{path}: {DIFFERS}")),
            }
            for line in left {
                importer.skip(format!("{path}: {line}"));
            }
        }
    }

    // A revoked session, a firewall or an expired token at the target causes the same error as one refused
    // secret. Check both sides again, so that such a general failure stops the import.
    if was_refused {
        list(store).await?;
        Location::find(client, None, &flags.to).await?;
    }
    Ok(())
}

async fn list<S: Store>(store: &S) -> Result<BTreeMap<String, S::Entry>, Failure> {
    store.list().await.map_err(|error| match error {
        ImportError::Item(message) => Failure::refused(format!("cannot list the secrets: {message}")),
        ImportError::Fatal(failure) => failure,
    })
}

/// The import of one secret.
struct Transfer<'a, E> {
    writer: &'a Writer,
    flags: &'a Flags,
    place: Location,
    name: String,
    /// The secret's entry in the cloud's list.
    entry: E,
}

impl<E> Transfer<'_, E> {
    /// Imports the secret. Returns the cluster's outcome, and the report's lines for what is left behind.
    /// Returns `None` if `only_new` is set and the secret is not new.
    async fn run(
        &self,
        store: &impl Store<Entry = E>,
        only_new: bool,
    ) -> Result<Option<(OneOf<Outcome>, Vec<String>)>, ImportError> {
        // A name such as `a/../b` must not lead to another path.
        SecretPath::parse(&self.name)
            .map_err(|error| ImportError::item(format!("its name is not a valid path here: {error}")))?;
        if only_new && self.compare("").await? != Outcome::New {
            return Ok(None);
        }

        let mut secret = store.describe(&self.name, &self.entry).await?;
        let listing = secret.listing();
        let left_before = secret.left.len();
        if !only_new && self.compare(&listing).await? == Outcome::Same {
            return Ok(Some((Outcome::Same.into(), secret.left)));
        }

        let unread = self.read_values(store, &mut secret).await?;
        secret.limit_values(VALUES_BYTES_MAX);
        let body = json!({
            "secret": secret,
            "unread": unread,
            // If a value is missing, the digest of the listing is not stored. The next run then does not skip
            // the secret as unchanged, but tries the value again.
            "listing": (secret.left.len() == left_before).then_some(listing),
            "overwrite": self.flags.overwrites,
            "dry_run": self.flags.is_dry_run,
        });
        let answer = self.send(body).await?;

        let dropped = answer.dropped_versions;
        if dropped > 0 {
            secret.left.push(format!("its {dropped} oldest versions: max_versions keeps no more"));
        }
        Ok(Some((answer.outcome, secret.left)))
    }

    /// Reads the values and sorts the versions. Returns the indexes of the versions that could not be read,
    /// and fails if none could be.
    async fn read_values(
        &self,
        store: &impl Store<Entry = E>,
        secret: &mut Secret,
    ) -> Result<Vec<usize>, ImportError> {
        for version in secret.versions.iter_mut().filter(|version| !version.is_unavailable) {
            let name = if version.id.is_empty() { version.number.to_string() } else { version.id.clone() };
            let name = version.labels.iter().fold(name, |name, label| format!("{name} ({label})"));
            let why = match store.read_value(&self.name, &self.entry, version).await {
                Ok(()) if version.has_value() => continue,
                Ok(()) => "the answer has no value".to_owned(),
                Err(ImportError::Item(cause)) => cause.to_string(),
                Err(fatal) => return Err(fatal),
            };
            secret.left.push(format!("its version {name}: {why}"));
        }

        secret.versions.sort_by_key(|version| (version.number, version.created_ms, version.rank));
        let unread = secret
            .versions
            .iter()
            .enumerate()
            .filter(|(_, version)| !version.is_unavailable && !version.has_value());
        let unread: Vec<usize> = unread.map(|(index, _)| index).collect();

        let has_value = secret.versions.iter().any(Version::has_value);
        if !has_value
            && !unread.is_empty()
            && let Some(last) = secret.left.last()
        {
            return Err(ImportError::item(format!("no value can be read, such as {last}")));
        }
        Ok(unread)
    }

    /// Asks the cluster whether the secret is `new`, or the `same` as at the last import. `listing` is the
    /// digest from [`Secret::listing`].
    async fn compare(&self, listing: &str) -> Result<OneOf<Outcome>, ImportError> {
        Ok(self.send(json!({ "listing": listing })).await?.outcome)
    }

    async fn send(&self, body: Value) -> Result<ImportResponse, conclave_client::Error> {
        let request = Request::post(self.place.path(Kind::Import), body).query("action", "import:Secret");
        Ok(lenient(self.writer.send(request).await?.data()))
    }
}
