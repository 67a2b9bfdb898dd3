//! The session of `conclave run`: its token or its login, and the storage for its cached answers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use conclave_api::teams::{ENVIRONMENT_PATH, ServiceEnvironment};
use conclave_client::{Client, OfflineCache, Request, Secret};
use conclave_toolkit::environment::Selection;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::json::lenient;
use conclave_toolkit::platform;
use futures::future::BoxFuture;

use super::credential::Credential;
use super::environment::Environment;
use crate::cache::{
    Answer, CHECK_INTERVAL, Cache, CacheHit, Caller, Cause, Fault, PROXY_CHECK_INTERVAL, Persistence,
    Purpose, Query, Refresh, Settings, Task, Upstream,
};
use crate::login;

/// How long the command's start waits for the cluster before it falls back to cached values.
const FALLBACK_DELAY: Duration = Duration::from_millis(2_300);
/// How long before the token's expiry a command with guarded keys is told of it.
const EXPIRY_NOTICE: Duration = Duration::from_mins(10);
const NOTHING_KEPT: &str = "\n  There are no earlier values to start with: that needs a run with the same login and \
    secrets within -offline-max. Check the connection: conclave status";

/// The credential with which the secrets are read.
pub enum Identity {
    /// The caller's own token. Requests are sent even without one, because an agent's proxy may add a token.
    Token(Option<Secret<String>>),
    Service(Box<Credential>),
}

pub struct RunSession {
    pub(super) upstream: Upstream,
    pub(super) credential: Option<Box<Credential>>,
    persistence: Persistence,
    offline_max: Duration,
    purpose: Purpose,
    /// The environment that the command gets, unless it is given paths.
    pub(super) environment: Option<Arc<Environment>>,
    /// Renews the token, or logs in again.
    renewal: Option<Task>,
}

impl RunSession {
    pub(super) fn open(client: &Client, identity: Identity, offline_max: Duration, purpose: Purpose) -> Self {
        let client = client.with_fast_failover().without_stale_fallback();
        let folder = if offline_max.is_zero() { None } else { folder() };
        let keeps_running = purpose == Purpose::Delivery;
        let credential =
            if let Identity::Service(credential) = &identity { Some(credential.clone()) } else { None };

        let (upstream, persistence, renewal) = match identity {
            Identity::Token(token) => {
                let disk = folder
                    .zip(token.clone())
                    .map(|(folder, token)| OfflineCache::new(folder, Duration::MAX).for_owner(token));
                let upstream =
                    Upstream::new(client, Some(token.unwrap_or_else(|| Secret::new(String::new()))));

                let own = upstream.clone();
                let remedy = "with CONCLAVE_ROLE_ID and CONCLAVE_SECRET_ID, run logs in by itself";
                let renewal =
                    async move { login::keep_given_token(&own, PROXY_CHECK_INTERVAL, remedy).await };
                (upstream, Persistence::of_answers(disk), keeps_running.then(|| Task::spawn(renewal)))
            }
            Identity::Service(credential) => {
                let kept = match folder {
                    Some(folder) => credential.persistence(&folder, &client.addresses()),
                    None if offline_max.is_zero() => Ok(Persistence::default()),
                    None => Err(Failure::local("set XDG_CACHE_HOME to a folder")),
                };
                let mut persistence = kept
                    .inspect_err(|failure| warn!("The values cannot be kept for an outage: {failure}"))
                    .unwrap_or_default();
                // A run that renews nothing must not reuse a saved token. Its leases would expire with that
                // token, which may be soon.
                if !keeps_running {
                    persistence.login = None;
                }

                let upstream = Upstream::new(client, None);
                let (method, proof) = credential.into_login();
                let check_interval = keeps_running.then_some(CHECK_INTERVAL);
                let renewal =
                    login::spawn(method, proof, upstream.clone(), persistence.clone(), check_interval);
                (upstream, persistence, Some(renewal))
            }
        };

        Self { upstream, credential, persistence, offline_max, purpose, environment: None, renewal }
    }

    /// Makes the command get an environment. `remark` is printed after the names of its secrets.
    pub fn read_environment(&mut self, selection: Selection, remark: String) {
        self.environment = Some(Arc::new(Environment::new(selection, remark)));
    }

    /// Returns the task that keeps the token valid for as long as possible, for a command with guarded keys.
    pub(super) fn keep_token(self) -> Task {
        let Self { upstream, renewal, .. } = self;
        renewal.unwrap_or_else(|| {
            Task::spawn(async move {
                if let Some(problem) = login::renew_given_token(&upstream, EXPIRY_NOTICE).await {
                    info!("The token {problem}. Guarded keys stop working when it expires");
                }
            })
        })
    }

    /// Resolves with the new credential when the service's secret ID has changed.
    pub(super) async fn new_credential(&self) -> Credential {
        match &self.credential {
            Some(credential) => credential.replaced().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn with_credential(&self, credential: Credential) -> Self {
        let identity = Identity::Service(credential.into());
        let mut next = Self::open(&self.upstream.client, identity, self.offline_max, self.purpose);
        next.environment.clone_from(&self.environment);
        next
    }

    /// Deletes the cached answers and the saved login that this session's credential could open.
    pub(super) fn forget(self) {
        self.persistence.forget_answers();
        if let Some(login) = &self.persistence.login {
            login.forget_all();
        }
    }

    /// Opens a cache that watches the path `scope`.
    pub(super) fn cache<Q: Query>(&self, scope: String) -> Cache<Q> {
        self.cache_for(self.purpose, self.offline_max, scope)
    }

    fn cache_for<Q: Query>(&self, purpose: Purpose, offline_max: Duration, scope: String) -> Cache<Q> {
        let settings = Settings {
            purpose,
            offline_max: Arc::new(move |_| offline_max),
            refresh: Refresh::early(),
            scope,
        };
        Cache::open(self.upstream.clone(), self.persistence.clone(), settings)
    }

    pub async fn service_environment(&self) -> Result<ServiceEnvironment, Failure> {
        // The environment is no secret, and former names keep working, so a cached answer of any age may be
        // used.
        let hit =
            first(&self.cache_for(Purpose::Once, Duration::MAX, String::new()), &OwnEnvironment).await?;
        serde_json::from_slice(&hit.body)
            .map(|body| lenient(&body))
            .map_err(|_| Failure::refused("the server did not report an environment"))
    }
}

/// Returns the answer that a command starts with.
pub(super) async fn first<Q: Query>(cache: &Cache<Q>, query: &Q) -> Result<CacheHit, Fault> {
    cache.answer_within(query, FALLBACK_DELAY).await.map_err(|mut fault| {
        // The cache's own message already explains values that are too old.
        if fault.cause == Cause::Outage && !fault.is_too_old {
            fault.message += NOTHING_KEPT;
        }
        fault
    })
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct OwnEnvironment;

impl Query for OwnEnvironment {
    fn name(&self) -> Vec<u8> {
        ENVIRONMENT_PATH.into()
    }

    fn path(&self) -> String {
        ENVIRONMENT_PATH.to_owned()
    }

    fn fetch<'a>(
        &'a self,
        caller: &'a Caller,
        _: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>> {
        Box::pin(async move {
            let answer = caller.client.send(Request::get(ENVIRONMENT_PATH)).await.map_err(|error| {
                let mut fault = Fault::from(error);
                if fault.cause != Cause::Outage {
                    fault.message += "\n  The service's environment is not known: name its secret with -path";
                }
                fault
            })?;

            let body = answer.data().to_string().into();
            Ok(Answer::new(ENVIRONMENT_PATH, body, answer.body(), SystemTime::now(), refresh))
        })
    }
}

/// Returns the folder of the cache, or `None` if the user has no cache folder or it cannot be made private.
fn folder() -> Option<PathBuf> {
    let folder = platform::cache_folder()?.join("conclave/run");
    if let Err(error) = platform::prepare_cache(&folder) {
        warn!("The values cannot be kept for an outage: {}: {error}", folder.display());
        return None;
    }
    Some(folder)
}
