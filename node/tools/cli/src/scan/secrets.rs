//! Finds and reads the key-value secrets that the caller may read.
//!
//! The scan asks for the caller's rights first, because refused reads would look like an attack in the audit
//! log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use conclave_api::kv::{
    EarlierValues, FingerprintedValue, FolderRequest, SecretReport, VersionedSecret, is_ignored_by_scans,
};
use conclave_api::policy::{CapabilitiesRequest, ResultantAcl, ResultantRule};
use conclave_api::system::{MountInfo, VisibleMounts};
use conclave_client::{Client, Error, ErrorCode, Method, Outcome, Request};
use conclave_proto::path::SecretPath;
use conclave_scan::{Fingerprint, Matcher};
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::{lenient, object};
use conclave_toolkit::mount::{Location, Version};
use futures::StreamExt as _;
use serde_json::{Map, Value};

use super::some_of;
use crate::command::common::folders::{kv_version, secrets_below};
use crate::command::common::pages::{Pages, items};
use crate::session::Session;
use crate::terminal::quoted;

/// Time limit for the cluster's first answer, unless `-timeout` is given. It is short because a commit waits
/// for it.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const READS_AT_ONCE: usize = 32;
/// The server's maximum number of paths in one request for capabilities.
const PATHS_AT_ONCE: usize = 1_000;
const SECRETS_MAX: usize = 100_000;

/// The secrets that a scan looks for. The type has no `Debug`, since it holds values.
#[derive(Default)]
pub struct Known {
    pub matcher: Matcher,
    /// The secret's path and the field's name for each value in the matcher, indexed by the value's number.
    pub fields: Vec<(String, String)>,
    /// The leaked and the replaced values, indexed by the numbers of their fingerprints.
    pub earlier: Vec<FingerprintedValue>,
    /// Whether the cluster has refused to tell those, as one of an earlier release does.
    pub lacks_earlier: bool,
    /// The paths of all secrets that were read.
    pub secrets: Vec<String>,
    /// The number of secrets that the caller may list, but not read.
    pub denied: u64,
    /// The path and the key name for each key of the secrets that the caller may not read, indexed as `fields` is.
    pub key_names: Vec<(String, String)>,
    /// The number of values that are too short or too ordinary to look for.
    pub ordinary: u64,
    pub warnings: Vec<String>,
    /// For each folder that was given by a former name, the present paths of its secrets.
    moved: BTreeMap<String, BTreeSet<String>>,
}

/// The key-value mounts, and whether each has versions.
struct Mounts(BTreeMap<String, bool>);

/// A secret or folder.
struct Place<'a> {
    mount: &'a str,
    key: &'a str,
    is_versioned: bool,
}

impl Known {
    /// Reads the secrets at or below the paths in `only`, or all if there are none. After a failure, `self`
    /// keeps the secrets that were read until then.
    pub async fn read(&mut self, session: &Session, only: &[String]) -> Result<(), Failure> {
        let client = session.client()?.with_fast_failover();
        let limit = session.environment()?.timeout.unwrap_or(FIRST_ANSWER_TIMEOUT);
        let mounts = tokio::time::timeout(limit, Mounts::read(&client)).await.map_err(|_| {
            Failure::refused(format!("No answer within {} s: set -timeout to wait longer", limit.as_secs()))
        })??;

        let paths = self.paths(&client, &mounts, only).await?;
        let places = paths.iter().filter_map(|path| mounts.place(path)).collect();
        let (readable, mut denied) = by_right(&client, places, "data", "read").await?;
        if readable.len() > SECRETS_MAX {
            return Err(Failure::usage(format!(
                "you may read more than {SECRETS_MAX} secrets: choose some with -only"
            )));
        }

        let client = &client;
        let reads = readable.iter().map(|place| async move { (place.shown(), place.fields(client).await) });
        let mut reads = futures::stream::iter(reads).buffered(READS_AT_ONCE);
        let mut refused = Vec::new();
        while let Some((path, fields)) = reads.next().await {
            match fields {
                Ok(fields) => self.add(&path, &fields),
                Err(error) if error.is_missing() => {}
                Err(error) if concerns_one_secret(&error) => refused.push(path),
                Err(error) => return Err(error.into()),
            }
        }
        if !refused.is_empty() {
            self.warnings
                .push(format!("not looked for, since they could not be read: {}", some_of(&refused)));
        }

        // The paths in `only` were merely tried as secrets and need not exist, so they do not count as
        // denied.
        denied.retain(|place| only.iter().all(|top| top.trim_matches('/') != place.shown()));
        self.read_key_names(client, denied).await?;
        self.read_fingerprints(client, &mounts, only).await
    }

    /// Reads the fingerprints of leaked values, and of the values that the secrets at or below `only` had earlier.
    async fn read_fingerprints(
        &mut self,
        client: &Client,
        mounts: &Mounts,
        only: &[String],
    ) -> Result<(), Failure> {
        let mut folders = Vec::from_iter(only.iter().map(|path| path.trim_matches('/')));
        folders.retain(|folder| folder.is_empty() || mounts.has_folder(folder));
        if only.is_empty() {
            folders.push("");
        }

        let mut seen = BTreeSet::new();
        for folder in folders {
            let request = Request::get("sys/secrets/fingerprints").query("path", folder).long_running();
            let listed = match client.send(request).await {
                Err(error) if error.is_missing() || concerns_one_secret(&error) => {
                    self.lacks_earlier = true;
                    continue;
                }
                answer => EarlierValues::from_json(answer?.data())?,
            };
            if listed.truncated {
                self.warnings.push(
                    "not all replaced values are looked for: choose some secrets with -only".to_owned(),
                );
            }

            for value in listed.values {
                let new = value.fingerprints.iter().filter(|text| seen.insert((*text).clone()));
                let mut all = Vec::from_iter(new.filter_map(|text| Fingerprint::parse(text)));
                // A value that is still current somewhere is reported once, as that.
                all.retain(|fingerprint| !self.matcher.has(fingerprint));
                if !all.is_empty() {
                    all.into_iter().for_each(|one| self.matcher.add_fingerprint(self.earlier.len(), one));
                    self.earlier.push(value);
                }
            }
        }
        Ok(())
    }

    /// Reads the key names of the secrets whose values the caller may not read. A developer may not read
    /// production's values, but the names of its keys are enough to recognise a `.env.production`.
    async fn read_key_names(&mut self, client: &Client, mut denied: Vec<Place<'_>>) -> Result<(), Failure> {
        self.denied = denied.len() as u64;
        denied.retain(|place| place.is_versioned);
        let (places, _) = by_right(client, denied, "subkeys", "read").await?;

        let reads = places
            .iter()
            .take(SECRETS_MAX)
            .map(|place| async move { (place, client.send(Request::get(place.api_path("subkeys"))).await) });
        let mut reads = futures::stream::iter(reads).buffered(READS_AT_ONCE);
        while let Some((place, answer)) = reads.next().await {
            let answer = match answer {
                Err(error) if error.is_missing() || concerns_one_secret(&error) => continue,
                answer => answer?,
            };

            // A project's secrets are at PROJECT/ENVIRONMENT, or below.
            let Some(environment) = place.key.split('/').nth(1) else { continue };
            for name in object(&answer.data()["subkeys"]).keys() {
                self.matcher.add_name(self.key_names.len(), environment, name);
                self.key_names.push((place.shown(), name.clone()));
            }
        }
        Ok(())
    }

    /// Fails unless a secret was read for each path in `only`. With a mistyped `-only`, every file would seem
    /// clean.
    pub fn require(&self, only: &[String]) -> Result<(), Failure> {
        let is_read = |top: &str| {
            let moved = self.moved.get(top.trim_matches('/'));
            let has_moved = |path: &str| moved.is_some_and(|paths| paths.contains(path));
            top == "/" || self.secrets.iter().any(|path| is_below(path, top) || has_moved(path))
        };
        let Some(top) = only.iter().find(|top| !is_read(top)) else { return Ok(()) };
        Err(Failure::usage(format!("-only={} has no secret that you may read", quoted(top))).with_hint(
            "Give the path with its mount, as in secret/PROJECT/dev. To change a hook: conclave scan -install-hook",
        ))
    }

    fn add(&mut self, path: &str, fields: &Map<String, Value>) {
        self.secrets.push(path.to_owned());
        for (name, value) in fields {
            if self.matcher.add(self.fields.len(), name, value) {
                self.fields.push((path.to_owned(), name.clone()));
            } else {
                self.ordinary += 1;
            }
        }
    }

    /// Returns the paths of the secrets that the caller may list, and of those that their policies or `only`
    /// spell out.
    async fn paths(
        &mut self,
        client: &Client,
        mounts: &Mounts,
        only: &[String],
    ) -> Result<BTreeSet<String>, Failure> {
        let only: Vec<&str> = only.iter().map(|path| path.trim_matches('/')).collect();
        let mut paths = BTreeSet::new();
        for folder in if only.is_empty() { &[""][..] } else { &only[..] } {
            if !folder.is_empty() && !mounts.has_folder(folder) {
                continue;
            }

            let question = (Method::Get, "sys/secrets/report");
            let request = FolderRequest { path: Some((*folder).to_owned()) };
            let listed = Pages::ask(client, question, request.to_body(), "secrets").await?;
            let secrets = SecretReport::from_json(&listed.data)?.secrets;
            if secrets.is_empty() {
                paths.insert((*folder).to_owned());
                paths.extend(list_folder(client, mounts, folder).await?);
            }
            let moved = secrets.iter().map(|secret| &secret.path).filter(|path| !is_below(path, folder));
            self.moved.insert((*folder).to_owned(), moved.cloned().collect());
            paths.extend(secrets.into_iter().filter(|secret| !secret.deleted).map(|secret| secret.path));
        }

        // Add the secrets that the caller's policies name exactly, which need not be listable.
        let rules = client.send(Request::get("sys/internal/ui/resultant-acl")).await?;
        let acl = ResultantAcl::from_json(rules.data())?;
        let is_wanted =
            |place: &Place<'_>| only.is_empty() || only.iter().any(|top| is_below(&place.shown(), top));
        paths.extend(mounts.readable(acl.exact_paths.as_ref()).filter(is_wanted).map(|place| place.shown()));
        paths.retain(|path| !path.ends_with('/'));

        if only.is_empty() && !acl.root {
            // Warn of the mounts in which nothing was found and no rule is known. Some rule makes each mount
            // visible, but the cluster leaves rules with `+` out of both the report and the ACL.
            let rules = acl.exact_paths.iter().chain(&acl.glob_paths).flatten();
            let rules = rules.filter(|(_, rule)| rule.capabilities != ["deny"]).map(|(path, _)| path);
            let has_rule = |mount: &str| {
                rules.clone().any(|rule| rule.starts_with(mount) || mount.starts_with(rule.as_str()))
            };
            let unknown = mounts
                .0
                .keys()
                .filter(|mount| !has_rule(mount) && !paths.iter().any(|path| is_below(path, mount)));
            self.warnings.extend(unknown.map(|mount| {
                format!("your secrets in {mount} could not be listed: name their folders with -only")
            }));
        }

        // Warn of the folders whose secrets the caller may read but not list.
        let globs = mounts.readable(acl.glob_paths.as_ref()).filter(is_wanted).collect();
        let (_, unlisted) = by_right(client, globs, "metadata", "list").await?;
        if !unlisted.is_empty() {
            let folders: Vec<_> = unlisted.iter().map(|place| place.shown() + "*").collect();
            self.warnings.push(format!(
                "not looked for, since you may read but not list them: {}. -only can name each secret",
                some_of(&folders)
            ));
        }
        Ok(paths)
    }
}

/// Lists the secrets below `folder` by walking it, if the caller may. The report of secrets lacks a folder
/// that the caller may list only by a rule such as `secret/+/shop/*`.
async fn list_folder(client: &Client, mounts: &Mounts, folder: &str) -> Result<Vec<String>, Failure> {
    let path = format!("{folder}/");
    let (listable, _) = by_right(client, Vec::from_iter(mounts.place(&path)), "metadata", "list").await?;
    if listable.is_empty() {
        return Ok(Vec::new());
    }
    let top = Location::find(client, None, folder).await?;
    Ok(secrets_below(&top, SECRETS_MAX, client).await?.iter().map(Location::shown).collect())
}

fn is_below(path: &str, top: &str) -> bool {
    let top = top.trim_matches('/');
    top.is_empty() || path.strip_prefix(top).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Splits `places` into those at which the caller has `capability`, and the others. `folder` is the part of a KV v2
/// path that follows the mount, such as `data` or `metadata`.
async fn by_right<'a>(
    client: &Client,
    places: Vec<Place<'a>>,
    folder: &str,
    capability: &str,
) -> Result<(Vec<Place<'a>>, Vec<Place<'a>>), Failure> {
    let mut allowed = BTreeSet::new();
    for some in places.chunks(PATHS_AT_ONCE) {
        let paths: Vec<_> = some.iter().map(|place| place.api_path(folder)).collect();
        let request = CapabilitiesRequest { paths, ..CapabilitiesRequest::default() };
        let answer = client.send(Request::post("sys/capabilities-self", request.to_body())).await?;
        let allows =
            |path: &String| items(&answer.data()[path]).iter().any(|has| has == capability || has == "root");
        allowed.extend(request.paths.into_iter().filter(allows));
    }
    Ok(places.into_iter().partition(|place| allowed.contains(&place.api_path(folder))))
}

/// Whether the error is specific to one secret, so that the scan can go on with the others.
fn concerns_one_secret(error: &Error) -> bool {
    match error.outcome() {
        Outcome::Refused(ErrorCode::InvalidToken) | Outcome::NotCarriedOut | Outcome::Unknown => false,
        Outcome::Refused(_) => error.is_invalid() || error.is_denied(),
        Outcome::Local => matches!(error, Error::Configuration(_)),
    }
}

impl Mounts {
    async fn read(client: &Client) -> Result<Self, Failure> {
        let answer = client.send(Request::get("sys/internal/ui/mounts")).await?;
        let mounts = VisibleMounts::<MountInfo>::from_json(answer.data())?.secret.into_iter();
        Ok(Self(
            mounts.filter_map(|(path, mount)| Some((path, kv_version(&mount)? == Version::Two))).collect(),
        ))
    }

    /// Whether `folder` is a valid path in one of the mounts.
    fn has_folder(&self, folder: &str) -> bool {
        SecretPath::parse(folder).is_ok() && self.place(&format!("{folder}/")).is_some()
    }

    fn place<'a>(&'a self, path: &'a str) -> Option<Place<'a>> {
        self.0.iter().find_map(|(mount, &is_versioned)| {
            Some(Place { mount, key: path.strip_prefix(mount)?, is_versioned })
        })
    }

    /// Returns the places that `rules` allow to be read.
    fn readable<'a>(
        &'a self,
        rules: Option<&'a BTreeMap<String, ResultantRule>>,
    ) -> impl Iterator<Item = Place<'a>> {
        let rules = rules.into_iter().flatten();
        let rules = rules.filter(|(_, rule)| rule.capabilities.iter().any(|has| has == "read"));
        rules.filter_map(|(path, _)| self.place_of_rule(path))
    }

    fn place_of_rule<'a>(&'a self, path: &'a str) -> Option<Place<'a>> {
        let place = self.place(path)?;
        let has_folder = place.is_versioned && !place.key.is_empty();
        Some(Place { key: if has_folder { place.key.strip_prefix("data/")? } else { place.key }, ..place })
    }
}

impl Place<'_> {
    fn shown(&self) -> String {
        format!("{}{}", self.mount, self.key)
    }

    fn api_path(&self, folder: &str) -> String {
        if self.is_versioned { format!("{}{folder}/{}", self.mount, self.key) } else { self.shown() }
    }

    /// Reads the secret's fields, except those that its metadata excludes from scans.
    async fn fields(&self, client: &Client) -> Result<Map<String, Value>, Error> {
        // References are expanded, because their targets may be shared with the caller, who cannot list them.
        let request = || Request::get(self.api_path("data"));
        let answer = match client.send(request()).await {
            // A reference may be broken. Read the secret without expanding references, so that its other fields are scanned.
            Err(error) if concerns_one_secret(&error) => client.send(request().query("raw", "true")).await?,
            answer => answer?,
        };

        let data = if self.is_versioned { &answer.data()["data"] } else { answer.data() };
        let mut fields = client.decrypt_data(self.key, data.as_object().unwrap_or(&Map::new())).await?;
        // The placeholder of a guarded key is no secret.
        fields.retain(|_, value| !value.as_str().is_some_and(conclave_api::guarded::is_placeholder));
        let VersionedSecret { metadata, .. } = lenient(answer.data());
        let labels = metadata.custom_metadata.unwrap_or_default();
        fields.retain(|name, _| !is_ignored_by_scans(&labels, name));
        Ok(fields)
    }
}
