//! The proxy's caches: one for the agent's own token, and one for each token that clients send.
//!
//! An answer is served only to the token that it was given to, and is dropped once that token is refused.

use std::collections::HashMap;
use std::sync::Arc;

use conclave_client::{OfflineCache, Secret};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::query::Query;
use crate::cache::{Answer, Cache, Purpose, Refresh, Settings, TokenState, Upstream};
use crate::config;
use crate::disk_cache::DiskCache;

/// The number of tokens whose answers are kept in memory.
const CALLERS_MAX: usize = 1_000;

pub type Answers = Arc<Cache<Query>>;

pub struct Caches {
    pub own: Answers,
    pub settings: Settings,
    /// Serve static secrets from memory until they change.
    pub has_static_secrets: bool,
    upstream: Upstream,
    disk: Option<DiskCache>,
    /// With the time of their last use.
    others: Mutex<HashMap<String, (Answers, Instant)>>,
}

impl Caches {
    /// `settings`: those of deliveries. `own_disk`: the agent's own partition of `disk`.
    pub fn new(
        upstream: &Upstream,
        rules: &config::Cache,
        settings: Settings,
        disk: Option<DiskCache>,
        own_disk: Option<OfflineCache>,
    ) -> Self {
        let settings = Settings { purpose: Purpose::Proxy, refresh: Refresh::default(), ..settings };
        Self {
            own: Arc::new(Cache::open(upstream.clone(), own_disk, settings.clone(), false)),
            settings,
            has_static_secrets: rules.has_static_secrets,
            upstream: upstream.clone(),
            disk,
            others: Mutex::default(),
        }
    }

    pub fn of_token(&self, token: &Secret<String>) -> Answers {
        let mut others = self.others.lock();
        if let Some((answers, used_at)) = others.get_mut(token.expose())
            && !answers.token().is_refused()
        {
            *used_at = Instant::now();
            return Arc::clone(answers);
        }
        others.retain(|_, (answers, _)| !answers.token().is_refused());
        if others.len() >= CALLERS_MAX {
            let oldest =
                others.iter().min_by_key(|(_, (_, used_at))| *used_at).map(|(token, _)| token.clone());
            oldest.map(|token| others.remove(&token));
        }
        let upstream = Upstream { token: TokenState::new(Some(token.clone())), ..self.upstream.clone() };
        let disk = self.disk.as_ref().map(|disk| disk.of_token(token.expose()));
        let answers = Arc::new(Cache::open(upstream, disk, self.settings.clone(), true));
        others.insert(token.expose().clone(), (Arc::clone(&answers), Instant::now()));
        answers
    }

    pub fn all(&self) -> Vec<Answers> {
        let others = self.others.lock();
        others.values().map(|(answers, _)| answers).chain([&self.own]).cloned().collect()
    }

    /// Invalidates the answers that a forwarded write to this path may affect.
    pub fn invalidate(&self, path: &str) {
        // The data, the metadata and the versions of a secret have different paths with the same last segment.
        fn name(path: &str) -> &str {
            path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
        }
        let is_wide = ["sys/", "auth/", "identity/"].iter().any(|area| path.starts_with(area));
        let ends_leases = ["sys/leases/revoke", "sys/revoke"].iter().any(|area| path.starts_with(area));
        let affects_any =
            |request_path: &String| request_path.ends_with('/') || name(request_path) == name(path);
        let is_invalidated = |answer: &Answer| match answer.lease {
            Some(_) => ends_leases,
            None => is_wide || answer.paths.iter().any(affects_any),
        };
        for answers in self.all() {
            answers.invalidate(is_invalidated);
            if ends_leases {
                answers.forget(|answer| answer.lease.as_ref().is_some_and(|lease| !lease.allows_lookup));
            }
            if path.starts_with("auth/token/revoke") {
                answers.token().recheck();
            }
        }
    }
}
