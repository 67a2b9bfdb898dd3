//! The one cache behind files, processes, the proxy, Kubernetes and `conclave run`. Its rules are in `docs/reference/agent.md`.
//!
//! ```text
//! get, fresh, last <- store: answers in memory and on disk <- maintenance: refreshes, watches, renews <- cluster
//! ```
//!
//! Requests are sent by the maintenance task, so a caller that stops waiting cancels none: it takes the cached
//! answer, and is notified of the new one. The proxy is the exception: it sends its clients' requests, and confirms
//! their leases, itself.
//!
//! Vault's own proxy caches no KV secret of Conclave, because the responses lack `mount_type`. It would not
//! see the limits of references and of timed access.

mod answer;
mod backoff;
mod body;
mod connectivity;
pub mod countdown;
mod entry;
mod fault;
mod lease;
mod lifetime;
mod maintenance;
mod persistence;
mod revocation;
mod store;
#[cfg(test)]
mod tests;
mod token;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_client::{Client, Environment, Secret};
use conclave_proto::path_names::PathNames;
use conclave_toolkit::failure::Failure;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

pub use self::answer::{Answer, Kind, seconds, time_until};
pub use self::backoff::Backoff;
pub use self::body::{ANSWER_BYTES_MAX, collect_body};
pub use self::connectivity::{Connectivity, FALLBACK_DELAY};
pub use self::entry::Mark;
pub use self::fault::{Cause, Fault};
pub use self::lease::Lease;
pub use self::lifetime::{REFRESH_MIN, Refresh};
pub use self::maintenance::Caller;
pub use self::persistence::{Mirror, Mirrored, Partition, Persistence, fingerprint};
pub use self::revocation::{Revocable, Status};
pub use self::store::{PROXY_CHECK_INTERVAL, format_duration};
use self::store::{Store, holder};
pub use self::token::{Access, CHECK_INTERVAL, TokenExpiry, TokenState, look_up};

/// A request whose answer can be cached and fetched again.
pub trait Query: Clone + Ord + Send + Sync + 'static {
    /// Whether the cached body is kept if a new body differs only in [countdown fields](countdown). This is for
    /// readers that may print any part of the body, and so cannot leave such fields out of a comparison.
    const KEEPS_FIRST_BODY: bool = false;

    /// Returns the query's key in the disk cache.
    fn name(&self) -> Vec<u8>;

    /// Returns the path as the caller gave it.
    fn path(&self) -> String;

    /// Sends the request to the cluster. `before` is the previous answer, unless a request has failed since.
    fn fetch<'a>(
        &'a self,
        caller: &'a Caller,
        before: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Answers are delivered to files or processes, so expiring answers are replaced.
    Delivery,
    /// Like `Delivery`, but nothing is watched, and leases are seldom looked up. The owner of the cache checks
    /// for changes by calling [`Cache::confirm`].
    Volume,
    /// One read, without a watch.
    Once,
    /// Answers are served to clients on request, so expiring answers are dropped.
    Proxy,
}

/// The maximum age of the answer for a path during an outage.
pub type OfflineMax = Arc<dyn Fn(&PathNames) -> Duration + Send + Sync>;

#[derive(Clone)]
pub struct Settings {
    pub purpose: Purpose,
    pub offline_max: OfflineMax,
    pub refresh: Refresh,
    /// Only changes at this path and below are watched. An empty scope watches everything.
    pub scope: String,
}

/// How a cache reaches the cluster: its client, its token, and whether the cluster responds.
#[derive(Clone)]
pub struct Upstream {
    /// A client without a token.
    pub client: Client,
    pub connectivity: Arc<Connectivity>,
    pub token: TokenState,
}

impl Upstream {
    /// Starts health checks of the cluster. `fixed_token` is `None` if a login provides the tokens.
    pub fn new(client: Client, fixed_token: Option<Secret<String>>) -> Self {
        let client = client.requiring_proof(true);
        Self { connectivity: Connectivity::open(client.clone()), client, token: TokenState::new(fixed_token) }
    }
}

/// A background task that ends when this is dropped.
pub struct Task(AbortHandle);

impl Task {
    pub fn spawn(work: impl Future<Output: Send> + Send + 'static) -> Self {
        Self(tokio::spawn(work).abort_handle())
    }

    pub fn stop(&self) {
        self.0.abort();
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Builds a client for an [`Upstream`]. The client fails over to another node within about a second. It
/// accepts no stale reads, because they would be mistaken for confirmations of tokens and secrets.
pub fn connect(environment: Environment) -> Result<Client, Failure> {
    Ok(Client::builder().environment(environment).build()?.with_fast_failover().without_stale_fallback())
}

pub struct CacheHit {
    pub body: Bytes,
    /// The time since the cluster last confirmed the answer.
    pub age: Duration,
    /// True if the cluster cannot confirm the answer at present.
    pub is_stale: bool,
    /// The time until the answer expires, if it has no lease.
    pub time_left: Option<Duration>,
    /// The [age](Lease::age) of the answer's lease, or zero if it has none.
    pub lease_age: Duration,
    /// Whether the data has [fields that change by themselves](countdown::FIELDS).
    pub counts_down: bool,
}

impl CacheHit {
    fn of(answer: &Answer, is_stale: bool) -> Self {
        Self {
            body: answer.body.clone(),
            age: answer.age(),
            is_stale,
            time_left: answer.expires_at.map(time_until),
            lease_age: answer.lease.as_ref().map(Lease::age).unwrap_or_default(),
            counts_down: answer.counts_down,
        }
    }
}

pub struct Cache<Q> {
    store: Arc<Store<Q>>,
    _maintenance: Task,
}

impl<Q: Query> Cache<Q> {
    /// Starts the maintenance task, which runs until the cache is dropped.
    pub fn open(upstream: Upstream, persistence: Persistence, settings: Settings) -> Self {
        let Upstream { client, connectivity, token } = upstream;
        let store = Arc::new(Store {
            settings,
            client,
            connectivity,
            token,
            persistence,
            entries: Mutex::default(),
            changes: Mutex::default(),
            watched_since: Mutex::default(),
            updates: watch::Sender::new(()),
            due: tokio::sync::Notify::new(),
            has_save_failed: false.into(),
        });

        let own = Arc::clone(&store);
        Self { store, _maintenance: Task::spawn(async move { own.maintain().await }) }
    }

    pub fn token(&self) -> &TokenState {
        &self.store.token
    }

    /// Returns a receiver that is notified of each new answer and each failure.
    pub fn updates(&self) -> watch::Receiver<()> {
        self.store.updates.subscribe()
    }

    /// Returns the cluster's answer, or the cached answer if the cluster does not respond within
    /// `fallback_delay`. The query is kept current from now on. Fails if the cluster refuses the query, or if
    /// there is an outage and no cached answer may be used.
    pub async fn get(&self, query: &Q, fallback_delay: Duration) -> Result<CacheHit, Fault> {
        let store = &self.store;
        let has_last = self.last(query).is_some();

        // A login that is still pending after the delay must not keep the caller waiting.
        let mut access = store.token.access.subscribe();
        let without_token = async {
            tokio::time::sleep(fallback_delay).await;
            access.wait_for(|access| access.token().is_none()).await.is_ok()
        };

        tokio::select! {
            biased;
            () = self.settled(query) => {}
            () = store.connectivity.fallback_due(fallback_delay), if has_last => {}
            () = store.connectivity.lost() => {}
            _ = without_token => {}
        }
        self.current(query)
    }

    /// Like [`Cache::get`], but also waits for a slow login or request if there is no cached answer to fall
    /// back to.
    pub async fn answer_within(&self, query: &Q, fallback_delay: Duration) -> Result<CacheHit, Fault> {
        match self.get(query, fallback_delay).await {
            Err(fault) if fault.cause == Cause::Outage => self.settled(query).await,
            result => return result,
        }
        self.current(query)
    }

    /// Makes the next [`Cache::get`] wait until the cluster has confirmed or replaced the answer.
    pub fn confirm(&self, query: &Q) {
        if let Some(entry) = self.store.entries.lock().get_mut(query)
            && entry.can_be_checked()
        {
            entry.is_settled = false;
            entry.invalidate(Instant::now());
            self.store.due.notify_one();
        }
    }

    /// Loads an answer from before a restart, so that its renewal resumes.
    pub fn resume(&self, query: &Q) {
        self.store.load_entry(&mut self.store.entries.lock(), query);
    }

    /// Returns the issued credentials and certificates that expire, with their queries.
    pub fn expiring(&self) -> Vec<(Q, Answer)> {
        let entries = self.store.entries.lock();
        let answers = entries.iter().filter_map(|(query, entry)| Some((query, entry.answer.as_ref()?)));
        let expiring = answers.filter(|(_, answer)| !answer.is_read() && answer.ends_at().is_some());
        expiring.map(|(query, answer)| (query.clone(), answer.clone())).collect()
    }

    /// Warns of each credential that will expire without renewal. Call this when the cache is about to be
    /// dropped while its credentials stay in use.
    pub fn warn_of_expiry(&self, remedy: &str) {
        for (query, answer) in self.expiring() {
            let left = format_duration(answer.ends_at().map(time_until).unwrap_or_default());
            warn!(
                "Warning: the secret from {} expires within {left}, and is not renewed: {remedy}",
                query.path()
            );
        }
    }

    /// Resolves once the cluster has answered or refused the query, or the request or the login has failed.
    async fn settled(&self, query: &Q) {
        let mut updates = self.updates();
        let is_settled = || self.store.entries.lock().get(query).is_none_or(|entry| entry.is_settled);
        while !is_settled() && !self.store.token.has_failed() && updates.changed().await.is_ok() {}
    }

    /// Like [`Cache::get`], but without waiting.
    pub fn current(&self, query: &Q) -> Result<CacheHit, Fault> {
        let store = &self.store;
        let entries = store.entries.lock();
        let entry = entries.get(query);
        let answer = entry.and_then(|entry| entry.answer.as_ref()).filter(|answer| !answer.has_ended());
        let is_confirmed = store.connectivity.is_up()
            && entry.is_some_and(|entry| entry.read_at.is_some() && entry.fault.is_none());
        let fault = entry.and_then(|entry| entry.fault.clone());

        if store.token.is_refused() {
            return Err(fault.unwrap_or_else(|| store.token.refusal()));
        }
        if let Some(answer) = answer
            && (is_confirmed || store.may_serve(answer))
        {
            return Ok(CacheHit::of(answer, !is_confirmed));
        }

        // No answer may be served, so explain why.
        let mut fault = fault.unwrap_or_else(|| {
            let reason = store.connectivity.outage_reason().or_else(|| store.token.login_failure());
            let reason = reason.unwrap_or_else(|| "there is no valid token".to_owned());
            Fault::new(Cause::Outage, format!("{} cannot be read: {reason}", query.path()))
        });
        if let Some(answer) = answer {
            let age = format_duration(answer.age());
            let limit = format_duration(store.offline_max(answer));
            fault.message +=
                &format!("\n  The last values are {age} old, and their limit (offline max) is {limit}");
            fault.is_too_old = true;
        }
        Err(fault)
    }

    /// Returns the cached answer, if it may be used during an outage.
    pub fn last(&self, query: &Q) -> Option<CacheHit> {
        let mut entries = self.store.entries.lock();
        let answer = self.store.load_entry(&mut entries, query)?.answer.as_ref()?;
        self.store.may_serve(answer).then(|| CacheHit::of(answer, true))
    }

    /// Returns an answer without a lease that can be served without a request, because it was read recently
    /// and no change event was missed since.
    pub fn fresh(&self, query: &Q) -> Option<CacheHit> {
        let watched_since = (*self.store.watched_since.lock())?;
        let mut entries = self.store.entries.lock();
        let entry = entries.get_mut(query)?;
        entry.used_at = Instant::now();

        // Changes of policies cause no event, so even a watched answer is trusted for a limited time.
        let read_at = entry.read_at?;
        let is_recent = read_at >= watched_since && read_at.elapsed() < PROXY_CHECK_INTERVAL;
        if !is_recent || entry.is_invalidated || !self.store.connectivity.is_up() {
            return None;
        }

        let answer = entry.answer.as_ref()?;
        if !answer.is_read() || answer.has_ended() {
            return None;
        }
        Some(CacheHit::of(answer, false))
    }

    /// Returns an answer with a lease, once the cluster has confirmed the lease. If the confirmation takes
    /// longer than `fallback_delay`, returns the answer as stale.
    pub async fn leased(&self, query: &Q, fallback_delay: Duration) -> Option<CacheHit> {
        let store = &self.store;
        if !store.load_entry(&mut store.entries.lock(), query)?.has_lease() {
            return None;
        }

        let caller = store.caller()?;
        let confirmed = tokio::select! {
            biased;
            () = store.connectivity.fallback_due(fallback_delay) => Err(Cause::Outage),
            confirmed = store.confirm_lease(query, &caller) => confirmed,
        };
        match confirmed {
            Ok(true) => self.current(query).ok(),
            Err(Cause::Outage) => self.last(query),
            Ok(false) | Err(_) => None,
        }
    }

    /// Returns the current position in the change log. Call this before sending a request whose answer will
    /// be passed to [`Cache::insert`].
    pub fn mark(&self) -> Mark {
        self.store.changes.lock().mark()
    }

    /// Caches the answer to a request that the caller has sent itself with this token.
    pub fn insert(&self, query: &Q, answer: Answer, token: &Secret<String>, mark: Mark) {
        self.store.insert(query, Answer { holder: Some(holder(token)), ..answer }, mark);
    }

    /// Records the failure of a request that the caller has sent itself.
    pub fn fail(&self, query: &Q, fault: Fault) {
        self.store.fail(query, fault);
    }

    /// Refreshes an entry now, unless a request is in flight, the last one has failed, or a refresh would replace a
    /// credential that is in use.
    pub fn revalidate(&self, query: &Q) {
        if let Some(entry) = self.store.entries.lock().get_mut(query)
            && entry.fault.is_none()
            && !entry.is_busy
        {
            entry.invalidate(Instant::now());
            self.store.due.notify_one();
        }
    }

    /// Marks the matching answers as possibly outdated, so that they are read again or their leases are looked
    /// up.
    pub fn invalidate(&self, is_invalidated: impl Fn(&Answer) -> bool) {
        for entry in self.store.entries.lock().values_mut() {
            if entry.answer.as_ref().is_some_and(&is_invalidated) {
                entry.invalidate(if entry.has_lease() { Instant::now() } else { entry.due });
            }
        }
    }

    /// Drops the matching answers from memory and from the disk.
    pub fn forget(&self, is_gone: impl Fn(&Answer) -> bool) {
        self.store.forget(is_gone);
    }

    /// Stops retrying the queries that have no answer, except those for which `is_needed` returns true.
    pub fn give_up(&self, is_needed: impl Fn(&Q) -> bool) {
        self.store
            .entries
            .lock()
            .retain(|query, entry| entry.answer.is_some() || entry.is_busy || is_needed(query));
    }

    /// Drops all answers from memory and from the disk.
    pub fn forget_all(&self) {
        self.store.forget_all(&self.store.token.refusal());
    }
}
