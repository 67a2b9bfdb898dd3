//! The answers of one caller, in memory and on disk, and the rules by which they are used, replaced and forgotten.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use conclave_client::{Client, OfflineCache, Secret};
use conclave_proto::duration::format_s;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::answer::{Answer, DURATION_MAX, Kind, until};
use super::backoff::jittered;
use super::connectivity::Contact;
use super::entry::{Changes, Entry, Mark, is_about};
use super::fault::{Cause, Fault};
use super::lifetime::REFRESH_MIN;
use super::token::{Access, TokenState};
use super::{Purpose, Question, Settings};

/// Of one caller of the proxy. The ones that were not used for longest make room.
const ANSWERS_MAX: usize = 10_000;
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// How often a lease is looked up whose secret was delivered.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(5);
const LEASE_CHECK_MIN: Duration = Duration::from_millis(100);
/// How often the proxy checks what no watch vouches for.
pub const PROXY_CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The longest pause after an outage's failure: the cluster may be well, and a database not.
const OUTAGE_PAUSE_MAX: Duration = Duration::from_secs(10);
/// How often an answer that stays the same is written again for its age, for each so many answers.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
const SAVED_TOGETHER: usize = 25;
/// Over how long many of the proxy's answers are read again: all agents come back after an outage.
const SPREAD: Duration = Duration::from_secs(5);
const SPREAD_FROM: usize = 20;

pub struct Store<Q> {
    pub settings: Settings,
    /// Without a token.
    pub client: Client,
    pub contact: Arc<Contact>,
    pub token: TokenState,
    pub disk: Option<OfflineCache>,
    pub entries: Mutex<BTreeMap<Q, Entry>>,
    pub changes: Mutex<Changes>,
    /// Since when each change is heard of.
    pub watched_since: Mutex<Option<Instant>>,
    /// Tells that an entry has a new answer, or has failed.
    pub updates: watch::Sender<()>,
    /// Something is due sooner than was planned.
    pub due: Notify,
    /// It was said that the disk takes nothing.
    pub is_unsaved: AtomicBool,
}

/// Names a token without being one.
pub fn holder(token: &Secret<String>) -> String {
    hex::encode(&digest(&SHA256, token.expose().as_bytes()).as_ref()[..8])
}

pub fn told(duration: Duration) -> String {
    format_s(i64::try_from(duration.as_secs()).unwrap_or(i64::MAX))
}

impl<Q: Question> Store<Q> {
    pub fn is_proxy(&self) -> bool {
        self.settings.purpose == Purpose::Proxy
    }

    /// How old it may be while the cluster does not answer.
    pub fn offline_max(&self, answer: &Answer) -> Duration {
        answer.paths.iter().map(|path| (self.settings.offline_max)(path)).min().unwrap_or_default()
    }

    /// Whether it may serve in place of the cluster's answer.
    pub fn may_serve(&self, answer: &Answer) -> bool {
        let limit = self.offline_max(answer);
        !limit.is_zero() && answer.age() <= limit && !answer.has_ended() && !self.token.is_refused()
    }

    /// The entry for a question, with the answer on disk if there is none in memory. The proxy has no entries without answers.
    pub fn enter<'e>(&self, entries: &'e mut BTreeMap<Q, Entry>, question: &Q) -> Option<&'e mut Entry> {
        if !entries.contains_key(question) {
            let entry = self.load(question);
            if entry.answer.is_none() && self.is_proxy() {
                return None;
            }
            entries.insert(question.clone(), entry);
            self.due.notify_one();
        }
        let entry = entries.get_mut(question)?;
        entry.used_at = Instant::now();
        Some(entry)
    }

    fn load(&self, question: &Q) -> Entry {
        let mut entry = Entry::new();
        let kept =
            self.disk.as_ref().and_then(|disk| disk.with_age_max(Duration::MAX).find(&question.name()));
        entry.answer = kept.and_then(|kept| Answer::decode(kept, &question.path(), self.settings.refresh));
        let Some(answer) = &entry.answer else { return entry };
        let has_lost_its_token = match &*self.token.access.borrow() {
            Access::Token(token) => answer.holder.as_ref().is_some_and(|known| *known != holder(token)),
            access => matches!(access, Access::Revoked),
        };
        if answer.has_ended() {
            self.expire(question, &mut entry);
        } else if self.offline_max(answer).is_zero() || (answer.kind == Kind::Made && has_lost_its_token) {
            self.drop_answer(question, &mut entry);
        }
        entry
    }

    /// Writes the entry's answer to disk, if its limit lets it be of use there.
    pub fn save(&self, question: &Q, entry: &mut Entry) {
        let Some((disk, answer)) = self.disk.as_ref().zip(entry.answer.as_ref()) else { return };
        if self.offline_max(answer).is_zero() {
            return;
        }
        let saved = disk.keep(&question.name(), &answer.encode());
        entry.saved_at = Some(Instant::now());
        let was_unsaved = self.is_unsaved.swap(saved.is_err(), Ordering::Relaxed);
        if let Err(error) = saved {
            // The answer before it must not come back.
            disk.forget(&question.name());
            if !was_unsaved {
                warn!("The values cannot be kept for an outage: {error}");
            }
        }
    }

    /// The cluster has shown that the entry's answer is still right. `count`: of all entries.
    pub fn vouch(&self, question: &Q, entry: &mut Entry, count: usize) {
        let Some(answer) = &mut entry.answer else { return };
        answer.vouched_at = SystemTime::now();
        let turns = u32::try_from(1 + count / SAVED_TOGETHER).unwrap_or(u32::MAX);
        let interval = (SAVE_INTERVAL * turns).min(self.offline_max(answer) / 4);
        if entry.saved_at.is_none_or(|at| at.elapsed() >= interval) {
            self.save(question, entry);
        }
    }

    pub fn drop_answer(&self, question: &Q, entry: &mut Entry) {
        (entry.answer, entry.saved_at, entry.due) = (None, None, Instant::now());
        self.disk.iter().for_each(|disk| disk.forget(&question.name()));
    }

    pub fn expire(&self, question: &Q, entry: &mut Entry) {
        self.drop_answer(question, entry);
        let message = format!("The secret of {} has expired, and there is no new one yet", question.path());
        if !self.is_proxy() {
            warn!("{message}");
        }
        entry.fault = Some(Fault::new(Cause::Outage, message));
    }

    /// Takes an answer that the cluster has given to a request that began at `mark`.
    pub fn keep(&self, question: &Q, answer: Answer, mark: Mark) {
        let is_doubted = answer.only_reads() && self.changes.lock().concern(mark, &answer.paths);
        let now = Instant::now();
        let due = if is_doubted { now } else { self.next_check(&answer) };
        let mut entries = self.entries.lock();
        let count = entries.len();
        let entry = entries.entry(question.clone()).or_insert_with(Entry::new);
        let is_same = |before: &Answer| before.only_reads() && before.digest == answer.digest;
        if !entry.answer.as_ref().is_some_and(is_same) {
            entry.saved_at = None;
        }
        if is_doubted || count == 0 {
            self.due.notify_one();
        }
        (entry.answer, entry.fault, entry.read_at) = (Some(answer), None, Some(now));
        (entry.is_asked, entry.is_doubted, entry.due) = (true, is_doubted, due);
        entry.backoff.reset();
        self.vouch(question, entry, count);
        if self.is_proxy() && entries.len() > count {
            self.make_room(&mut entries);
        }
        self.updates.send_replace(());
    }

    /// When it is to be read again, or its lease looked after.
    pub fn next_check(&self, answer: &Answer) -> Instant {
        let of_proxy = || jittered(PROXY_CHECK_INTERVAL);
        let mut after = match &answer.lease {
            Some(lease) if self.is_proxy() && lease.is_spent() => of_proxy(),
            Some(lease) if self.is_proxy() => of_proxy().min(until(lease.due_at)),
            Some(lease) => jittered(LEASE_CHECK_INTERVAL).min(until(lease.due_at)),
            None if self.is_proxy() && self.watched_since.lock().is_none() => of_proxy().min(answer.lasts),
            None => answer.lasts,
        };
        // However short its limit is, most of that is left when an outage begins.
        let limit = self.offline_max(answer);
        if !limit.is_zero() && (answer.only_reads() || answer.lease.is_some()) {
            after = after.min(limit / 4);
        }
        let least = if answer.lease.is_some() { LEASE_CHECK_MIN } else { REFRESH_MIN };
        Instant::now() + after.clamp(least, DURATION_MAX)
    }

    /// The cluster has not answered a question, or has refused it.
    pub fn fail(&self, question: &Q, fault: Fault) {
        self.token.failed(fault.cause);
        if self.token.is_refused() {
            return self.forget_all(&fault);
        }
        let mut entries = self.entries.lock();
        let Some(entry) = entries.get_mut(question) else {
            if !matches!(fault.cause, Cause::Outage | Cause::InvalidToken) {
                self.disk.iter().for_each(|disk| disk.forget(&question.name()));
            }
            return;
        };
        let mut pause = entry.backoff.pause();
        match fault.cause {
            Cause::Outage => {
                self.contact.doubt();
                let left = entry.answer.as_ref().and_then(Answer::ends_at).map_or(Duration::MAX, until);
                pause = pause.min(OUTAGE_PAUSE_MAX).min((left / 3).max(REFRESH_MIN));
                let is_news = entry.fault.is_none() && self.contact.responds();
                if is_news && entry.answer.is_some() && self.settings.purpose == Purpose::Delivery {
                    warn!("{}: {fault}\n  The last answer stays in use", question.path());
                }
            }
            // The login decides: a new token, or a refusal.
            Cause::InvalidToken => {}
            // What was allowed once does not count any more, or is gone. A lease that cannot be replaced is good until it ends.
            _ if entry.has_lease() && !self.is_proxy() => {
                warn!("{}: {fault}\n  The last answer stays in use", question.path());
            }
            _ => self.drop_answer(question, entry),
        }
        entry.is_asked |= fault.cause != Cause::InvalidToken;
        (entry.fault, entry.due) = (Some(fault), Instant::now() + pause);
        if entry.answer.is_none() && self.is_proxy() {
            entries.remove(question);
        }
        self.updates.send_replace(());
    }

    /// Forgets the answers that `is_gone`; those that are delivered are asked for again.
    pub fn forget(&self, is_gone: impl Fn(&Answer) -> bool) {
        self.entries.lock().retain(|question, entry| {
            if entry.answer.as_ref().is_some_and(&is_gone) {
                self.drop_answer(question, entry);
                entry.is_asked = false;
            }
            entry.answer.is_some() || !self.is_proxy()
        });
        self.due.notify_one();
    }

    /// Also those on disk that nobody has asked for since the start.
    pub fn forget_all(&self, why: &Fault) {
        self.disk.iter().for_each(OfflineCache::forget_all);
        self.entries.lock().retain(|_, entry| {
            // The server's own words say more.
            let refusal = entry.fault.take().filter(|fault| fault.cause == Cause::InvalidToken);
            *entry = Entry { fault: refusal.or_else(|| Some(why.clone())), is_asked: true, ..Entry::new() };
            !self.is_proxy()
        });
        self.updates.send_replace(());
    }

    /// The secret at this path has changed; `None`: anything may have.
    pub fn changed(&self, path: Option<&str>) {
        self.changes.lock().add(path);
        let mut entries = self.entries.lock();
        let is_spread = path.is_none() && self.is_proxy() && entries.len() >= SPREAD_FROM;
        let spread = if is_spread { SPREAD } else { Duration::ZERO };
        for entry in entries.values_mut() {
            if path.is_none_or(|path| is_about(path, entry.paths())) {
                entry.doubt(Instant::now() + spread.mul_f64(rand::random()));
                self.due.notify_one();
            }
        }
    }

    fn make_room(&self, entries: &mut BTreeMap<Q, Entry>) {
        let size = |entries: &BTreeMap<Q, Entry>| {
            entries.values().filter_map(|entry| Some(entry.answer.as_ref()?.body.len())).sum::<usize>()
        };
        if entries.len() <= ANSWERS_MAX && (!entries.len().is_multiple_of(100) || size(entries) <= BYTES_MAX)
        {
            return;
        }
        let mut used: Vec<Instant> = entries.values().map(|entry| entry.used_at).collect();
        let tenth = used.len() / 10;
        let limit = *used.select_nth_unstable(tenth).1;
        // On disk too: nobody would hear of its deletion.
        for (question, mut entry) in entries.extract_if(.., |_, entry| entry.used_at <= limit) {
            self.drop_answer(&question, &mut entry);
        }
    }
}
