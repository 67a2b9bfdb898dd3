//! The secrets of `conclave run`, read through the cache, which serves the last values during an outage.

use std::time::SystemTime;

use conclave_api::kv::{SecretTemplates, VersionedSecret};
use conclave_client::Request;
use conclave_toolkit::json::{lenient, variable_text};
use conclave_toolkit::mount::{Kind, Location, Version};
use futures::future::BoxFuture;
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::overrides;
use super::session::{RunSession, first};
use crate::cache::{
    Answer, Cache, CacheHit, Caller, Fault, Query, Refresh, Templates, countdown, format_duration,
};

/// One of the secrets of a command.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SecretQuery {
    /// Identifies the cluster and all secrets of the command.
    command: String,
    path: String,
    /// Whether to fetch the templates of references. They are fetched even before there are overrides,
    /// because the user may add some during an outage.
    needs_templates: bool,
}

impl Query for SecretQuery {
    fn name(&self) -> Vec<u8> {
        format!("{} {}", self.command, self.path).into()
    }

    fn path(&self) -> String {
        self.path.clone()
    }

    /// Reads the secret. The cached body holds the decrypted fields of its newest version.
    fn fetch<'a>(
        &'a self,
        caller: &'a Caller,
        _: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>> {
        Box::pin(async move {
            let client = &caller.client;
            let at = SystemTime::now();
            let location = Location::find(client, None, &self.path).await?.with_key()?;
            let path = location.path(Kind::Data);
            let mut body =
                client.send(Request::get(&path)).await.map_err(|error| Fault::at(&path, error))?.into_body();

            // `templates` stays `None` if the secret has references whose templates are not known.
            let has_references = lenient::<VersionedSecret>(&body["data"]).metadata.state.references;
            let mut templates = (!has_references).then(Templates::new);
            // The templates are fetched by a second request, because a policy may forbid the parameter
            // `templates`.
            if has_references && self.needs_templates {
                match client.send(Request::get(&path).query("templates", "true")).await {
                    Err(error) if error.is_denied() => {}
                    answer => {
                        let answer = answer.map_err(|error| Fault::at(&path, error))?;
                        templates = Some(lenient::<SecretTemplates>(answer.data()).templates);
                        body = answer.into_body();
                    }
                }
            }

            let data = if location.version() == Version::Two { &body["data"]["data"] } else { &body["data"] };
            let data = data.as_object().cloned().unwrap_or_default();
            let fields = client.decrypt_data(location.key(), &data).await;
            let fields = fields.map_err(|error| Fault::at("the transit key of this secret", error))?;
            let answer = Answer::new(&path, Value::Object(fields).to_string().into(), &body, at, refresh);
            Ok(Answer { templates, ..answer })
        })
    }
}

/// The secrets of one command, with the personal overrides that apply to them.
pub struct Values {
    cache: Cache<SecretQuery>,
    queries: Vec<SecretQuery>,
    overrides: Map<String, Value>,
    updates: watch::Receiver<()>,
    /// The names and values of the fields that change by themselves, as [`Values::current`] last found them.
    countdowns: Vec<(&'static str, String)>,
}

impl Values {
    pub fn open(session: &RunSession, paths: &[String], overrides: Option<&Map<String, Value>>) -> Self {
        let command = json!([session.upstream.client.addresses(), paths]).to_string();
        let queries: Vec<_> = paths
            .iter()
            .map(|path| SecretQuery {
                command: command.clone(),
                path: path.clone(),
                needs_templates: overrides.is_some(),
            })
            .collect();

        // With a single secret, the watch is limited to its path.
        let scope = if let [path] = paths { path.trim_matches('/').to_owned() } else { String::new() };
        let cache = session.cache(scope);

        let overrides = overrides.cloned().unwrap_or_default();
        Self { updates: cache.updates(), cache, queries, overrides, countdowns: Vec::new() }
    }

    pub fn paths(&self) -> Vec<String> {
        self.queries.iter().map(SecretQuery::path).collect()
    }

    /// Returns a receiver that is notified each time that a secret has been read or refused.
    pub fn updates(&self) -> watch::Receiver<()> {
        self.cache.updates()
    }

    /// Deletes the cached values.
    pub fn forget(self) {
        self.cache.forget(|_| true);
    }

    /// Returns the fields of all secrets. Prints a notice if they are stale.
    pub async fn first(&self) -> Result<Map<String, Value>, Fault> {
        let read = self.queries.iter().map(|query| first(&self.cache, query));
        let hits = futures::future::try_join_all(read).await?;

        let age = hits.iter().filter(|hit| hit.is_stale).map(|hit| hit.age).max();
        if let Some(age) = age {
            eprintln!("Using the values of {} ago", format_duration(age));
        }
        if !self.overrides.is_empty() && hits.iter().any(|hit| hit.templates.is_none()) {
            eprintln!(
                "Warning: the cluster has not said which values refer to your overrides. If a value refers to one, override that value too"
            );
        }

        let fields = self.merge(&hits);
        let unmatched: Vec<_> =
            self.overrides.keys().map(String::as_str).filter(|key| !fields.contains_key(*key)).collect();
        if !unmatched.is_empty() {
            eprintln!(
                "Only in your overrides: {}. If a key was renamed, rename its override too",
                unmatched.join(", ").escape_debug()
            );
        }
        Ok(fields)
    }

    pub fn warn_of_expiry(&self) {
        self.cache.warn_of_expiry("-watch renews it");
    }

    /// Resolves when one of the secrets may have changed.
    pub async fn changed(&self) {
        // The channel cannot close: the cache owns the sender.
        let _is_open = self.updates.clone().changed().await;
    }

    /// Returns the fields of all secrets, as far as they are known now.
    pub fn current(&mut self) -> Result<Map<String, Value>, Fault> {
        self.updates.mark_unchanged();
        let hits: Result<Vec<_>, _> = self.queries.iter().map(|query| self.cache.current(query)).collect();
        let hits = hits?;

        self.countdowns.clear();
        for hit in hits.iter().filter(|hit| hit.counts_down) {
            let fields: Value = serde_json::from_slice(&hit.body).unwrap_or_default();
            self.countdowns.extend(countdown::FIELDS.map(|name| (name, variable_text(&fields[name]))));
        }
        Ok(self.merge(&hits))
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

    /// Merges the fields of all secrets. If several secrets have the same field, the last secret wins.
    fn merge(&self, hits: &[CacheHit]) -> Map<String, Value> {
        hits.iter().flat_map(|secret| overrides::apply(secret, &self.overrides)).collect()
    }
}
