//! Keeps the answers of a cache current: follows its token, watches for changes, and asks for what is due.

use std::convert::Infallible;
use std::time::Duration;

use conclave_client::{Client, Event, Progress, Secret, Watch};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use super::answer::{Answer, Kind, until};
use super::backoff::Backoff;
use super::entry::is_about;
use super::fault::{Cause, Fault};
use super::store::{Store, holder, told};
use super::token::Access;
use super::{Purpose, Question};

const REQUESTS_AT_ONCE: usize = 16;
/// The longest time between two looks at what is due or has ended.
const TICK: Duration = Duration::from_secs(1);
const WATCH_PAUSE_MIN: Duration = Duration::from_millis(500);
const WATCH_PAUSE_MAX: Duration = Duration::from_secs(10);
/// A watch that was refused is tried again: policies may have changed.
const REFUSED_PAUSE_MIN: Duration = Duration::from_secs(60);
const REFUSED_PAUSE_MAX: Duration = Duration::from_secs(60 * 60);

/// A token, ready for use.
pub struct Caller {
    pub token: Secret<String>,
    pub client: Client,
    pub holder: String,
}

impl<Q: Question> Store<Q> {
    pub fn caller(&self) -> Option<Caller> {
        let token = self.token.token()?;
        Some(Caller { client: self.client.with_token(&token).ok()?, holder: holder(&token), token })
    }

    pub async fn keep_current(&self) -> Infallible {
        let mut access = self.token.access.subscribe();
        let mut has_told = false;
        loop {
            let state = access.borrow_and_update().clone();
            match state {
                Access::Refused => self.forget_all(&refusal()),
                Access::Revoked => {
                    self.forget(|answer| answer.kind == Kind::Made);
                    self.updates.send_replace(());
                }
                _ => {}
            }
            let caller = self.caller();
            self.begin_with(caller.as_ref());
            let watching = async {
                match &caller {
                    Some(caller) if self.settings.purpose != Purpose::Once => {
                        self.watch(&caller.client, &mut has_told).await
                    }
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                _ = access.changed() => {}
                never = self.ask_what_is_due(caller.as_ref()) => return never,
                never = watching => return never,
            }
            self.set_watched(false);
        }
    }

    /// What was under way with the token before has been given up.
    fn begin_with(&self, caller: Option<&Caller>) {
        let Some(caller) = caller else { return };
        let is_of_another =
            |answer: &Answer| answer.kind == Kind::Made && answer.holder.as_ref() != Some(&caller.holder);
        if self.is_proxy() {
            self.forget(is_of_another);
        }
        for entry in self.entries.lock().values_mut() {
            entry.is_busy = false;
            entry.backoff.reset();
            entry.is_asked &= entry.answer.is_some();
            if entry.answer.as_ref().is_some_and(is_of_another) {
                entry.due = Instant::now();
            }
        }
        self.changed(None);
    }

    async fn ask_what_is_due(&self, caller: Option<&Caller>) -> Infallible {
        let turns = Semaphore::new(REQUESTS_AT_ONCE);
        let mut asking = FuturesUnordered::new();
        let mut responded = self.contact.responds();
        loop {
            let is_restored = !std::mem::replace(&mut responded, self.contact.responds()) && responded;
            let (due, next) = self.review(caller.is_some(), is_restored);
            for (question, caller) in due.into_iter().zip(caller.into_iter().cycle()) {
                let turns = &turns;
                asking.push(async move {
                    let _turn = turns.acquire().await;
                    self.refresh(&question, caller).await;
                    if let Some(entry) = self.entries.lock().get_mut(&question) {
                        entry.is_busy = false;
                    }
                });
            }
            let has_some = !asking.is_empty();
            tokio::select! {
                () = async { while asking.next().await.is_some() {} }, if has_some => {}
                () = self.due.notified() => {}
                () = self.contact.restored() => {}
                () = sleep_until(next) => {}
            }
        }
    }

    /// Lets answers expire, and returns the questions that are due, and when to look again.
    fn review(&self, has_token: bool, is_restored: bool) -> (Vec<Q>, Instant) {
        let now = Instant::now();
        let (mut due, mut next) = (Vec::new(), now + TICK);
        let is_in_contact = has_token && self.contact.responds();
        let mut entries = self.entries.lock();
        let count = entries.len();
        entries.retain(|question, entry| {
            if entry.answer.as_ref().is_some_and(Answer::has_ended) {
                self.expire(question, entry);
                self.updates.send_replace(());
            }
            if entry.answer.is_none() && self.is_proxy() {
                return false;
            }
            if let Some(answer) = &entry.answer {
                next = answer.ends_at().map_or(next, |end| next.min(now + until(end)));
                // Nothing can be asked about it, and it is right until it ends.
                let is_final =
                    !answer.only_reads() && answer.lease.as_ref().is_none_or(|lease| !lease.is_checked);
                if is_final && is_in_contact && entry.read_at.is_some() {
                    self.vouch(question, entry, count);
                }
            }
            if is_restored && entry.fault.is_some() {
                entry.backoff.reset();
                entry.due = now;
            }
            if has_token && !entry.is_busy {
                entry.is_busy = entry.due <= now;
                match entry.is_busy {
                    true => due.push(question.clone()),
                    false => next = next.min(entry.due),
                }
            }
            true
        });
        (due, next)
    }

    async fn refresh(&self, question: &Q, caller: &Caller) {
        // Nobody would renew a lease that was used before.
        if self.settings.purpose != Purpose::Once && self.confirm_lease(question, caller).await != Ok(false) {
            return;
        }
        let before = match self.entries.lock().get(question) {
            None => return,
            Some(entry) if self.is_proxy() && entry.answer.as_ref().is_none_or(|one| !one.only_reads()) => {
                return;
            }
            // It may be elsewhere since a failure, or since the last start.
            Some(entry) => entry.answer.clone().filter(|_| entry.fault.is_none() && entry.read_at.is_some()),
        };
        let mark = self.changes.lock().mark();
        match question.ask(caller, before.as_ref(), self.settings.refresh).await {
            Ok(answer) => {
                self.contact.answered();
                self.keep(question, Answer { holder: Some(caller.holder.clone()), ..answer }, mark);
            }
            Err(fault) => {
                if matches!(fault.cause, Cause::Refused | Cause::Forbidden | Cause::Denied) {
                    self.contact.answered();
                }
                let is_outdated = !fault.paths.is_empty() && self.changes.lock().concern(mark, &fault.paths);
                self.fail(question, fault);
                if let Some(entry) = self.entries.lock().get_mut(question) {
                    entry.due = if is_outdated { entry.due.min(Instant::now() + TICK) } else { entry.due };
                }
            }
        }
    }

    /// Whether the answer to a question has a lease that the cluster confirms, and that lasts for a while yet.
    ///
    /// # Errors
    /// The cluster does not tell at present.
    pub async fn confirm_lease(&self, question: &Q, caller: &Caller) -> Result<bool, Cause> {
        let own = |answer: &&Answer| answer.holder.as_ref() == Some(&caller.holder);
        let before = self
            .entries
            .lock()
            .get(question)
            .and_then(|entry| entry.answer.as_ref().filter(own)?.lease.clone());
        let Some(before) = before else { return Ok(false) };
        let confirmed = before.clone().confirmed(&caller.client, self.settings.refresh.threshold).await;
        let lease = confirmed.map_err(|fault| {
            let cause = fault.cause;
            self.fail(question, fault);
            cause
        })?;
        if before.is_checked {
            self.contact.answered();
        }
        let mut entries = self.entries.lock();
        let count = entries.len();
        let Some(entry) = entries.get_mut(question) else { return Ok(false) };
        // It may have been replaced meanwhile.
        let is_same = |answer: &&mut Answer| answer.lease.as_ref().is_some_and(|known| known.id == before.id);
        let Some(answer) = entry.answer.as_mut().filter(is_same) else { return Ok(false) };
        let Some(lease) = lease else {
            if !self.is_proxy() {
                warn!("The lease of {} has ended: asking for a new secret", question.path());
            }
            self.drop_answer(question, entry);
            entry.is_asked = false;
            return Ok(false);
        };
        if before.is_checked && !lease.is_checked {
            self.token.doubt();
        }
        if lease != before {
            entry.saved_at = None;
        }
        let lasts = !lease.is_spent();
        answer.lease = Some(lease);
        entry.due = self.next_check(answer);
        self.vouch(question, entry, count);
        if lasts {
            entry.backoff.reset();
            entry.read_at = Some(Instant::now());
            if entry.fault.take().is_some() | !std::mem::replace(&mut entry.is_asked, true) {
                self.updates.send_replace(());
            }
        }
        Ok(lasts)
    }

    /// `has_told`: it was said that changes cannot be watched.
    async fn watch(&self, client: &Client, has_told: &mut bool) -> Infallible {
        while self.entries.lock().is_empty() {
            let _has_changed = self.updates.subscribe().changed().await;
        }
        let mut watch = client.watch(&self.settings.scope);
        let mut after_outage = Backoff::new(WATCH_PAUSE_MIN, WATCH_PAUSE_MAX);
        let mut after_refusal = Backoff::new(REFUSED_PAUSE_MIN, REFUSED_PAUSE_MAX);
        let mut has_begun = false;
        loop {
            let Err(error) = watch.begin().await else {
                if !std::mem::replace(&mut has_begun, true) {
                    // What was read before may have changed since.
                    self.changed(None);
                }
                after_outage.reset();
                self.follow(&mut watch).await;
                continue;
            };
            let fault = Fault::from(error);
            self.token.failed(fault.cause);
            if matches!(fault.cause, Cause::Outage | Cause::InvalidToken) {
                self.contact.doubt();
                tokio::select! {
                    () = after_outage.wait() => {}
                    () = self.contact.restored() => {}
                }
                continue;
            }
            // If it is the token that has ended, a new one comes meanwhile.
            sleep(if fault.cause == Cause::Denied { TICK * 2 } else { Duration::ZERO }).await;
            if !self.is_proxy() && !std::mem::replace(has_told, true) {
                let why = match fault.cause {
                    Cause::Forbidden => "policies do not allow \"read\" at sys/events/subscribe/*",
                    _ => "the server refuses sys/events/subscribe/*",
                };
                warn!("Changes are noticed every {} only: {why}", told(self.settings.refresh.interval));
            }
            after_refusal.wait().await;
        }
    }

    /// Until the stream ends.
    async fn follow(&self, watch: &mut Watch) {
        self.set_watched(true);
        let mut vouched_at = Instant::now();
        loop {
            match watch.progress().await {
                Ok(Progress::Quiet) => self.contact.answered(),
                Ok(Progress::Event(Event::Changed(changed))) => {
                    let kind = &changed.event_type;
                    if self.is_proxy() && (kind.contains("delete") || kind.contains("destroy")) {
                        self.forget(|answer| is_about(&changed.path, &answer.paths));
                    }
                    self.changed(Some(&changed.path));
                }
                // A backup may have been restored, which lacks the token or its leases.
                Ok(Progress::Event(_)) => {
                    self.token.doubt();
                    self.changed(None);
                }
                Ok(Progress::Interrupted) | Err(_) => return self.set_watched(false),
            }
            self.token.set_watched(true);
            if vouched_at.elapsed() >= TICK {
                vouched_at = Instant::now();
                self.vouch_for_watched();
            }
        }
    }

    fn set_watched(&self, is_watched: bool) {
        self.token.set_watched(is_watched);
        *self.watched_since.lock() = is_watched.then(Instant::now);
    }

    fn vouch_for_watched(&self) {
        let mut entries = self.entries.lock();
        let count = entries.len();
        for (question, entry) in entries.iter_mut() {
            let is_watched = entry.answer.as_ref().is_some_and(|answer| answer.kind == Kind::Watched);
            if is_watched && !entry.is_doubted && entry.fault.is_none() {
                self.vouch(question, entry, count);
            }
        }
    }
}

pub fn refusal() -> Fault {
    Fault::new(
        Cause::Refused,
        "the cluster refuses the token or the login, so nothing that was read before is used",
    )
}
