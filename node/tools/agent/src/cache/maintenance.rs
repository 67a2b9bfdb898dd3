//! The background task of a cache: follows changes of the token, watches for changed secrets, and refreshes what is due.

use std::convert::Infallible;
use std::time::Duration;

use conclave_client::{Client, Event, Progress, Secret, Watch};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use super::answer::{Answer, Kind, time_until};
use super::backoff::Backoff;
use super::entry::{Entry, affects_any};
use super::fault::{Cause, Fault};
use super::lifetime::REFRESH_MIN;
use super::revocation::{Revocable, Status};
use super::store::{Store, format_duration, holder};
use super::token::Access;
use super::{Purpose, Query};

const REQUESTS_AT_ONCE: usize = 16;
/// The longest time between two scans for entries that are due or have expired.
const TICK: Duration = Duration::from_secs(1);
const WATCH_PAUSE_MIN: Duration = Duration::from_millis(500);
const WATCH_PAUSE_MAX: Duration = Duration::from_secs(10);
/// The first pause after a watch was refused. The watch is retried, because policies may change.
const REFUSED_PAUSE_MIN: Duration = Duration::from_secs(60);
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(60 * 60);

/// A token, with a client that sends it.
pub struct Caller {
    pub token: Secret<String>,
    pub client: Client,
    /// The fingerprint of the token.
    pub holder: String,
}

/// What the check of a certificate means for its answer.
#[derive(PartialEq, Eq)]
enum Verdict {
    /// The answer has no certificate to check, or its certificate is due for replacement.
    NotChecked,
    /// The certificate is not known to be revoked, and stays in use.
    Keep,
    Revoked,
}

impl<Q: Query> Store<Q> {
    /// Returns the current token with a client that sends it, or `None` if there is no token.
    pub fn caller(&self) -> Option<Caller> {
        let token = self.token.token()?;
        Some(Caller { client: self.client.with_token(&token).ok()?, holder: holder(&token), token })
    }

    /// Refreshes and watches the cached answers, and starts over whenever the state of the login changes.
    pub async fn maintain(&self) -> Infallible {
        let mut access = self.token.access.subscribe();
        let mut has_warned = false;
        loop {
            let state = access.borrow_and_update().clone();
            match state {
                Access::Refused => self.forget_all(&self.token.refusal()),
                Access::Offline | Access::Failed => self.updates.send_replace(()),
                Access::Revoked => {
                    self.forget(|answer| answer.kind == Kind::Issued);
                    self.updates.send_replace(());
                }
                _ => {}
            }

            let caller = self.caller();
            self.switch_token(caller.as_ref());

            let watching = async {
                match &caller {
                    Some(caller) if matches!(self.settings.purpose, Purpose::Delivery | Purpose::Proxy) => {
                        Box::pin(self.watch(&caller.client, &mut has_warned)).await
                    }
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                _ = access.changed() => {}
                never = self.refresh_due(caller.as_ref()) => return never,
                never = watching => return never,
            }
            self.set_watched(false);
        }
    }

    /// Resets the entries for a new token. Requests in flight with the previous token have been cancelled.
    fn switch_token(&self, caller: Option<&Caller>) {
        let Some(caller) = caller else { return };
        // A credential that was issued to another token expires with that token, and must be replaced.
        let is_foreign =
            |answer: &Answer| answer.kind == Kind::Issued && answer.holder.as_ref() != Some(&caller.holder);

        if self.is_proxy() {
            self.forget(is_foreign);
        }

        for entry in self.entries.lock().values_mut() {
            entry.is_busy = false;
            entry.backoff.reset();
            entry.is_settled &= entry.answer.is_some();
            if entry.answer.as_ref().is_some_and(is_foreign) {
                entry.due = Instant::now();
            }
        }

        self.record_change(None);
    }

    /// Sends the requests that are due, and expires answers. Without a caller, it only expires answers.
    async fn refresh_due(&self, caller: Option<&Caller>) -> Infallible {
        let permits = Semaphore::new(REQUESTS_AT_ONCE);
        let mut in_flight = FuturesUnordered::new();
        let mut was_up = self.connectivity.is_up();
        loop {
            let is_up = self.connectivity.is_up();
            let is_restored = is_up && !was_up;
            was_up = is_up;

            let (due, next) = self.collect_due(caller.is_some(), is_restored);
            for query in due {
                let Some(caller) = caller else { break };
                let permits = &permits;
                in_flight.push(async move {
                    let _permit = permits.acquire().await;
                    self.connectivity.in_turn(|| self.refresh(&query, caller)).await;
                    if let Some(entry) = self.entries.lock().get_mut(&query) {
                        entry.is_busy = false;
                    }
                });
            }

            let is_fetching = !in_flight.is_empty();
            tokio::select! {
                () = async { while in_flight.next().await.is_some() {} }, if is_fetching => {}
                () = self.due.notified() => {}
                () = self.connectivity.restored() => {}
                () = sleep_until(next) => {}
            }
        }
    }

    /// Expires answers. Returns the queries that are due, and the time of the next scan.
    fn collect_due(&self, has_token: bool, is_restored: bool) -> (Vec<Q>, Instant) {
        let now = Instant::now();
        let mut due = Vec::new();
        let mut next = now + TICK;
        let is_connected = has_token && self.connectivity.is_up();

        let mut entries = self.entries.lock();
        let count = entries.len();
        entries.retain(|query, entry| {
            if entry.answer.as_ref().is_some_and(Answer::has_ended) {
                self.expire(query, entry);
                self.updates.send_replace(());
            }
            if entry.answer.is_none() && self.is_proxy() {
                return false;
            }

            if let Some(answer) = &entry.answer {
                if let Some(end) = answer.ends_at() {
                    next = next.min(now + time_until(end));
                }

                // An answer that cannot be read again or looked up counts as current until it expires.
                let is_final =
                    !answer.is_read() && answer.lease.as_ref().is_none_or(|lease| !lease.allows_lookup);
                if is_final && is_connected && entry.read_at.is_some() {
                    self.mark_verified(query, entry, count);
                }
            }

            // After an outage, failed requests are retried without waiting for their backoff.
            if is_restored && entry.fault.is_some() {
                entry.backoff.reset();
                entry.due = now;
            }

            if has_token && !entry.is_busy {
                if entry.due <= now {
                    entry.is_busy = true;
                    due.push(query.clone());
                } else {
                    next = next.min(entry.due);
                }
            }
            true
        });
        (due, next)
    }

    /// Brings one entry up to date: confirms its certificate or lease, or else sends its query again.
    async fn refresh(&self, query: &Q, caller: &Caller) {
        // A one-shot cache does not reuse a lease, because nothing would renew it.
        if self.settings.purpose != Purpose::Once {
            let verdict = self.check_certificate(query, caller).await;
            let has_lease = self.entries.lock().get(query).is_some_and(Entry::has_lease);
            let is_kept = match verdict {
                Verdict::Revoked => false,
                Verdict::Keep if !has_lease => true,
                // The answer is kept if its lease is confirmed, and also if the state of the lease is unknown.
                _ => self.confirm_lease(query, caller).await != Ok(false),
            };
            if is_kept {
                return;
            }
        }

        let before = match self.entries.lock().get(query) {
            None => return,
            Some(entry)
                if self.is_proxy() && entry.answer.as_ref().is_none_or(|answer| !answer.is_read()) =>
            {
                // The proxy never has a new credential issued unless a client asks for one.
                return;
            }
            // After a failure or a restart the mount may have changed, so the path is resolved again.
            Some(entry) if entry.fault.is_some() || entry.read_at.is_none() => None,
            Some(entry) => entry.answer.clone(),
        };

        let mark = self.changes.lock().mark();
        let stale_caller = self.caller_accepting_stale(query, caller);
        let sender = stale_caller.as_ref().unwrap_or(caller);
        match query.fetch(sender, before.as_ref(), self.settings.refresh).await {
            Ok(answer) if stale_caller.is_some() && answer.stale_for.is_some() => {
                self.insert_stale(query, Answer { holder: Some(caller.holder.clone()), ..answer });
            }
            Ok(answer) => {
                self.connectivity.record_response();
                self.insert(query, Answer { holder: Some(caller.holder.clone()), ..answer }, mark);
            }
            Err(fault) => {
                if matches!(fault.cause, Cause::Refused | Cause::Forbidden | Cause::Denied) {
                    self.connectivity.record_response();
                }

                // If the login replaces the token, all requests are sent again, so the refusal is not recorded.
                if matches!(fault.cause, Cause::Forbidden | Cause::Denied)
                    && Box::pin(self.token.is_replaced_after_refusal(&caller.token)).await
                {
                    return;
                }

                // If the path has changed while the request was in flight, the failure may be outdated
                // already.
                let is_outdated =
                    !fault.paths.is_empty() && self.changes.lock().may_affect(mark, &fault.paths);
                self.fail(query, fault);
                if is_outdated && let Some(entry) = self.entries.lock().get_mut(query) {
                    entry.due = entry.due.min(Instant::now() + TICK);
                }
            }
        }
    }

    /// Returns a caller that accepts stale reads, if the entry has no answer, and has read none since it was
    /// created or cleared. In any other case, a node that is cut off could return data that is older than what the
    /// cache has already seen.
    fn caller_accepting_stale(&self, query: &Q, caller: &Caller) -> Option<Caller> {
        let is_unanswered = |entry: &Entry| entry.answer.is_none() && entry.read_at.is_none();
        if !self.entries.lock().get(query).is_some_and(is_unanswered) {
            return None;
        }

        let client = caller.client.with_stale_fallback()?;
        Some(Caller { client, token: caller.token.clone(), holder: caller.holder.clone() })
    }

    /// Checks whether the certificate of the cached answer was revoked. If the certificate stays in use,
    /// schedules the next check.
    async fn check_certificate(&self, query: &Q, caller: &Caller) -> Verdict {
        let revocable = self.entries.lock().get(query).and_then(|entry| {
            let answer = entry.answer.as_ref()?;
            let is_own = answer.kind == Kind::Certificate || answer.holder.as_ref() == Some(&caller.holder);
            if is_own { answer.revocable.clone() } else { None }
        });
        let Some(revocable) = revocable else { return Verdict::NotChecked };
        if time_until(revocable.replace_at) < REFRESH_MIN {
            return Verdict::NotChecked;
        }

        let mark = self.changes.lock().mark();
        let status = revocable.status(&caller.client).await;
        if status == Status::Revoked {
            warn!(
                "The certificate from {} was revoked, or its issuer is revoked or gone: asking for a new one",
                query.path()
            );
            return Verdict::Revoked;
        }

        let is_outdated = self.changes.lock().may_affect(mark, std::slice::from_ref(&revocable.path));
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(query) else { return Verdict::NotChecked };
        let Some(answer) = &mut entry.answer else { return Verdict::NotChecked };
        // This certificate has a lease that the cache does not know, so it would be revoked without notice when
        // its token ends. It is therefore replaced now.
        if status == Status::Leased && answer.kind == Kind::Certificate {
            return Verdict::NotChecked;
        }

        answer.revocable = Some(Revocable { is_in_doubt: false, ..revocable });
        entry.due = self.next_check(answer);

        // Check again soon if the status is unknown, or may have changed during the lookup.
        if is_outdated || status == Status::Unknown {
            entry.due = entry.due.min(Instant::now() + entry.backoff.pause());
        } else if entry.fault.is_none() {
            entry.backoff.reset();
            entry.read_at = Some(Instant::now());
        }

        // An entry with a lease counts as settled only once that lease is confirmed.
        if !entry.has_lease() && !entry.is_settled {
            entry.is_settled = true;
            self.updates.send_replace(());
        }
        Verdict::Keep
    }

    /// Renews or looks up the lease of the cached answer. Returns whether there is a lease that the cluster
    /// confirms and that is not exhausted. After an error, the state of the lease is unknown.
    pub async fn confirm_lease(&self, query: &Q, caller: &Caller) -> Result<bool, Cause> {
        let is_own = |answer: &&Answer| answer.holder.as_ref() == Some(&caller.holder);
        let before = self
            .entries
            .lock()
            .get(query)
            .and_then(|entry| entry.answer.as_ref().filter(is_own)?.lease.clone());
        let Some(before) = before else { return Ok(false) };

        let confirmed = before.clone().confirm(&caller.client, self.settings.refresh.threshold).await;
        let lease = confirmed.map_err(|fault| {
            let cause = fault.cause;
            self.fail(query, fault);
            cause
        })?;
        if before.allows_lookup {
            self.connectivity.record_response();
        }

        let mut entries = self.entries.lock();
        let count = entries.len();
        let Some(entry) = entries.get_mut(query) else { return Ok(false) };
        // The answer may have been replaced while the lock was released.
        let is_same = |answer: &&mut Answer| answer.lease.as_ref().is_some_and(|known| known.id == before.id);
        let Some(answer) = entry.answer.as_mut().filter(is_same) else { return Ok(false) };

        let Some(lease) = lease else {
            if !self.is_proxy() {
                warn!("The lease of {} is no longer valid: asking for a new secret", query.path());
            }
            self.drop_answer(query, entry);
            entry.is_settled = false;
            return Ok(false);
        };

        // The lookup may have been denied because the token itself is no longer valid.
        if before.allows_lookup && !lease.allows_lookup {
            self.token.recheck();
        }

        if lease != before {
            entry.saved_at = None;
        }

        // An exhausted lease stays in use while its replacement is postponed until the next login.
        let waits_for_new_token = !time_until(self.due_at(&lease)).is_zero();
        let is_usable = !lease.is_exhausted() || waits_for_new_token;
        answer.lease = Some(lease);
        entry.due = self.next_check(answer);
        self.mark_verified(query, entry, count);

        if is_usable {
            entry.backoff.reset();
            entry.read_at = Some(Instant::now());
            if entry.fault.is_some() || !entry.is_settled {
                entry.fault = None;
                entry.is_settled = true;
                self.updates.send_replace(());
            }
        }
        Ok(is_usable)
    }

    /// Keeps a watch for changed secrets open. `has_warned` records whether the log already says that changes
    /// cannot be watched.
    async fn watch(&self, client: &Client, has_warned: &mut bool) -> Infallible {
        // There is nothing to watch until the cache has an entry.
        while self.entries.lock().is_empty() {
            let _has_changed = self.updates.subscribe().changed().await;
        }

        let mut watch = client.watch(&self.settings.scope);
        let mut after_outage = Backoff::new(WATCH_PAUSE_MIN, WATCH_PAUSE_MAX);
        let mut after_refusal = Backoff::new(REFUSED_PAUSE_MIN, REFUSED_PAUSE_MAX);
        let mut was_opened = false;
        loop {
            let Err(error) = watch.begin().await else {
                if !was_opened {
                    was_opened = true;
                    // Changes between the earlier reads and the start of the watch were missed.
                    self.record_change(None);
                }
                after_outage.reset();
                self.follow(&mut watch).await;
                continue;
            };

            let fault = Fault::from(error);
            self.token.record_failure(fault.cause);
            if matches!(fault.cause, Cause::Outage | Cause::InvalidToken) {
                self.connectivity.record_failure();
                tokio::select! {
                    () = after_outage.wait() => {}
                    () = self.connectivity.restored() => {}
                }
                continue;
            }

            // The denial may mean that the token has expired. A new login then cancels this wait, so that the
            // misleading warning below is not logged.
            sleep(if fault.cause == Cause::Denied { TICK * 2 } else { Duration::ZERO }).await;
            if !self.is_proxy() && !*has_warned {
                *has_warned = true;
                let reason = match fault.cause {
                    Cause::Forbidden => "policies do not allow \"read\" at sys/events/subscribe/*",
                    _ => "the server refuses sys/events/subscribe/*",
                };
                warn!(
                    "Changes are noticed every {} only: {reason}",
                    format_duration(self.settings.refresh.interval)
                );
            }
            after_refusal.wait().await;
        }
    }

    /// Applies events until the stream ends.
    async fn follow(&self, watch: &mut Watch) {
        self.set_watched(true);
        let mut verified_at = Instant::now();
        loop {
            match watch.progress().await {
                Ok(Progress::Quiet) => self.connectivity.record_response(),
                Ok(Progress::Event(Event::Changed(changed))) => {
                    let kind = &changed.event_type;
                    // A deleted secret is dropped at once. Otherwise the proxy would serve it as stale if the
                    // refresh failed.
                    if self.is_proxy() && (kind.contains("delete") || kind.contains("destroy")) {
                        self.forget(|answer| affects_any(&changed.path, &answer.paths));
                    }
                    self.record_change(Some(&changed.path));
                }
                // Events were missed. A backup may have been restored that lacks the token or its leases.
                Ok(Progress::Event(_)) => {
                    self.token.recheck();
                    self.record_change(None);
                }
                Ok(Progress::Interrupted) | Err(_) => return self.set_watched(false),
            }

            self.token.set_watched(true);
            if verified_at.elapsed() >= TICK {
                verified_at = Instant::now();
                self.verify_watched();
            }
        }
    }

    fn set_watched(&self, is_watched: bool) {
        self.token.set_watched(is_watched);
        *self.watched_since.lock() = is_watched.then(Instant::now);
    }

    /// Marks the watched answers that no event has invalidated as confirmed by the cluster.
    fn verify_watched(&self) {
        let mut entries = self.entries.lock();
        let count = entries.len();
        for (query, entry) in entries.iter_mut() {
            let is_watched = entry.answer.as_ref().is_some_and(|answer| answer.kind == Kind::Watched);
            if is_watched && !entry.is_invalidated && entry.fault.is_none() {
                self.mark_verified(query, entry, count);
            }
        }
    }
}
