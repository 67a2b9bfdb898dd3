//! Sends the requests to other servers that the rules need for a decision, and caches the responses that are
//! the same for all clients.
//!
//! Two kinds of request are cached: a *document* is fetched from a URL, as a provider's keys are, and a
//! *question* is posted to one.
//!
//! A document is fetched once for all requests that wait for it. While its server hangs and an old copy
//! exists, one request waits briefly, and the others do not wait. A document that cannot be parsed is fetched
//! once more. Redirects are followed only for documents, and never from TLS to plain HTTP.

pub mod hook;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use conclave_cloud::http::{
    Answer, Client, DOCUMENT_BYTES_MAX, Method, RETRIES, Request, Settings, authority, parse_url,
};
use conclave_kernel::external_call::{
    ExternalError, ExternalRequest, ExternalResponse, ExternalResult, PodFile, Task,
};
use conclave_kernel::{ErrorCode, Message, strict_json};
use conclave_proto::wire::MAY_HAVE_TAKEN_EFFECT;
use futures::future::try_join_all;
use parking_lot::Mutex;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::challenge::Prober;
use crate::ldap::Directories;

/// The most concurrent requests in total.
const AT_ONCE_MAX: usize = 64;
/// The most concurrent requests to one server, so that a server that hangs cannot take all permits.
const AT_ONCE_OF_ONE_MAX: usize = 16;
/// The most requests that wait for a permit. The queue is long because machines that start together log in
/// together.
const WAITING_MAX: usize = 512;
/// How long another server may take.
const LIMIT: Duration = Duration::from_secs(10);
/// How long a server may take to return a document of which a usable copy is cached.
const LIMIT_BESIDE_COPY: Duration = Duration::from_secs(2);
/// The time that an external request leaves before the client's deadline, because the client's request must
/// still be decided and committed.
const TIME_LEFT: Duration = Duration::from_secs(1);
/// How much time a client's request must have left, so that the other server gets all of `LIMIT`.
pub const OWN_TIME: Duration = LIMIT.saturating_add(TIME_LEFT);
/// How long a cached document is used without being read again.
const FRESH: Duration = Duration::from_secs(5 * 60);
/// How long a cached document is used while its server does not answer. This limits how long a key stays
/// trusted after the server has stopped publishing it.
const USABLE: Duration = Duration::from_secs(60 * 60);
/// The shortest time between two reads of a document that lacks something, such as a key. It bounds the reads
/// that a client can cause by making up key IDs.
const ANEW_PAUSE: Duration = Duration::from_secs(10);
/// How soon a server that did not answer is asked again. Without this pause, requests that need the same
/// document would each wait for a timeout, one after another.
const FAILED_PAUSE: Duration = Duration::from_secs(1);
/// The shortest time between two logged failures, because unauthenticated clients can cause failures by
/// logging in.
const WARNING_PAUSE: Duration = Duration::from_secs(10);
/// The most documents that are cached.
const DOCUMENTS_MAX: usize = 1_024;
/// The most answers to questions that are cached.
const ANSWERS_MAX: usize = 4_096;
/// The most HTTP clients that are kept, each with its own connections.
const CLIENTS_MAX: usize = 64;
/// The largest answer to a question. The limit is small because many answers are cached.
const ANSWER_TO_QUESTION_BYTES_MAX: usize = 16 * 1024;
/// The most redirects that are followed for a document. Such a request carries nothing secret.
const REDIRECTS_MAX: usize = 3;

/// The request was not sent, because too many are in progress.
#[derive(Debug, thiserror::Error)]
#[error("too many requests to other servers are in progress: try again in a moment")]
pub struct Overloaded;

#[derive(Default)]
pub struct ExternalClient {
    /// The directory of the pod's service account, if this node runs in a pod.
    pod_dir: PathBuf,
    concurrency: ConcurrencyLimit,
    /// The HTTP clients, by the CA certificates that they trust and whether they follow redirects.
    clients: Mutex<BTreeMap<(String, bool), Client>>,
    documents: Mutex<Cache>,
    /// The answers to questions, each cached like a document. They are kept apart, so that a client that
    /// causes many of them evicts no document.
    answers: Mutex<Cache>,
    prober: Prober,
    directories: Directories,
    /// When a failure was last logged.
    warned: Mutex<Option<Instant>>,
}

/// Cached responses, by a hash of the server and the question: see [`cache_key`].
type Cache = BTreeMap<[u8; 32], Arc<Document>>;

#[derive(Default)]
struct Document {
    copies: Mutex<Copies>,
    /// Held by the one request that fetches the document. Others wait, and then find it in the cache.
    reader: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct Copies {
    /// The last valid response, with its time.
    kept: Option<(Instant, Arc<ExternalResult>)>,
    /// The last failure to fetch the document, with its time.
    failed: Option<(Instant, Arc<ExternalResult>)>,
    /// When the document was last read again because it lacked something.
    read_anew: Option<Instant>,
}

impl Copies {
    /// Returns the cached copy, if it is fresh enough to be used without a request.
    fn fresh(&self, anew: bool, now: Instant) -> Option<Arc<ExternalResult>> {
        let (at, kept) = self.kept.as_ref()?;
        let is_paused = self.read_anew.is_some_and(|at| is_within(at, ANEW_PAUSE, now));
        let must_read_anew = anew && !is_paused;
        if must_read_anew || !is_within(*at, FRESH, now) {
            return None;
        }
        Some(Arc::clone(kept))
    }

    /// Returns the cached copy, if it may be used while its server does not answer.
    fn usable(&self, now: Instant) -> Option<Arc<ExternalResult>> {
        let kept = self.kept.as_ref().filter(|(at, _)| is_within(*at, USABLE, now));
        kept.map(|(_, outcome)| Arc::clone(outcome))
    }

    /// Returns the last failure, if it is so recent that the server is not asked again yet.
    fn recent_failure(&self, now: Instant) -> Option<Arc<ExternalResult>> {
        let failed = self.failed.as_ref().filter(|(at, _)| is_within(*at, FAILED_PAUSE, now));
        failed.map(|(_, outcome)| Arc::clone(outcome))
    }
}

/// Whether the issuer itself says that a document is gone, as the keys of a deleted account are. A proxy also answers 404 while
/// the issuer restarts, but without an `error` in JSON.
fn is_withdrawal(response: &ExternalResponse) -> bool {
    let has_error = || strict_json::object(&response.body).is_some_and(|answer| answer.contains_key("error"));
    response.status == 410 || (response.status == 404 && has_error())
}

fn is_within(at: Instant, period: Duration, now: Instant) -> bool {
    now.saturating_duration_since(at) < period
}

impl ExternalClient {
    pub fn new(pod_dir: PathBuf) -> Self {
        Self { pod_dir, ..Self::default() }
    }

    /// Runs an external request. If the other server does not answer, that is an outcome and not an error.
    ///
    /// # Errors
    /// [`Overloaded`]: too many requests are in progress.
    pub async fn run(
        &self,
        external: &ExternalRequest,
        deadline: Instant,
    ) -> Result<Arc<ExternalResult>, Overloaded> {
        let left = deadline.saturating_duration_since(Instant::now()).saturating_sub(TIME_LEFT);
        match external.task {
            Task::Document { anew } => self.document(external, anew, left, Instant::now()).await,
            // A question gets half of the time, so that some is left to ask another server.
            Task::Question { anew, .. } => self.document(external, anew, left / 2, Instant::now()).await,
            Task::GetEach(ref urls) => Box::pin(self.ask_each(external, urls, left)).await.map(Arc::new),
            Task::Get | Task::Post(_) | Task::Query(_) | Task::Ldap(_) => {
                self.ask(external, left, RETRIES).await.map(Arc::new)
            }
            Task::Outbound(_) => self.ask(external, left, 0).await.map(Arc::new),
            Task::PodFile(file) => Ok(Arc::new(self.read_pod_file(file).await)),
            Task::Challenge(ref probe) => Ok(Arc::new(self.prober.fetch(&external.url, probe, left).await)),
        }
    }

    /// Reads a file of the pod's service account. It is not cached, because Kubernetes replaces a token long
    /// before it expires.
    async fn read_pod_file(&self, file: PodFile) -> ExternalResult {
        let name = match file {
            PodFile::Authorities => "ca.crt",
            PodFile::Token => "token",
        };
        let unread =
            |error: io::Error| format!("{name} of the pod's service account cannot be read: {error}");
        let file = tokio::fs::File::open(self.pod_dir.join(name)).await.map_err(unread)?;
        let mut content = Vec::new();
        file.take(DOCUMENT_BYTES_MAX as u64).read_to_end(&mut content).await.map_err(unread)?;
        Ok(ExternalResponse::of_file(content))
    }

    /// Returns a document or the answer to a question, from the cache or from its server, within the time
    /// `left`.
    async fn document(
        &self,
        external: &ExternalRequest,
        anew: bool,
        left: Duration,
        now: Instant,
    ) -> Result<Arc<ExternalResult>, Overloaded> {
        let began = Instant::now();
        let document = self.cache_entry(external);

        // Only one request fetches at a time. Meanwhile the others take a usable copy, or wait.
        let reader = {
            let copies = document.copies.lock();
            if let Some(fresh) = copies.fresh(anew, now) {
                return Ok(fresh);
            }
            let reader = document.reader.try_lock().ok();
            if reader.is_none()
                && !anew
                && let Some(usable) = copies.usable(now)
            {
                return Ok(usable);
            }
            reader
        };
        let _reader = match reader {
            Some(reader) => reader,
            None => match tokio::time::timeout(left, document.reader.lock()).await {
                Ok(reader) => reader,
                Err(_) => return Ok(document.copies.lock().usable(now).unwrap_or_else(timeout_outcome)),
            },
        };

        // Check again, because another request may have fetched the document, or failed to, during the wait.
        let now = now + began.elapsed();
        let usable = {
            let copies = document.copies.lock();
            if let Some(fresh) = copies.fresh(anew, now) {
                return Ok(fresh);
            }
            let usable = copies.usable(now);
            if let Some(failed) = copies.recent_failure(now) {
                return Ok(usable.unwrap_or(failed));
            }
            usable
        };

        let left = left.saturating_sub(began.elapsed());
        let limit = if usable.is_some() { left.min(LIMIT_BESIDE_COPY) } else { left };
        let is_document = matches!(external.task, Task::Document { .. });
        // There are no retries if a copy is cached, or for a question, which another server may answer.
        let retries = if is_document && usable.is_none() { RETRIES } else { 0 };
        let asked = Instant::now();
        let outcome = match (self.ask(external, limit, retries).await, usable.as_ref()) {
            (Ok(outcome), _) => Arc::new(outcome),
            (Err(_), Some(usable)) => return Ok(Arc::clone(usable)),
            // All permits for this server are taken, so it counts as not answering: the caller may ask another
            // server, or do without. If the permits of the whole node are taken instead, the server is not to
            // blame.
            (Err(_), None) if !is_document && self.concurrency.is_server_at_limit(&external.url) => {
                return Ok(timeout_outcome());
            }
            (Err(overloaded), None) => return Err(overloaded),
        };

        // The outcome gets the time of its arrival, and not of the request. Otherwise it could already be out
        // of date for the requests that have waited for it.
        let now = now + asked.elapsed();
        let mut copies = document.copies.lock();
        // The first fetch does not start `ANEW_PAUSE`, because there was no cached copy that could have lacked
        // anything.
        if anew && copies.kept.is_some() {
            copies.read_anew = Some(now);
        }
        if outcome.as_ref().as_ref().is_ok_and(|response| external.is_answered_by(response)) {
            copies.kept = Some((now, Arc::clone(&outcome)));
            copies.failed = None;
            return Ok(outcome);
        }

        copies.failed = Some((now, Arc::clone(&outcome)));
        if is_document && outcome.as_ref().as_ref().is_ok_and(is_withdrawal) {
            copies.kept = None;
            return Ok(outcome);
        }
        Ok(usable.unwrap_or(outcome))
    }

    /// Returns the cache entry for a document or question, and creates it if there is none.
    fn cache_entry(&self, external: &ExternalRequest) -> Arc<Document> {
        let (cache, entries_max) = match external.task {
            Task::Question { .. } => (&self.answers, ANSWERS_MAX),
            _ => (&self.documents, DOCUMENTS_MAX),
        };
        let mut documents = cache.lock();
        let key = cache_key(external);

        // A full cache evicts the entry that was read longest ago, or one that was never read successfully.
        if documents.len() >= entries_max && !documents.contains_key(&key) {
            let read_at = |document: &Document| document.copies.lock().kept.as_ref().map(|(at, _)| *at);
            let oldest = documents.iter().min_by_key(|(_, document)| read_at(document));
            if let Some(oldest) = oldest.map(|(key, _)| *key) {
                documents.remove(&oldest);
            }
        }
        Arc::clone(documents.entry(key).or_default())
    }

    /// Fetches all URLs concurrently, and returns their JSON objects by URL. If one fails, returns its
    /// outcome.
    async fn ask_each(
        &self,
        external: &ExternalRequest,
        urls: &[String],
        limit: Duration,
    ) -> Result<ExternalResult, Overloaded> {
        let requests = Vec::from_iter(urls.iter().map(|url| ExternalRequest {
            url: url.clone(),
            task: Task::Get,
            ..external.clone()
        }));
        let outcomes = try_join_all(requests.iter().map(|request| self.ask(request, limit, RETRIES))).await?;

        let mut objects = Map::new();
        for (url, outcome) in urls.iter().zip(outcomes) {
            let success = outcome.as_ref().ok().filter(|response| response.status == 200);
            let Some(object) = success.and_then(|response| strict_json::object(&response.body)) else {
                return Ok(outcome);
            };
            objects.insert(url.clone(), object.into());
        }
        Ok(Ok(ExternalResponse::of_file(Value::Object(objects).to_string().into_bytes())))
    }

    /// Waits for a permit, and then sends the request. `limit` covers both.
    async fn ask(
        &self,
        external: &ExternalRequest,
        limit: Duration,
        retries: u32,
    ) -> Result<ExternalResult, Overloaded> {
        let began = Instant::now();
        let deadline = began + limit;
        // A request that may have an effect must get its permit within half of the time. It is not sent when
        // there is hardly any time left for the response.
        let permit_by = if external.is_private() { began + limit / 2 } else { deadline };
        let _permit = self.concurrency.wait(&external.url, permit_by).await.ok_or(Overloaded)?;
        Ok(self.send(external, limit.saturating_sub(began.elapsed()).min(LIMIT), retries).await)
    }

    async fn send(&self, external: &ExternalRequest, mut limit: Duration, retries: u32) -> ExternalResult {
        if let Task::Ldap(session) = &external.task {
            // An LDAP session uses the timeouts of its mount.
            let outcome = self.directories.ask(external, session).await;
            return outcome.inspect_err(|error| self.warn(&external.url, error));
        }

        let url = parse_url(&external.url).map_err(to_external_error)?;
        let new =
            |method| Request::new("the server", method, url.clone()).answer_bytes_max(DOCUMENT_BYTES_MAX);
        let request = match &external.task {
            Task::Question { body, .. } => {
                new(Method::POST).body(body.clone()).answer_bytes_max(ANSWER_TO_QUESTION_BYTES_MAX)
            }
            Task::Post(body) => new(Method::POST).secret_body(body.to_vec()),
            Task::Query(body) => new(Method::POST).secret_body(body.to_vec()).idempotent(),
            Task::Outbound(call) => {
                let method = Method::from_bytes(call.method.as_bytes()).map_err(|error| error.to_string())?;
                if call.body.is_empty() { new(method) } else { new(method).secret_body(call.body.to_vec()) }
            }
            _ => new(Method::GET),
        };
        let request =
            external.headers.iter().fold(request, |request, (name, value)| request.header(name, value));

        let client = match &external.task {
            // The time for the name's lookup counts too, because the request must not be sent after its limit.
            Task::Outbound(call) => {
                let began = Instant::now();
                let client = tokio::time::timeout(limit, crate::outbound::client(&url, &call.settings)).await;
                limit = limit.saturating_sub(began.elapsed());
                client.map_err(|_| UNANSWERED)??
            }
            _ => self.client(external)?,
        };
        let outcome = client.send(&request.limit(limit).retries(retries)).await;
        to_result(external, outcome.inspect_err(|error| self.warn(authority(&url), error)))
    }

    /// Logs a failure, at most once in `WARNING_PAUSE`. The log matters because a login may tell its client
    /// no more than "permission denied".
    fn warn(&self, server: &str, error: &dyn std::fmt::Display) {
        let mut warned = self.warned.lock();
        if warned.is_none_or(|at| at.elapsed() >= WARNING_PAUSE) {
            *warned = Some(Instant::now());
            tracing::warn!(server, %error, "a request to another server failed");
        }
    }

    /// Returns an HTTP client that trusts the request's CA certificates. Redirects are followed only for a
    /// document that is requested without headers, because headers may be secret.
    fn client(&self, external: &ExternalRequest) -> Result<Client, String> {
        let follows_redirects = matches!(external.task, Task::Document { .. }) && external.headers.is_empty();
        let key = (external.authorities.clone(), follows_redirects);
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&key) {
            return Ok(client.clone());
        }

        let redirects_max = if follows_redirects { REDIRECTS_MAX } else { 0 };
        let client =
            Client::trusting(&external.authorities, Settings { redirects_max, ..Settings::default() })?;
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(key, client.clone());
        Ok(client)
    }
}

fn to_result(external: &ExternalRequest, outcome: Result<Answer, conclave_cloud::Error>) -> ExternalResult {
    let answer = match outcome {
        Err(error) if error.is_outcome_unknown() && matches!(external.task, Task::Post(_)) => {
            let text = format!("{error}. {MAY_HAVE_TAKEN_EFFECT}");
            return Err(Message::coded(ErrorCode::UpstreamUnknown, text).into());
        }
        other => other.map_err(to_external_error)?,
    };

    let content_type = answer.header("content-type").unwrap_or_default().to_owned();
    let retry_after = answer.retry_after();
    Ok(ExternalResponse { status: answer.status, content_type, retry_after, body: answer.body })
}

fn to_external_error(error: conclave_cloud::Error) -> ExternalError {
    ExternalError { is_certificate_refused: error.is_certificate_refused(), message: Message::new(error) }
}

/// Returns a key that is equal for all requests that may share a response.
fn cache_key(external: &ExternalRequest) -> [u8; 32] {
    let question = if let Task::Question { body, .. } = &external.task { body.as_slice() } else { &[] };
    let parts = [external.url.as_bytes(), external.authorities.as_bytes(), question];
    // An answer that is given for a token is only for callers that have that token.
    let headers = external.headers.iter().flat_map(|(name, value)| [name.as_bytes(), value.as_bytes()]);

    let mut hash = Sha256::new();
    for part in parts.into_iter().chain(headers) {
        hash.update(part.len().to_be_bytes());
        hash.update(part);
    }
    hash.finalize().into()
}

/// The error message about a server that took too long.
const UNANSWERED: &str = "the server did not answer in time";

fn timeout_outcome() -> Arc<ExternalResult> {
    Arc::new(Err(UNANSWERED.into()))
}

/// Limits the concurrent requests, in total and to each server.
struct ConcurrencyLimit {
    /// How many requests are under way, by server.
    taken: Mutex<BTreeMap<String, usize>>,
    freed: Notify,
    /// Bounds the requests that wait for a permit.
    queue: Semaphore,
}

impl Default for ConcurrencyLimit {
    fn default() -> Self {
        Self { taken: Mutex::default(), freed: Notify::new(), queue: Semaphore::new(WAITING_MAX) }
    }
}

struct Permit<'t> {
    concurrency: &'t ConcurrencyLimit,
    server: String,
}

impl ConcurrencyLimit {
    /// Waits for a permit. Returns `None` if too many requests wait already, or if the deadline passes.
    async fn wait(&self, url: &str, deadline: Instant) -> Option<Permit<'_>> {
        if let Some(permit) = self.take(url) {
            return Some(permit);
        }

        let _queue_slot = self.queue.try_acquire().ok()?;
        loop {
            let mut freed = pin!(self.freed.notified());
            // The notification is enabled before the check, so that no release of a permit is missed.
            freed.as_mut().enable();
            if let Some(permit) = self.take(url) {
                return Some(permit);
            }
            tokio::time::timeout_at(deadline, freed).await.ok()?;
        }
    }

    fn is_server_at_limit(&self, url: &str) -> bool {
        self.taken.lock().get(origin(url)).is_some_and(|count| *count >= AT_ONCE_OF_ONE_MAX)
    }

    fn take(&self, url: &str) -> Option<Permit<'_>> {
        let server = origin(url);
        let mut taken = self.taken.lock();
        let count = taken.get(server).copied().unwrap_or(0);
        if count >= AT_ONCE_OF_ONE_MAX || taken.values().sum::<usize>() >= AT_ONCE_MAX {
            return None;
        }
        taken.insert(server.to_owned(), count + 1);
        Some(Permit { concurrency: self, server: server.to_owned() })
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut taken = self.concurrency.taken.lock();
        match taken.get_mut(&self.server) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(taken.remove(&self.server)),
        }
        drop(taken);
        self.concurrency.freed.notify_waiters();
    }
}

/// Returns the part of a URL before its path.
fn origin(url: &str) -> &str {
    let host = url.find("://").map_or(0, |at| at + 3);
    let path = url[host..].find(['/', '?', '#']);
    path.map_or(url, |path| &url[..host + path])
}

#[cfg(test)]
mod tests;
