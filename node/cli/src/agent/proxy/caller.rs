//! One caller's answers: fresh ones while changes are watched, and the last ones for an outage.
//!
//! An answer belongs to the token that it was given to, and is gone once that is refused.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use conclave_client::{Changed, Client, Error, Event, OfflineCache, Request};
use futures::StreamExt as _;
use http_body_util::{BodyExt as _, Limited};
use hyper::header::HeaderValue;
use hyper::{Response, StatusCode};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;

use super::question::Question;
use crate::agent::config::Cache;
use crate::agent::lifetime::Lease;
use crate::agent::secrets::is_about;

/// Larger answers are passed on and not kept.
pub const ANSWER_BYTES_MAX: usize = 1024 * 1024;
/// Of one caller. The ones that were not used for longest make room.
const ANSWERS_MAX: usize = 10_000;
const BYTES_MAX: usize = 64 * 1024 * 1024;
/// How long an answer counts as fresh although policies may have changed, of which no event tells. Also how often a token is checked.
const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(60);
/// How often an answer that stays the same is written to disk again, for its age.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);
/// Answers that are read again at once after a change.
const READS_AT_ONCE: usize = 8;
/// How long the rest of an answer may take once it has begun.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Over how long many of them are spread, when all agents come back after an outage.
const SPREAD: Duration = Duration::from_secs(5);
const SPREAD_FROM: usize = 20;

struct Answer {
    body: Bytes,
    confirmed_at: Instant,
    saved_at: Option<Instant>,
    used_at: Instant,
    lease: Option<(Lease, Instant)>,
    /// The agent has passed on a change that may concern it.
    is_doubted: bool,
}

/// An answer that the cluster has not given for this request.
pub struct Found {
    pub body: Bytes,
    pub age: Duration,
}

pub struct Caller {
    client: Client,
    token: HeaderValue,
    rules: Arc<Cache>,
    disk: Option<OfflineCache>,
    answers: Mutex<HashMap<Question, Answer>>,
    /// Since when each change is heard of.
    watched_since: Mutex<Option<Instant>>,
}

impl Caller {
    /// `client`: with the caller's token.
    pub fn new(
        client: Client,
        token: HeaderValue,
        rules: Arc<Cache>,
        disk: Option<OfflineCache>,
    ) -> Arc<Self> {
        let caller = Arc::new(Self {
            client: client.clone(),
            token,
            rules,
            disk,
            answers: Mutex::default(),
            watched_since: Mutex::new(None),
        });
        tokio::spawn(attend(Arc::downgrade(&caller), client));
        caller
    }

    /// Takes over the answers of an earlier token of the same caller. What had a lease has ended with it.
    pub fn succeed(&self, earlier: &Self) {
        let mut answers = std::mem::take(&mut *earlier.answers.lock());
        answers.retain(|_, answer| answer.lease.is_none());
        *self.answers.lock() = answers;
    }

    /// An answer that is as good as the cluster's.
    pub fn fresh(&self, question: &Question) -> Option<Found> {
        let now = Instant::now();
        let mut answers = self.answers.lock();
        let answer = answers.get_mut(question)?;
        answer.used_at = now;
        let age = now - answer.confirmed_at;
        let is_fresh = match &answer.lease {
            Some((_, ends_at)) => now < *ends_at,
            None => {
                self.rules.has_static_secrets
                    && !answer.is_doubted
                    && age < CONFIRMATION_INTERVAL
                    && self.watched_since.lock().is_some_and(|since| answer.confirmed_at >= since)
            }
        };
        is_fresh.then(|| Found { body: answer.body.clone(), age })
    }

    /// The last answer, if it may be used while no node responds.
    pub fn last(&self, question: &Question) -> Option<Found> {
        let limit = self.rules.offline_max(&question.path());
        let now = Instant::now();
        if let Some(answer) = self.answers.lock().get_mut(question) {
            answer.used_at = now;
            let age = now - answer.confirmed_at;
            let has_ended = answer.lease.as_ref().is_some_and(|(_, ends_at)| now >= *ends_at);
            return (age <= limit && !limit.is_zero() && !has_ended)
                .then(|| Found { body: answer.body.clone(), age });
        }
        let found = self.disk.as_ref()?.with_age_max(limit).find(&question.name())?;
        let lasts = lease_of(&found.content).map_or(found.age, |lease| lease.lasts);
        (found.age <= lasts && !limit.is_zero()).then(|| Found { body: found.content.into(), age: found.age })
    }

    pub fn keep(&self, question: &Question, body: &Bytes) {
        if self.rules.offline_max(&question.path()).is_zero() && !self.rules.has_static_secrets {
            return;
        }
        let now = Instant::now();
        let lease = lease_of(body).map(|lease| (lease.clone(), now + lease.lasts));
        let mut answers = self.answers.lock();
        let before = answers.get(question);
        let is_same = before.is_some_and(|before| before.body == *body);
        let saved_at = before.and_then(|before| before.saved_at).filter(|_| is_same);
        let is_saved = saved_at.is_some_and(|saved_at| now - saved_at < SAVE_INTERVAL);
        let answer = Answer {
            body: body.clone(),
            confirmed_at: now,
            saved_at: if is_saved { saved_at } else { Some(now) },
            used_at: now,
            lease,
            is_doubted: false,
        };
        answers.insert(question.clone(), answer);
        make_room(&mut answers);
        drop(answers);
        if let Some(disk) = self.disk.clone().filter(|_| !is_saved) {
            let (name, body) = (question.name(), body.clone());
            tokio::task::spawn_blocking(move || {
                if let Err(error) = disk.keep(&name, &body) {
                    eprintln!("An answer cannot be kept for an outage: {error}");
                }
            });
        }
    }

    pub fn forget(&self, question: &Question) {
        self.answers.lock().remove(question);
        self.disk.iter().for_each(|disk| disk.forget(&question.name()));
    }

    pub fn forget_all(&self) {
        self.answers.lock().clear();
        self.disk.iter().for_each(OfflineCache::forget_all);
    }

    pub fn forget_below(&self, path: &str) {
        let path = path.trim_start_matches("/v1/");
        let found: Vec<Question> = self
            .answers
            .lock()
            .keys()
            .filter(|question| question.path().starts_with(path))
            .cloned()
            .collect();
        found.iter().for_each(|question| self.forget(question));
    }

    /// A request to this path may have changed some answers: they are not fresh any more.
    pub fn doubt(&self, path: &str) {
        // Versions, metadata and the secret itself have different paths, which end alike.
        let name = |path: &str| path.trim_end_matches('/').rsplit('/').next().unwrap_or_default().to_owned();
        let is_wide = ["sys/", "auth/", "identity/"].iter().any(|area| path.starts_with(area));
        let changed = name(path);
        for (question, answer) in &mut *self.answers.lock() {
            let asked = question.path();
            answer.is_doubted |= is_wide || question.is_list() || name(&asked) == changed;
        }
    }

    /// Whether the token is valid, as far as nodes tell. If it is not, its answers are gone.
    pub async fn is_valid(&self) -> bool {
        match self.client.send(Request::get("auth/token/lookup-self")).await {
            Err(error) if is_about_the_token(&error) => {
                self.forget_all();
                false
            }
            _ => true,
        }
    }

    async fn changed(&self, changed: &Changed) {
        let about: Vec<Question> = {
            let answers = self.answers.lock();
            answers.keys().filter(|question| is_about(&changed.path, &question.path())).cloned().collect()
        };
        if changed.event_type.contains("delete") || changed.event_type.contains("destroy") {
            about.iter().for_each(|question| self.forget(question));
        }
        self.read_again(about).await;
    }

    /// Reads these again, so that an outage finds the newest.
    async fn read_again(&self, questions: Vec<Question>) {
        let spread = if questions.len() >= SPREAD_FROM { SPREAD } else { Duration::ZERO };
        let read = |question: Question| async move {
            tokio::time::sleep(spread.mul_f64(rand::random())).await;
            match read(&self.client, question.request(&self.token)).await {
                Some((StatusCode::OK, body)) => self.keep(&question, &body),
                Some(_) => self.forget(&question),
                // It stays as it is, for the outage that this is.
                None => {}
            }
        };
        futures::stream::iter(questions).for_each_concurrent(READS_AT_ONCE, read).await;
    }

    /// Has leases last, for as long as that is possible.
    async fn renew(&self) {
        let now = Instant::now();
        let due: Vec<(Question, Lease)> = {
            let answers = self.answers.lock();
            let due = answers.iter().filter_map(|(question, answer)| {
                let (lease, ends_at) = answer.lease.as_ref()?;
                (lease.is_renewable
                    && ends_at.saturating_duration_since(now) < lease.lasts / 3 + CONFIRMATION_INTERVAL)
                    .then(|| (question.clone(), lease.clone()))
            });
            due.collect()
        };
        for (question, lease) in due {
            if let Some(lasts) = lease.renew(&self.client).await
                && let Some(answer) = self.answers.lock().get_mut(&question)
            {
                answer.confirmed_at = Instant::now();
                answer.lease = Some((lease, Instant::now() + lasts));
            }
        }
        self.answers
            .lock()
            .retain(|_, answer| answer.lease.as_ref().is_none_or(|(_, ends_at)| now < *ends_at));
    }

    fn all(&self) -> Vec<Question> {
        let answers = self.answers.lock();
        answers
            .iter()
            .filter(|(_, answer)| answer.lease.is_none())
            .map(|(question, _)| question.clone())
            .collect()
    }
}

/// Keeps a caller's answers current, for as long as somebody holds the caller.
async fn attend(caller: Weak<Caller>, client: Client) {
    let mut watch = Some(client.watch(""));
    let mut is_watching = false;
    let mut checks = tokio::time::interval(CONFIRMATION_INTERVAL.mul_f64(0.5 + rand::random::<f64>() / 2.0));
    checks.tick().await;
    loop {
        let event = async {
            match &mut watch {
                Some(watch) if is_watching => watch.next().await.map(Some),
                Some(watch) => watch.begin().await.map(|()| None),
                None => std::future::pending().await,
            }
        };
        let event = tokio::select! {
            event = event => event,
            _ = checks.tick() => {
                let Some(caller) = caller.upgrade() else { return };
                if !caller.is_valid().await {
                    return;
                }
                caller.renew().await;
                if watch.is_none() {
                    caller.read_again(caller.all()).await;
                }
                continue;
            }
        };
        let Some(caller) = caller.upgrade() else { return };
        match event {
            Ok(None) => {
                is_watching = true;
                *caller.watched_since.lock() = Some(Instant::now());
            }
            Ok(Some(Event::Changed(changed))) => caller.changed(&changed).await,
            Ok(Some(_)) => caller.read_again(caller.all()).await,
            Err(error) => {
                is_watching = false;
                *caller.watched_since.lock() = None;
                if !error.is_outage() {
                    // Its policies do not allow it, or the token has ended.
                    watch = None;
                    if !caller.is_valid().await {
                        return;
                    }
                }
            }
        }
    }
}

/// The whole answer to a read. `None`: there is none at present.
async fn read(client: &Client, request: hyper::Request<Bytes>) -> Option<(StatusCode, Bytes)> {
    let response = client.forward(request).await.ok()?;
    Some((response.status(), whole(response).await?))
}

/// `None`: it broke off, or is too large.
pub async fn whole(response: Response<conclave_client::Body>) -> Option<Bytes> {
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect();
    Some(tokio::time::timeout(BODY_TIMEOUT, body).await.ok()?.ok()?.to_bytes())
}

/// Whether the token itself was refused: one that is valid may still not be allowed to look itself up. So say Conclave, and Vault.
fn is_about_the_token(error: &Error) -> bool {
    let tells = |text: &String| text.contains("log in again") || text.contains("invalid token");
    error.refusal().is_some_and(|refusal| refusal.status() == 403 && refusal.errors().iter().any(tells))
}

fn lease_of(body: &[u8]) -> Option<Lease> {
    // Most answers have none, and need not be parsed.
    let has_one = body.windows(12).any(|part| part == b"\"lease_id\":\"")
        && !body.windows(13).any(|part| part == b"\"lease_id\":\"\"");
    if has_one { Lease::of(&serde_json::from_slice::<Value>(body).ok()?) } else { None }
}

fn make_room(answers: &mut HashMap<Question, Answer>) {
    let size =
        |answers: &HashMap<Question, Answer>| answers.values().map(|answer| answer.body.len()).sum::<usize>();
    if answers.len() <= ANSWERS_MAX && (!answers.len().is_multiple_of(100) || size(answers) <= BYTES_MAX) {
        return;
    }
    let mut used: Vec<Instant> = answers.values().map(|answer| answer.used_at).collect();
    let tenth = used.len() / 10;
    let (_, limit, _) = used.select_nth_unstable(tenth);
    let limit = *limit;
    answers.retain(|_, answer| answer.used_at > limit);
}
