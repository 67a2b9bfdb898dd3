//! The one cache behind files, processes, the proxy and `conclave run`. Its rules are in `docs/guides/agent-cache.md`.
//!
//! ```text
//! get, fresh, last <- store: answers in memory and on disk <- upkeep: asks what is due, watches, renews <- cluster
//! ```
//!
//! Requests are made by the upkeep, which nobody interrupts: who has waited long enough takes the last answer, and hears of the next.

mod answer;
mod backoff;
mod connectivity;
mod entry;
mod fault;
mod lease;
mod lifetime;
mod maintenance;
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

pub use self::answer::{Answer, Kind, seconds, until};
pub use self::backoff::Backoff;
pub use self::connectivity::Contact;
use self::entry::Entry;
pub use self::entry::Mark;
pub use self::fault::{Cause, Fault};
pub use self::lifetime::{REFRESH_MIN, Refresh};
pub use self::maintenance::Caller;
pub use self::store::told;
use self::store::{PROXY_CHECK_INTERVAL, Store, holder};
pub use self::token::{Access, CHECK_INTERVAL, TokenState, look_up};

/// What the cluster can be asked, again and again.
pub trait Question: Clone + Ord + Send + Sync + 'static {
    /// Names its answer on disk.
    fn name(&self) -> Vec<u8>;

    /// As it was asked.
    fn path(&self) -> String;

    /// `before`: the last answer, if nothing has failed since.
    fn ask<'a>(
        &'a self,
        caller: &'a Caller,
        before: Option<&'a Answer>,
        refresh: Refresh,
    ) -> BoxFuture<'a, Result<Answer, Fault>>;
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Its answers are in files or processes: what ends is replaced.
    Delivery,
    /// The same for one moment: nothing is watched.
    Once,
    /// Its answers are asked for by programs: what ends is dropped.
    Proxy,
}

/// How old the answer for a path may be while the cluster does not answer.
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
pub struct Link {
    /// Without a token.
    pub client: Client,
    pub contact: Arc<Contact>,
    pub token: TokenState,
}

/// A client for [`Link`]. It gives up on a node early, since another node or the cache can answer.
pub fn connect(environment: Environment) -> Result<Client, Failure> {
    Ok(Client::builder().environment(environment).build()?.with_fast_failover())
}

/// An answer from the cache.
pub struct Served {
    pub body: Bytes,
    /// Since the cluster last vouched for it.
    pub age: Duration,
    /// The cluster cannot say at present whether it is right.
    pub is_stale: bool,
}

impl Served {
    fn of(answer: &Answer, is_stale: bool) -> Self {
        Self { body: answer.body.clone(), age: answer.age(), is_stale }
    }
}

pub struct Cache<Q> {
    store: Arc<Store<Q>>,
    upkeep: AbortHandle,
}

impl<Q> Drop for Cache<Q> {
    fn drop(&mut self) {
        self.upkeep.abort();
    }
}

impl<Q: Question> Cache<Q> {
    /// Keeps its answers current until it is dropped. `disk`: the part of this caller. `checks_token`: the token is a given one that
    /// nobody else looks after.
    pub fn open(link: Link, disk: Option<OfflineCache>, settings: Settings, checks_token: bool) -> Self {
        let Link { client, contact, token } = link;
        let store = Arc::new(Store {
            settings,
            client,
            contact,
            token,
            disk,
            entries: Mutex::default(),
            changes: Mutex::default(),
            watched_since: Mutex::default(),
            updates: watch::Sender::new(()),
            due: tokio::sync::Notify::new(),
            is_unsaved: false.into(),
        });
        let own = Arc::clone(&store);
        let upkeep = tokio::spawn(async move {
            tokio::select! {
                _ = own.keep_current() => {}
                _ = own.token.check_given(&own.client, &own.contact, PROXY_CHECK_INTERVAL), if checks_token => {}
            }
        });
        Self { store, upkeep: upkeep.abort_handle() }
    }

    pub fn token(&self) -> &TokenState {
        &self.store.token
    }

    /// Changes whenever a question has a new answer, or has failed.
    pub fn updates(&self) -> watch::Receiver<()> {
        self.store.updates.subscribe()
    }

    /// Takes over an answer that an earlier release has kept in another place, unless there is a newer one.
    pub fn adopt(&self, question: &Q, answer: Answer) {
        let store = &self.store;
        if store.disk.as_ref().is_some_and(|disk| disk.find(&question.name()).is_none()) {
            store.save(question, &mut Entry { answer: Some(answer), ..Entry::new() });
        }
    }

    /// The cluster's answer; or the last one, if that does not come within `patience`. It is kept current from now on.
    ///
    /// # Errors
    /// The cluster refuses it; or does not respond, and there is no last answer that may be used.
    pub async fn get(&self, question: &Q, patience: Duration) -> Result<Served, Fault> {
        let store = &self.store;
        let has_last = self.last(question).is_some();
        let mut access = store.token.access.subscribe();
        let without_token = async {
            tokio::time::sleep(patience).await;
            access.wait_for(|access| access.token().is_none()).await.is_ok()
        };
        tokio::select! {
            biased;
            () = self.asked(question) => {}
            () = store.contact.give_up_after(patience), if has_last => {}
            () = store.contact.lost() => {}
            _ = without_token => {}
        }
        self.current(question)
    }

    /// Resolves once the cluster has answered or refused a question, or a request's time limit has passed.
    pub async fn asked(&self, question: &Q) {
        let mut updates = self.updates();
        let is_asked = || self.store.entries.lock().get(question).is_none_or(|entry| entry.is_asked);
        while !is_asked() && !self.store.token.is_refused() && updates.changed().await.is_ok() {}
    }

    /// As [`Cache::get`], without waiting.
    pub fn current(&self, question: &Q) -> Result<Served, Fault> {
        let store = &self.store;
        let entries = store.entries.lock();
        let entry = entries.get(question);
        let answer = entry.and_then(|entry| entry.answer.as_ref()).filter(|answer| !answer.has_ended());
        let is_confirmed = store.contact.responds()
            && entry.is_some_and(|entry| entry.read_at.is_some() && entry.fault.is_none());
        let fault = entry.and_then(|entry| entry.fault.clone());
        if store.token.is_refused() {
            return Err(fault.unwrap_or_else(maintenance::refusal));
        }
        if let Some(answer) = answer.filter(|answer| is_confirmed || store.may_serve(answer)) {
            return Ok(Served::of(answer, !is_confirmed));
        }
        let mut fault = fault.unwrap_or_else(|| {
            let why = store.contact.trouble().unwrap_or_else(|| "there is no valid token".to_owned());
            Fault::new(Cause::Outage, format!("{} cannot be read: {why}", question.path()))
        });
        if let Some(answer) = answer {
            let (age, limit) = (told(answer.age()), told(store.offline_max(answer)));
            fault.message +=
                &format!("\n  The last values are {age} old, and their limit (offline max) is {limit}");
        }
        Err(fault)
    }

    /// The last answer, if it may be used while the cluster does not answer.
    pub fn last(&self, question: &Q) -> Option<Served> {
        let mut entries = self.store.entries.lock();
        let answer = self.store.enter(&mut entries, question)?.answer.as_ref()?;
        self.store.may_serve(answer).then(|| Served::of(answer, true))
    }

    /// An answer without a lease that is as good as the cluster's: it was read lately, and no change was missed since.
    pub fn fresh(&self, question: &Q) -> Option<Served> {
        let watched_since = (*self.store.watched_since.lock())?;
        let mut entries = self.store.entries.lock();
        let entry = entries.get_mut(question)?;
        entry.used_at = Instant::now();
        // No event tells of a change of policies.
        let is_fresh =
            |read_at: Instant| read_at >= watched_since && read_at.elapsed() < PROXY_CHECK_INTERVAL;
        let is_fresh =
            entry.read_at.is_some_and(is_fresh) && !entry.is_doubted && self.store.contact.responds();
        let answer = entry.answer.as_ref().filter(|answer| is_fresh && answer.only_reads())?;
        (!answer.has_ended()).then(|| Served::of(answer, false))
    }

    /// The answer with a lease, once the cluster has confirmed that; or as the last one, if it cannot within `patience`.
    pub async fn leased(&self, question: &Q, patience: Duration) -> Option<Served> {
        let store = &self.store;
        if !store.enter(&mut store.entries.lock(), question)?.has_lease() {
            return None;
        }
        let caller = store.caller()?;
        let confirmed = tokio::select! {
            biased;
            () = store.contact.give_up_after(patience) => Err(Cause::Outage),
            confirmed = store.confirm_lease(question, &caller) => confirmed,
        };
        match confirmed {
            Ok(true) => self.current(question).ok(),
            Err(Cause::Outage) => self.last(question),
            Ok(false) | Err(_) => None,
        }
    }

    /// To be taken before a request whose answer is to be kept.
    pub fn mark(&self) -> Mark {
        self.store.changes.lock().mark()
    }

    /// Takes the answer to a request that somebody else has made with this token.
    pub fn keep(&self, question: &Q, answer: Answer, token: &Secret<String>, mark: Mark) {
        self.store.keep(question, Answer { holder: Some(holder(token)), ..answer }, mark);
    }

    /// The same for a refusal.
    pub fn fail(&self, question: &Q, fault: Fault) {
        self.store.fail(question, fault);
    }

    /// Has a question asked now, unless that is under way or has just failed.
    pub fn revalidate(&self, question: &Q) {
        if let Some(entry) = self.store.entries.lock().get_mut(question)
            && entry.fault.is_none()
            && !entry.is_busy
        {
            entry.doubt(Instant::now());
            self.store.due.notify_one();
        }
    }

    /// These answers are not fresh any more; their leases are looked up.
    pub fn doubt(&self, is_doubted: impl Fn(&Answer) -> bool) {
        for entry in self.store.entries.lock().values_mut() {
            if entry.answer.as_ref().is_some_and(&is_doubted) {
                entry.doubt(if entry.has_lease() { Instant::now() } else { entry.due });
            }
        }
    }

    pub fn forget(&self, is_gone: impl Fn(&Answer) -> bool) {
        self.store.forget(is_gone);
    }

    pub fn forget_all(&self) {
        self.store.forget_all(&maintenance::refusal());
    }
}
