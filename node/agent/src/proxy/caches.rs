//! The proxy's caches: one for the agent's own token, and one for each token that requests bring.
//!
//! An answer belongs to the token that it was given to, and is gone once that is refused.

use std::collections::HashMap;
use std::sync::Arc;

use conclave_client::{OfflineCache, Secret};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::query::Question;
use crate::cache::{Answer, Cache, Link, Purpose, Refresh, Settings, TokenState};
use crate::config;
use crate::disk_cache::AgentCache;

/// Tokens whose answers are kept in memory.
const CALLERS_MAX: usize = 1_000;

pub type Answers = Arc<Cache<Question>>;

pub struct Caches {
    pub own: Answers,
    pub settings: Settings,
    /// Answers come from memory for as long as nothing has changed.
    pub has_static_secrets: bool,
    link: Link,
    disk: Option<AgentCache>,
    /// With the time of their last use.
    others: Mutex<HashMap<String, (Answers, Instant)>>,
}

impl Caches {
    /// `settings`: those of deliveries. `own_disk`: the agent's own part of `disk`.
    pub fn new(
        link: &Link,
        rules: &config::Cache,
        settings: Settings,
        disk: Option<AgentCache>,
        own_disk: Option<OfflineCache>,
    ) -> Self {
        let settings = Settings { purpose: Purpose::Proxy, refresh: Refresh::default(), ..settings };
        Self {
            own: Arc::new(Cache::open(link.clone(), own_disk, settings.clone(), false)),
            settings,
            has_static_secrets: rules.has_static_secrets,
            link: link.clone(),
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
        let link = Link { token: TokenState::new(Some(token.clone())), ..self.link.clone() };
        let disk = self.disk.as_ref().map(|disk| disk.of_token(token.expose()));
        let answers = Arc::new(Cache::open(link, disk, self.settings.clone(), true));
        others.insert(token.expose().clone(), (Arc::clone(&answers), Instant::now()));
        answers
    }

    pub fn all(&self) -> Vec<Answers> {
        let others = self.others.lock();
        others.values().map(|(answers, _)| answers).chain([&self.own]).cloned().collect()
    }

    /// The agent has passed on a change at this path: answers that it may concern are not fresh any more.
    pub fn doubt(&self, path: &str) {
        // Versions, metadata and the secret itself have different paths, which end alike.
        fn name(path: &str) -> &str {
            path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
        }
        let is_wide = ["sys/", "auth/", "identity/"].iter().any(|area| path.starts_with(area));
        let ends_leases = ["sys/leases/revoke", "sys/revoke"].iter().any(|area| path.starts_with(area));
        let is_about = |asked: &String| asked.ends_with('/') || name(asked) == name(path);
        let is_doubted = |answer: &Answer| match answer.lease {
            Some(_) => ends_leases,
            None => is_wide || answer.paths.iter().any(is_about),
        };
        for answers in self.all() {
            answers.doubt(is_doubted);
            if ends_leases {
                answers.forget(|answer| answer.lease.as_ref().is_some_and(|lease| !lease.is_checked));
            }
            if path.starts_with("auth/token/revoke") {
                answers.token().doubt();
            }
        }
    }
}
