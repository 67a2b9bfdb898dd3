//! The one cache behind files, processes, the proxy and `conclave run`. Its rules are in `docs/guides/agent-cache.md`.
//!
//! ```text
//! get, fresh, last <- store: answers in memory and on disk <- maintenance: refreshes, watches, renews <- cluster
//! ```
//!
//! Requests are sent by the maintenance task, so a caller that stops waiting cancels none: it takes the cached answer, and
//! is notified of the new one.

mod answer;
mod backoff;
mod connectivity;
mod entry;
mod fault;
mod lease;
mod lifetime;
mod maintenance;
mod revocation;
mod store;
#[cfg(test)]
mod tests;
mod token;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_client::{Client, Environment, OfflineCache, Secret};
use conclave_toolkit::failure::Failure;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::Instant;

pub use self::answer::{Answer, Kind, seconds, time_until};
pub use self::backoff::Backoff;
pub use self::connectivity::Connectivity;
use self::entry::Entry;
pub use self::entry::Mark;
pub use self::fault::{Cause, Fault};
pub use self::lifetime::{REFRESH_MIN, Refresh};
pub use self::maintenance::Caller;
pub use self::revocation::{Revocable, is_revoked, status_path};
pub use self::store::format_duration;
use self::store::{PROXY_CHECK_INTERVAL, Store, holder};
pub use self::token::{Access, CHECK_INTERVAL, TokenState, look_up};

/// A request whose answer can be cached and fetched again.
pub trait Query: Clone + Ord + Send + Sync + 'static {
    /// Its key in the disk cache.
    fn name(&self) -> Vec<u8>;

    /// The path as the caller gave it.
    fn path(&self) -> String;

    /// `before`: the previous answer, unless a request has failed since.
    fn fetch<'a>(
        &'a self,
        caller: &'a Caller,
        before: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Answers are in files or processes, so those that expire are replaced.
    Delivery,
    /// One read, without a watch.
    Once,
    /// Answers are served to clients on request, so those that expire are dropped.
    Proxy,
}

/// The maximum age of the answer for a path during an outage.
pub type OfflineMax = Arc<dyn Fn(&str) -> Duration + Send + Sync>;

#[derive(Clone)]
pub struct Settings {
    pub purpose: Purpose,
    pub offline_max: OfflineMax,
    pub refresh: Refresh,
    /// Only changes at this path and below are watched; empty: all.
    pub scope: String,
}

/// How a cache reaches the cluster.
#[derive(Clone)]
pub struct Upstream {
    /// Without a token.
    pub client: Client,
    pub connectivity: Arc<Connectivity>,
    pub token: TokenState,
}

/// A client for an [`Upstream`]. It fails over to another node within about a second. It gets no stale answers, which would pass
/// for confirmations of tokens and secrets.
pub fn connect(environment: Environment) -> Result<Client, Failure> {
    Ok(Client::builder().environment(environment).build()?.with_fast_failover().without_stale_fallback())
}

pub struct CacheHit {
    pub body: Bytes,
    /// Since the cluster last confirmed it.
    pub age: Duration,
    /// The cluster cannot confirm it at present.
    pub is_stale: bool,
    /// Until it expires, if it has no lease.
    pub time_left: Option<Duration>,
}

impl CacheHit {
    fn of(answer: &Answer, is_stale: bool) -> Self {
        Self {
            body: answer.body.clone(),
            age: answer.age(),
            is_stale,
            time_left: answer.expires_at.map(time_until),
        }
    }
}

pub struct Cache<Q> {
    store: Arc<Store<Q>>,
    maintenance: AbortHandle,
}

impl<Q> Drop for Cache<Q> {
    fn drop(&mut self) {
        self.maintenance.abort();
    }
}

impl<Q: Query> Cache<Q> {
    /// Starts the maintenance task, which runs until the cache is dropped. `disk`: this caller's partition.
    /// `checks_token`: the token is fixed, and nothing else monitors it.
    pub fn open(
        upstream: Upstream,
        disk: Option<OfflineCache>,
        settings: Settings,
        checks_token: bool,
    ) -> Self {
        let Upstream { client, connectivity, token } = upstream;
        let store = Arc::new(Store {
            settings,
            client,
            connectivity,
            token,
            disk,
            entries: Mutex::default(),
            changes: Mutex::default(),
            watched_since: Mutex::default(),
            updates: watch::Sender::new(()),
            due: tokio::sync::Notify::new(),
            has_save_failed: false.into(),
        });
        let own = Arc::clone(&store);
        let maintenance = tokio::spawn(async move {
            tokio::select! {
                _ = own.maintain() => {}
                _ = own.token.monitor_fixed(&own.client, &own.connectivity, PROXY_CHECK_INTERVAL), if checks_token => {}
            }
        });
        Self { store, maintenance: maintenance.abort_handle() }
    }

    pub fn token(&self) -> &TokenState {
        &self.store.token
    }

    /// Signals each new answer and each failure.
    pub fn updates(&self) -> watch::Receiver<()> {
        self.store.updates.subscribe()
    }

    /// Migrates an answer from the storage of an earlier release, unless there is a newer one.
    pub fn adopt(&self, query: &Q, answer: Answer) {
        let store = &self.store;
        if store.disk.as_ref().is_some_and(|disk| disk.find(&query.name()).is_none()) {
            store.save(query, &mut Entry { answer: Some(answer), ..Entry::new() });
        }
    }

    /// The cluster's answer, or the cached one if that does not arrive within `fallback_delay`. The query is kept
    /// current from now on. Fails if the cluster refuses it, or if there is an outage and no cached answer may be used.
    pub async fn get(&self, query: &Q, fallback_delay: Duration) -> Result<CacheHit, Fault> {
        let store = &self.store;
        let has_last = self.last(query).is_some();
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

    /// Resolves once the cluster has answered or refused the query, or the request has timed out.
    pub async fn settled(&self, query: &Q) {
        let mut updates = self.updates();
        let is_settled = || self.store.entries.lock().get(query).is_none_or(|entry| entry.is_settled);
        while !is_settled() && !self.store.token.is_refused() && updates.changed().await.is_ok() {}
    }

    /// As [`Cache::get`], without waiting.
    pub fn current(&self, query: &Q) -> Result<CacheHit, Fault> {
        let store = &self.store;
        let entries = store.entries.lock();
        let entry = entries.get(query);
        let answer = entry.and_then(|entry| entry.answer.as_ref()).filter(|answer| !answer.has_ended());
        let is_confirmed = store.connectivity.is_up()
            && entry.is_some_and(|entry| entry.read_at.is_some() && entry.fault.is_none());
        let fault = entry.and_then(|entry| entry.fault.clone());
        if store.token.is_refused() {
            return Err(fault.unwrap_or_else(maintenance::refusal));
        }
        if let Some(answer) = answer.filter(|answer| is_confirmed || store.may_serve(answer)) {
            return Ok(CacheHit::of(answer, !is_confirmed));
        }
        let mut fault = fault.unwrap_or_else(|| {
            let reason =
                store.connectivity.outage_reason().unwrap_or_else(|| "there is no valid token".to_owned());
            Fault::new(Cause::Outage, format!("{} cannot be read: {reason}", query.path()))
        });
        if let Some(answer) = answer {
            let (age, limit) = (format_duration(answer.age()), format_duration(store.offline_max(answer)));
            fault.message +=
                &format!("\n  The last values are {age} old, and their limit (offline max) is {limit}");
        }
        Err(fault)
    }

    /// The cached answer, if it may be used during an outage.
    pub fn last(&self, query: &Q) -> Option<CacheHit> {
        let mut entries = self.store.entries.lock();
        let answer = self.store.load_entry(&mut entries, query)?.answer.as_ref()?;
        self.store.may_serve(answer).then(|| CacheHit::of(answer, true))
    }

    /// An answer without a lease that needs no request: it was read recently, and no change event was missed since.
    pub fn fresh(&self, query: &Q) -> Option<CacheHit> {
        let watched_since = (*self.store.watched_since.lock())?;
        let mut entries = self.store.entries.lock();
        let entry = entries.get_mut(query)?;
        entry.used_at = Instant::now();
        // Changes of policies cause no event, so even a watched answer is trusted for a limited time.
        let is_fresh =
            |read_at: Instant| read_at >= watched_since && read_at.elapsed() < PROXY_CHECK_INTERVAL;
        let is_fresh =
            entry.read_at.is_some_and(is_fresh) && !entry.is_invalidated && self.store.connectivity.is_up();
        let answer = entry.answer.as_ref().filter(|answer| is_fresh && answer.is_read())?;
        (!answer.has_ended()).then(|| CacheHit::of(answer, false))
    }

    /// An answer with a lease, once the cluster has confirmed the lease; or as a stale answer, if that takes longer
    /// than `fallback_delay`.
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

    /// Call this before sending a request whose answer will be passed to [`Cache::insert`].
    pub fn mark(&self) -> Mark {
        self.store.changes.lock().mark()
    }

    /// Caches the answer to a request that the caller has sent itself with this token.
    pub fn insert(&self, query: &Q, answer: Answer, token: &Secret<String>, mark: Mark) {
        self.store.insert(query, Answer { holder: Some(holder(token)), ..answer }, mark);
    }

    /// Records the failure of such a request.
    pub fn fail(&self, query: &Q, fault: Fault) {
        self.store.fail(query, fault);
    }

    /// Refreshes an entry now, unless a request is in flight or the last one has failed.
    pub fn revalidate(&self, query: &Q) {
        if let Some(entry) = self.store.entries.lock().get_mut(query)
            && entry.fault.is_none()
            && !entry.is_busy
        {
            entry.invalidate(Instant::now());
            self.store.due.notify_one();
        }
    }

    /// Marks the matching answers as not fresh, and has their leases looked up.
    pub fn invalidate(&self, is_invalidated: impl Fn(&Answer) -> bool) {
        for entry in self.store.entries.lock().values_mut() {
            if entry.answer.as_ref().is_some_and(&is_invalidated) {
                entry.invalidate(if entry.has_lease() { Instant::now() } else { entry.due });
            }
        }
    }

    pub fn forget(&self, is_gone: impl Fn(&Answer) -> bool) {
        self.store.forget(is_gone);
    }

    /// Stops repeating the queries that have no answer, unless they are needed.
    pub fn give_up(&self, is_needed: impl Fn(&Q) -> bool) {
        self.store
            .entries
            .lock()
            .retain(|query, entry| entry.answer.is_some() || entry.is_busy || is_needed(query));
    }

    pub fn forget_all(&self) {
        self.store.forget_all(&maintenance::refusal());
    }
}
