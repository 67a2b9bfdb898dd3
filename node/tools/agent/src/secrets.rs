//! The secrets that templates use: each is read once for all templates, and again when it changes or expires.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use conclave_toolkit::failure::Failure;
use gotmpl::Value;
use tokio::sync::watch;

use crate::cache::{Access, Cache, CacheHit, FALLBACK_DELAY, Persistence, Settings, Upstream};
use crate::fetch::Fetched;
use crate::guarded::Key;
use crate::template::{Query, SecretMap};
use crate::usage::UsageReports;

/// The cached body that a secret was decoded from.
struct Origin {
    body: Bytes,
    counts_down: bool,
    /// For rotated secrets: the paths for usage reports, and their versions.
    versions: Vec<(String, u64)>,
    guarded: Vec<Key>,
}

/// All fields of a secret, as strings.
pub struct Fields {
    pub values: BTreeMap<String, String>,
    /// Whether [some of the fields](crate::cache::countdown::FIELDS) change by themselves.
    pub counts_down: bool,
}

pub struct Secrets {
    upstream: Upstream,
    cache: Cache<Query>,
    updates: watch::Receiver<()>,
    has_disk_cache: bool,
    known: Arc<SecretMap>,
    origins: BTreeMap<Query, Origin>,
}

impl Secrets {
    pub fn new(upstream: Upstream, persistence: Persistence, settings: Settings) -> Self {
        let has_disk_cache = persistence.reads.is_some();
        let cache = Cache::open(upstream.clone(), persistence, settings);
        let updates = cache.updates();
        Self { upstream, cache, updates, has_disk_cache, known: Arc::default(), origins: BTreeMap::new() }
    }

    /// Waits until there is a token, or until it is clear that cached answers must be used.
    pub async fn ready(&self) {
        let Upstream { connectivity, token, .. } = &self.upstream;
        let mut access = token.access.subscribe();
        let logged_in = async {
            access.wait_for(|access| matches!(access, Access::Token(_) | Access::Offline)).await.is_ok()
        };
        let is_slow = async {
            tokio::time::sleep(FALLBACK_DELAY).await;
            self.has_disk_cache && matches!(*token.access.borrow(), Access::Pending)
        };

        tokio::select! {
            _ = logged_in => {}
            () = connectivity.lost(), if self.has_disk_cache => {}
            true = is_slow => connectivity.timed_out(),
        }
    }

    pub fn warn_of_expiry(&self, remedy: &str) {
        self.cache.warn_of_expiry(remedy);
    }

    pub fn known(&self) -> &Arc<SecretMap> {
        &self.known
    }

    /// Reads these secrets, and keeps them current from now on. Returns the first failure.
    pub async fn read(&mut self, queries: &BTreeSet<Query>) -> Result<(), Failure> {
        let reads = queries.iter().map(|query| self.cache.get(query, FALLBACK_DELAY));
        let answers = futures::future::join_all(reads).await;

        let mut failure = None;
        for (query, answer) in queries.iter().zip(answers) {
            match answer {
                Ok(hit) => self.remember(query, hit),
                Err(fault) => failure = failure.or(Some(fault)),
            }
        }
        failure.map_or(Ok(()), |fault| Err(fault.into()))
    }

    /// Decodes a cached answer for the templates, unless the same body was decoded already.
    fn remember(&mut self, query: &Query, hit: CacheHit) {
        let CacheHit { body, counts_down, .. } = hit;
        if self.origins.get(query).is_some_and(|origin| origin.body == body) {
            return;
        }
        let fetched = Fetched::decode(&body);
        Arc::make_mut(&mut self.known).insert(query.clone(), Some(fetched.template_data(query)));
        let origin =
            Origin { body, counts_down, versions: fetched.versions(query), guarded: fetched.guarded() };
        self.origins.insert(query.clone(), origin);
    }

    /// Returns the guarded keys of all known secrets.
    pub fn guarded(&self) -> impl Iterator<Item = &Key> {
        self.origins.values().flat_map(|origin| &origin.guarded)
    }

    pub fn upstream(&self) -> &Upstream {
        &self.upstream
    }

    /// Replaces the known secrets with the cache's current answers. Secrets that may no longer be used are
    /// removed.
    pub fn update(&mut self) {
        self.updates.mark_unchanged();
        for query in self.origins.keys().cloned().collect::<Vec<_>>() {
            match self.cache.current(&query) {
                Ok(hit) => self.remember(&query, hit),
                Err(_) => {
                    Arc::make_mut(&mut self.known).remove(&query);
                    self.origins.remove(&query);
                }
            }
        }
    }

    /// Waits until some of the secrets may have changed.
    pub async fn changed(&self) {
        // The channel cannot close: the cache owns the sender.
        let _is_open = self.updates.clone().changed().await;
    }

    /// Returns all fields of a secret as strings. The secret is read if it is not known yet.
    pub async fn fields(&mut self, path: &str) -> Result<Fields, Failure> {
        let query = Query::Read { path: path.to_owned() };
        if !self.known.contains_key(&query) {
            self.read(&BTreeSet::from([query.clone()])).await?;
        }

        let found = self.known.get(&query).cloned().flatten().unwrap_or_default();
        let data = |value: &Value, name: &str| match value {
            Value::Map(fields) => fields.get(name).cloned(),
            _ => None,
        };
        let outer = data(&found.value, "Data").unwrap_or(Value::Nil);
        // KV version 2 nests the fields one level deeper.
        let is_versioned = data(&outer, "metadata").is_some();
        let inner = if is_versioned { data(&outer, "data") } else { None };
        let Value::Map(fields) = inner.unwrap_or(outer) else {
            return Err(Failure::refused(format!("{path} has no fields")));
        };
        Ok(Fields {
            values: fields.iter().map(|(name, value)| (name.to_string(), found.text(value))).collect(),
            counts_down: self.origins.get(&query).is_some_and(|origin| origin.counts_down),
        })
    }

    /// Stops asking for secrets that are gone, such as those deleted from a listed folder. Call this only
    /// while no template lacks a secret.
    pub fn give_up_missing(&self) {
        self.cache.give_up(|query| self.known.contains_key(query));
    }

    /// Reports the versions in use. A report that fails in an outage is repeated by the next call.
    pub async fn report(&self, reports: &UsageReports) {
        let Some(token) = self.upstream.token.token() else { return };
        let Ok(client) = self.upstream.client.with_token(&token) else { return };

        let mut used: Vec<_> = self.origins.values().flat_map(|origin| origin.versions.clone()).collect();
        // If a secret is read in several ways, the oldest version in use counts.
        used.sort_unstable();
        used.dedup_by(|later, earlier| later.0 == earlier.0);

        tokio::select! {
            biased;
            () = self.upstream.connectivity.lost() => {}
            () = reports.send(&client, used) => {}
        }
    }
}
