//! The secrets of `conclave run`, read through the cache, which serves the last values during an outage.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use conclave_api::kv::VersionedSecret;
use conclave_client::{Client, Request};
use conclave_toolkit::json::{lenient, variable_text};
use conclave_toolkit::mount::{Kind, Location, Version};
use futures::future::BoxFuture;
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::environment::{Environment, SecretFields};
use super::overrides;
use super::session::{RunSession, first};
use crate::cache::{Answer, Cache, CacheHit, Caller, Fault, Query, Refresh, countdown, format_duration};
use crate::guarded::Key;

/// A request for some or all secrets of a command.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SecretQuery {
    /// Identifies the cluster and all secrets of the command.
    command: String,
    source: Source,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Path(String),
    /// The flag says whether to fetch the templates of references. They are fetched even before there are overrides,
    /// because the user may add some during an outage.
    Environment(Arc<Environment>, bool),
}

impl Query for SecretQuery {
    fn name(&self) -> Vec<u8> {
        match &self.source {
            Source::Path(path) => format!("{} {path}", self.command).into(),
            Source::Environment(environment, _) => format!("{} {}", self.command, environment.name).into(),
        }
    }

    fn path(&self) -> String {
        match &self.source {
            Source::Path(path) => path.clone(),
            Source::Environment(environment, _) => environment.shown.clone(),
        }
    }

    fn fetch<'a>(
        &'a self,
        caller: &'a Caller,
        _: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>> {
        match &self.source {
            Source::Path(path) => Box::pin(fetch_secret(&caller.client, path, refresh)),
            Source::Environment(environment, needs_templates) => {
                Box::pin(environment.fetch(&caller.client, *needs_templates, refresh))
            }
        }
    }
}

/// Reads one secret. The cached body holds the decrypted fields of its newest version. If some are guarded, it holds
/// a pair of the fields and the guarded keys.
async fn fetch_secret(client: &Client, path: &str, refresh: Refresh) -> Result<Answer, Fault> {
    let at = SystemTime::now();
    let location = Location::find(client, None, path).await?.with_key()?;
    let path = location.path(Kind::Data);
    let body = client.send(Request::get(&path)).await.map_err(|error| Fault::at(&path, error))?.into_body();

    let data = if location.version() == Version::Two { &body["data"]["data"] } else { &body["data"] };
    let data = data.as_object().cloned().unwrap_or_default();
    let fields = client.decrypt_data(location.key(), &data).await;
    let fields = fields.map_err(|error| Fault::at("the transit key of this secret", error))?;

    // In version 1, any writer could forge the metadata.
    let mut guarded = Vec::new();
    if location.version() == Version::Two {
        guarded = Key::from_listed(lenient::<VersionedSecret>(&body["data"]).metadata.guarded);
    }
    let cached = if guarded.is_empty() { Value::Object(fields) } else { json!([fields, guarded]) };
    Ok(Answer::new(&path, cached.to_string().into(), &body, at, refresh))
}

/// Decodes the body that [`fetch_secret`] has cached.
fn decode_secret(body: &[u8]) -> SecretFields {
    let (fields, guarded) = serde_json::from_slice(body)
        .unwrap_or_else(|_| (serde_json::from_slice(body).unwrap_or_default(), Vec::new()));
    SecretFields { fields, templates: None, guarded }
}

/// The fields of all secrets of a command.
pub struct Fields {
    pub fields: Map<String, Value>,
    /// The guarded keys whose placeholders may be in the fields.
    pub guarded: Vec<Key>,
}

/// The secrets of one command, with the personal overrides that apply to them.
pub struct Values {
    cache: Cache<SecretQuery>,
    queries: Vec<SecretQuery>,
    overrides: Map<String, Value>,
    updates: watch::Receiver<()>,
    /// The names and values of the fields that change by themselves, as [`Values::current`] last found them.
    countdowns: Vec<(&'static str, String)>,
    /// The versions of the secrets with rotated keys by their report paths, as [`Values::current`] last found them.
    pub reported_versions: BTreeMap<String, u64>,
}

impl Values {
    /// Opens the secrets at `paths`, or the environment that the session reads.
    pub fn open(session: &RunSession, paths: &[String], overrides: Option<&Map<String, Value>>) -> Self {
        let paths = if session.environment.is_some() { &[] } else { paths };
        let command = json!([session.upstream.client.addresses(), paths]).to_string();
        let sources = match &session.environment {
            Some(environment) => vec![Source::Environment(Arc::clone(environment), overrides.is_some())],
            None => paths.iter().cloned().map(Source::Path).collect(),
        };
        let queries =
            sources.into_iter().map(|source| SecretQuery { command: command.clone(), source }).collect();

        // With a single secret, the watch is limited to its path.
        let scope = if let [path] = paths { path.trim_matches('/').to_owned() } else { String::new() };
        let cache = session.cache(scope);

        let overrides = overrides.cloned().unwrap_or_default();
        Self {
            updates: cache.updates(),
            cache,
            queries,
            overrides,
            countdowns: Vec::new(),
            reported_versions: BTreeMap::new(),
        }
    }

    /// Returns the paths of the secrets, or a text that identifies the environment.
    pub fn paths(&self) -> Vec<String> {
        let path = |query: &SecretQuery| match &query.source {
            Source::Path(path) => path.clone(),
            Source::Environment(environment, _) => environment.name.clone(),
        };
        self.queries.iter().map(path).collect()
    }

    /// Returns the fields of all secrets. Prints a notice if they are stale.
    pub async fn first(&self) -> Result<Fields, Fault> {
        let read = self.queries.iter().map(|query| first(&self.cache, query));
        let hits = futures::future::try_join_all(read).await?;

        let secrets = self.secrets(&hits)?;
        let age = hits.iter().filter(|hit| hit.is_stale).map(|hit| hit.age).max();
        if let Some(age) = age {
            eprintln!("Using the values of {} ago", format_duration(age));
        }
        if !self.overrides.is_empty() && secrets.iter().any(|secret| secret.templates.is_none()) {
            eprintln!(
                "Warning: the cluster has not said which values refer to your overrides. If a value refers to one, override that value too"
            );
        }

        let merged = self.merge(secrets);
        let unmatched: Vec<_> = self
            .overrides
            .keys()
            .map(String::as_str)
            .filter(|key| !merged.fields.contains_key(*key))
            .collect();
        if !unmatched.is_empty() {
            eprintln!(
                "Only in your overrides: {}. If a key was renamed, rename its override too",
                unmatched.join(", ").escape_debug()
            );
        }
        Ok(merged)
    }

    pub fn warn_of_expiry(&self) {
        self.cache.warn_of_expiry("-watch renews it");
    }

    /// Returns how long the issued credential or certificate lasts that has `value`. Stored values have no such limit.
    pub fn time_left(&self, value: &str) -> Option<std::time::Duration> {
        let has_value = |answer: &Answer| {
            let fields: Map<String, Value> = serde_json::from_slice(&answer.body).unwrap_or_default();
            fields.values().any(|field| variable_text(field) == value)
        };
        let (_, answer) = self.cache.expiring().into_iter().find(|(_, answer)| has_value(answer))?;
        Some(answer.ends_at()?.duration_since(SystemTime::now()).unwrap_or_default())
    }

    /// Resolves when one of the secrets may have changed.
    pub async fn changed(&self) {
        // The channel cannot close: the cache owns the sender.
        let _is_open = self.updates.clone().changed().await;
    }

    /// Returns the fields of all secrets, as far as they are known now.
    pub fn current(&mut self) -> Result<Fields, Fault> {
        self.updates.mark_unchanged();
        let hits: Result<Vec<_>, _> = self.queries.iter().map(|query| self.cache.current(query)).collect();
        let hits = hits?;

        if let ([SecretQuery { source: Source::Environment(..), .. }], [hit]) = (&self.queries[..], &hits[..])
        {
            self.reported_versions = Environment::reported_versions(hit);
        }

        self.countdowns.clear();
        for hit in hits.iter().filter(|hit| hit.counts_down) {
            let fields: Value = serde_json::from_slice(&hit.body).unwrap_or_default();
            self.countdowns.extend(countdown::FIELDS.map(|name| (name, variable_text(&fields[name]))));
        }
        Ok(self.merge(self.secrets(&hits)?))
    }

    /// Whether `variables`, which come from the current fields, differ from the variables that the command was `given`.
    /// Countdown fields are ignored, so that they cause no restart.
    pub fn differ(&self, variables: &[(String, String)], given: &[(String, String)]) -> bool {
        // The value is compared too, because another secret may have a field with the name of a countdown.
        let is_countdown = |name: &str, value: &String| {
            self.countdowns.iter().any(|(field, own)| field.eq_ignore_ascii_case(name) && own == value)
        };
        variables.len() != given.len()
            || variables.iter().zip(given).any(|((name, value), (given_name, given_value))| {
                name != given_name || (value != given_value && !is_countdown(name, value))
            })
    }

    /// Decodes the answers to the queries.
    fn secrets(&self, hits: &[CacheHit]) -> Result<Vec<SecretFields>, Fault> {
        let mut secrets = Vec::new();
        for (query, hit) in self.queries.iter().zip(hits) {
            match &query.source {
                Source::Path(_) => secrets.push(decode_secret(&hit.body)),
                Source::Environment(environment, _) => secrets.extend(environment.secrets(hit)?),
            }
        }
        Ok(secrets)
    }

    /// Merges the fields of all secrets. If several secrets have the same field, the last secret wins.
    fn merge(&self, secrets: Vec<SecretFields>) -> Fields {
        let mut merged = Fields { fields: Map::new(), guarded: Vec::new() };
        for SecretFields { fields, templates, guarded } in secrets {
            merged.fields.extend(overrides::apply(fields, templates.as_ref(), &self.overrides));
            merged.guarded.extend(guarded);
        }
        merged
    }
}
