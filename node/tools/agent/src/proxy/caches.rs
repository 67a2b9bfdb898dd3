//! The proxy's caches: one for the agent's own token, and one for each token that clients send.
//!
//! An answer is served only to the token that it was given to, and is dropped once that token is refused. Tokens of
//! logins through the proxy are renewed, as Vault Agent renews them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_client::{OfflineCache, Secret};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::query::Query;
use crate::cache::{
    Answer, Cache, PROXY_CHECK_INTERVAL, Persistence, Purpose, Query as _, Refresh, Settings, Task,
    TokenState, Upstream,
};
use crate::config;
use crate::disk_cache::{DiskCache, load_list, save_list};
use crate::login::renew_given_token;

/// The number of tokens whose answers are kept in memory.
const CALLERS_MAX: usize = 1_000;

/// The names of the records on disk that list what to renew. After a restart, renewals resume from them without
/// waiting for a request.
const LEASES: &[u8] = b"leases of the proxy";
const LOGINS: &str = "logins of the proxy";

pub type Answers = Arc<Cache<Query>>;

/// A client's token, with its cache and the tasks that check and renew the token.
struct Caller {
    answers: Answers,
    used_at: Instant,
    /// Whether the caller has been given a lease. Such a caller is evicted last, because its lease would no
    /// longer be renewed.
    has_had_lease: bool,
    _checks: Task,
    renewal: Option<Task>,
}

pub struct Caches {
    pub own: Answers,
    pub settings: Settings,
    /// Whether static secrets are served from memory until they change.
    pub has_static_secrets: bool,
    upstream: Upstream,
    disk: Option<DiskCache>,
    own_disk: Option<OfflineCache>,
    /// The caches for clients' tokens, by token.
    others: Mutex<HashMap<String, Caller>>,
}

impl Caches {
    /// Opens the caches, and resumes the renewal of earlier logins. `settings` are the settings of
    /// deliveries, and `own_disk` is the agent's own partition of `disk`.
    pub fn new(
        upstream: &Upstream,
        rules: &config::Cache,
        settings: Settings,
        disk: Option<DiskCache>,
        own_disk: Option<OfflineCache>,
    ) -> Self {
        let settings = Settings { purpose: Purpose::Proxy, refresh: Refresh::default(), ..settings };
        let caches = Self {
            own: open(upstream.clone(), own_disk.clone(), &settings),
            settings,
            has_static_secrets: rules.has_static_secrets,
            upstream: upstream.clone(),
            disk,
            own_disk,
            others: Mutex::default(),
        };

        let logins =
            load_list(caches.disk.as_ref().map(|disk| disk.part(LOGINS)).as_ref(), LOGINS.as_bytes());
        for token in logins {
            caches.renew(&Secret::new(token));
        }
        caches
    }

    /// Returns the cache for a client's token, and opens one if there is none.
    pub fn for_token(&self, token: &Secret<String>) -> Answers {
        let mut others = self.others.lock();
        if let Some(caller) = others.get_mut(token.expose())
            && !caller.answers.token().is_refused()
        {
            caller.used_at = Instant::now();
            return Arc::clone(&caller.answers);
        }

        // Make room: drop refused tokens, and then the least recently used, preferring one without leases.
        others.retain(|_, caller| !caller.answers.token().is_refused());
        if others.len() >= CALLERS_MAX {
            let oldest = others.iter().min_by_key(|(_, caller)| (caller.has_had_lease, caller.used_at));
            let dropped = oldest.map(|(token, _)| token.clone()).and_then(|token| others.remove(&token));
            if let Some(caller) = dropped {
                caller.answers.warn_of_expiry(&format!("the proxy serves more than {CALLERS_MAX} tokens"));
            }
        }

        let upstream = Upstream { token: TokenState::new(Some(token.clone())), ..self.upstream.clone() };
        let disk = self.disk.as_ref().map(|disk| disk.of_token(token.expose()));
        let answers = open(upstream.clone(), disk, &self.settings);
        let caller = Caller {
            answers: Arc::clone(&answers),
            used_at: Instant::now(),
            has_had_lease: !answers.expiring().is_empty(),
            _checks: Task::spawn(async move {
                upstream
                    .token
                    .monitor_fixed(&upstream.client, &upstream.connectivity, PROXY_CHECK_INTERVAL)
                    .await
            }),
            renewal: None,
        };
        others.insert(token.expose().clone(), caller);
        answers
    }

    /// Starts renewing a token that a client has obtained by a login through the proxy, and saves it for a
    /// restart.
    pub fn record_login(&self, token: &Secret<String>) {
        self.renew(token);
        let others = self.others.lock();
        let tokens =
            others.iter().filter(|(_, caller)| caller.renewal.is_some()).map(|(token, _)| token.clone());
        save_list(self.disk.as_ref().map(|disk| disk.part(LOGINS)), LOGINS.as_bytes(), tokens);
    }

    /// Starts the task that renews a client's token, and that warns when the renewal stops.
    fn renew(&self, token: &Secret<String>) {
        let answers = self.for_token(token);
        let upstream = Upstream { token: answers.token().clone(), ..self.upstream.clone() };
        let renewal = Task::spawn(async move {
            let Some(problem) = renew_given_token(&upstream, Duration::MAX).await else { return };
            for (query, _) in answers.expiring() {
                warn!(
                    "Warning: the token that has read {} {problem}: its client must log in again",
                    query.path()
                );
            }
        });
        if let Some(caller) = self.others.lock().get_mut(token.expose()) {
            caller.renewal = Some(renewal);
        }
    }

    /// Records that `answers` has obtained a new lease with this token, so that its renewal resumes after a
    /// restart.
    pub fn record_lease(&self, answers: &Answers, token: &Secret<String>) {
        if let Some(caller) = self.others.lock().get_mut(token.expose()) {
            caller.has_had_lease = true;
        }

        let disk = if Arc::ptr_eq(answers, &self.own) {
            self.own_disk.clone()
        } else {
            self.disk.as_ref().map(|disk| disk.of_token(token.expose()))
        };
        let names =
            answers.expiring().into_iter().filter_map(|(query, _)| String::from_utf8(query.name()).ok());
        save_list(disk, LEASES, names);
    }

    /// Returns the caches of all tokens, including the agent's own.
    pub fn all(&self) -> Vec<Answers> {
        let others = self.others.lock();
        others.values().map(|caller| &caller.answers).chain([&self.own]).cloned().collect()
    }

    /// Invalidates the answers that a forwarded write to this path may affect.
    pub fn invalidate(&self, path: &str) {
        // The data, the metadata and the versions of a secret have different paths with the same last segment.
        fn name(path: &str) -> &str {
            path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
        }

        let may_affect_all = ["sys/", "auth/", "identity/"].iter().any(|area| path.starts_with(area));
        let ends_leases = ["sys/leases/revoke", "sys/revoke"].iter().any(|area| path.starts_with(area));
        let affects_any =
            |request_path: &String| request_path.ends_with('/') || name(request_path) == name(path);
        let is_invalidated = |answer: &Answer| match answer.lease {
            Some(_) => ends_leases,
            None => may_affect_all || answer.paths.iter().any(affects_any),
        };

        for answers in self.all() {
            answers.invalidate(is_invalidated);
            if ends_leases {
                // A lease that cannot be looked up may be among the revoked leases.
                answers.forget(|answer| answer.lease.as_ref().is_some_and(|lease| !lease.allows_lookup));
            }
            if path.starts_with("auth/token/revoke") {
                answers.token().recheck();
            }
        }
    }
}

/// Opens the cache of one token, and resumes the renewal of the leases that it had before a restart.
fn open(upstream: Upstream, disk: Option<OfflineCache>, settings: &Settings) -> Answers {
    let leases = load_list(disk.as_ref(), LEASES);
    let answers = Cache::open(upstream, Persistence::of_answers(disk), settings.clone());
    for query in leases.iter().filter_map(|name| Query::from_name(name.as_bytes())) {
        answers.resume(&query);
    }
    Arc::new(answers)
}
