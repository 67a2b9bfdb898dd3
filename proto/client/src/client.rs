//! Sends requests to any node of a cluster, and retries them where that is safe.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_proto::secret::Secret;
use conclave_proto::wire::{
    HEADER_CONSISTENCY, HEADER_IDEMPOTENCY_KEY, HEADER_TOKEN, HEADER_WRAP_TTL, IDEMPOTENCY_KEY_BYTES_MAX,
};
use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use tokio::time::timeout;

use crate::address::{Address, EncodedPath};
use crate::answer::{Answer, access_ttl};
use crate::attempt::{Attempt, Failure};
use crate::error::{Error, NodeFailure, Outcome};
use crate::intercept::{Interceptor, Outgoing};
use crate::offline::OfflineCache;
use crate::preference::Preference;
use crate::request::{Method, Repeat, Request};
use crate::round_robin::RoundRobin;
use crate::waiting::{Listener, report_while};

/// Time limit for one node, if another node can answer the request instead.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read waits before the nodes' health is queried, and the time limit for that query. If no node
/// serves by then, the offline cache answers.
const OFFLINE_DELAY: Duration = Duration::from_secs(1);
const LINEARIZABLE: &str = "linearizable";

/// Makes HTTP clients that have the same settings, and share no connection.
pub(crate) type Connector = Arc<dyn Fn() -> Result<reqwest::Client, Error> + Send + Sync>;

/// A client of a cluster. Cloning is cheap, and clones share their connections.
#[derive(Clone)]
pub struct Client {
    pub(crate) http: reqwest::Client,
    pub(crate) connector: Connector,
    pub(crate) headers: HeaderMap,
    pub(crate) addresses: Arc<[Address]>,
    pub(crate) preferred: Arc<Preference>,
    pub(crate) timeout: Duration,
    /// Whether a change gets a new idempotency key, unless its request has one or is sent only once.
    pub(crate) idempotency: bool,
    /// The limit that the caller has set, if any.
    pub(crate) rounds_max: Option<NonZeroUsize>,
    pub(crate) listener: Option<Listener>,
    pub(crate) offline_cache: Option<OfflineCache>,
    pub(crate) interceptor: Option<Interceptor>,
    /// Whether reads are answered only from the offline cache.
    pub(crate) is_offline: bool,
    pub(crate) has_fast_failover: bool,
    pub(crate) requires_proof: bool,
    /// Whether a refusal that is based on stale state counts as an outage. See `with_stale_fallback`.
    pub(crate) doubts_stale_refusals: bool,
}

/// A validated request, which can be sent several times.
struct PreparedRequest {
    method: Method,
    path: EncodedPath,
    query: Vec<(String, String)>,
    headers: Vec<(&'static str, &'static str)>,
    body: Option<Bytes>,
    any_status: bool,
    unwrapped: bool,
    long_running: bool,
    idempotency_key: Option<String>,
}

impl Client {
    /// The addresses of the nodes, in the order they were given.
    pub fn addresses(&self) -> Vec<&str> {
        self.addresses.iter().map(Address::as_str).collect()
    }

    /// A copy of this client with the first address only.
    #[must_use]
    pub fn first_node(&self) -> Self {
        Self { addresses: self.addresses[..1].into(), preferred: Preference::new(), ..self.clone() }
    }

    /// A copy of this client for this one address, which opens connections of its own. Behind a load balancer,
    /// these may reach another node.
    ///
    /// # Errors
    /// [`Error::Configuration`]: the address is invalid.
    pub fn connect_to(&self, address: &str) -> Result<Self, Error> {
        let addresses = Arc::from([Address::parse(address)?]);
        Ok(Self { http: (self.connector)()?, addresses, preferred: Preference::new(), ..self.clone() })
    }

    /// A copy of this client with another token.
    ///
    /// # Errors
    /// [`Error::Configuration`]: the token has characters that no token has.
    pub fn with_token(&self, token: &Secret<String>) -> Result<Self, Error> {
        self.with_header(HEADER_TOKEN, token.expose())
    }

    /// A copy of this client that requests wrapped responses with this lifetime, such as `60s`.
    ///
    /// # Errors
    /// [`Error::Configuration`]: `ttl` has characters that are invalid in a header.
    pub fn with_wrap_ttl(&self, ttl: &str) -> Result<Self, Error> {
        self.with_header(HEADER_WRAP_TTL, ttl)
    }

    /// A copy of this client that gets no stale answers unless it has asked for them, whatever a node's `stale_fallback_s` allows.
    #[must_use]
    pub fn without_stale_fallback(&self) -> Self {
        let mut client = self.clone();
        client.headers.entry(HEADER_CONSISTENCY).or_insert(HeaderValue::from_static(LINEARIZABLE));
        client
    }

    /// Returns a copy of this client that undoes [`Client::without_stale_fallback`], for use by a cache.
    /// Returns `None` if there is nothing to undo.
    ///
    /// The copy treats a stale refusal as an outage, because the token or the secret may be newer than the
    /// refusing node's state.
    pub fn with_stale_fallback(&self) -> Option<Self> {
        let mut client = Self { doubts_stale_refusals: true, ..self.clone() };
        (client.headers.remove(HEADER_CONSISTENCY)? == LINEARIZABLE).then_some(client)
    }

    /// A copy of this client that, with `requires_proof`, accepts a success only if it has a node's headers or
    /// Vault's envelope.
    ///
    /// A program that acts on what an answer lacks needs this, because a proxy's `{}` or 204 would look like an
    /// empty secret or an expired lease. It is off by default, because some of Vault's routes send no envelope.
    #[must_use]
    pub fn requiring_proof(&self, requires_proof: bool) -> Self {
        Self { requires_proof, ..self.clone() }
    }

    /// A copy of this client that caches the answers to reads, and returns them while no node responds.
    #[must_use]
    pub fn with_offline_cache(&self, cache: OfflineCache) -> Self {
        Self { offline_cache: Some(cache), ..self.clone() }
    }

    /// A copy of this client that sends this header with each request, as a proxy in front of the nodes may
    /// demand. Forwarded requests and the client's own health queries do not get the header.
    ///
    /// # Errors
    /// [`Error::Configuration`]: the name or the value has characters that are invalid in a header.
    pub fn with_header(&self, name: &str, text: &str) -> Result<Self, Error> {
        let name = HeaderName::try_from(name).map_err(|_| {
            Error::Configuration("the name of a header contains invalid characters".to_owned())
        })?;
        let invalid_value =
            |_| Error::Configuration(format!("the value of {name} contains invalid characters"));
        let mut value = HeaderValue::from_str(text).map_err(invalid_value)?;
        value.set_sensitive(true);

        let mut client = self.clone();
        client.headers.insert(name, value);
        Ok(client)
    }

    /// Whether this client's requests accept the harms of a change, by the header `X-Conclave-Force`.
    pub fn is_forced(&self) -> bool {
        self.headers.get(conclave_proto::wire::HEADER_FORCE).is_some_and(|value| value == "true")
    }

    /// A copy of this client that first shows each request and transfer to `holds_back`. If that returns
    /// true, the request is not sent, and fails with [`Error::Configuration`]. Watches and forwarded requests
    /// are not shown.
    #[must_use]
    pub fn with_interceptor(&self, holds_back: impl Fn(Outgoing) -> bool + Send + Sync + 'static) -> Self {
        Self { interceptor: Some(Arc::new(holds_back)), ..self.clone() }
    }

    /// Shows a request to the interceptor, and fails if the interceptor holds it back.
    pub(crate) fn intercept(&self, request: Outgoing) -> Result<(), Error> {
        if let Some(holds_back) = &self.interceptor
            && holds_back(request)
        {
            return Err(Error::Configuration("the request was held back".to_owned()));
        }
        Ok(())
    }

    /// Sends a request to any node, and retries it within the limits where that is safe.
    ///
    /// # Errors
    /// [`Error::Refused`]: a node refused the request. [`Error::Unreachable`]: no node responded, and nothing
    /// was changed. [`Error::Unknown`]: a change may or may not have been made. [`Error::Intercepted`]: the response
    /// is not from the API.
    pub async fn send(&self, request: Request) -> Result<Answer, Error> {
        if self.interceptor.is_some() {
            let url = self.addresses[0].endpoint(&EncodedPath::parse(&request.path)?, &request.query);
            let body = request.body.as_ref().map(ToString::to_string);
            self.intercept(Outgoing { body, ..Outgoing::new(request.method, &request.path, &url) })?;
        }

        let request = self.prepare(request)?;
        let is_cacheable = !request.method.changes() && !request.any_status;
        let cache = if is_cacheable { self.own_cache() } else { None };
        let Some(cache) = cache else {
            return self.reporting_waits(self.send_prepared(request)).await;
        };

        let cache_key = self.cache_key(&request);
        if self.is_offline {
            return cached_answer(&cache, &cache_key).ok_or(Error::Unreachable { failures: Vec::new() });
        }

        // Nodes that hang would hold the read for its whole time limit, so ask for their health meanwhile.
        let cached_in_outage = async {
            tokio::time::sleep(OFFLINE_DELAY).await;
            let is_serving = matches!(timeout(OFFLINE_DELAY, self.find_serving_node()).await, Ok(Ok(())));
            let cached = cached_answer(&cache, &cache_key);
            if is_serving { None } else { cached }
        };
        let answer = tokio::select! {
            answer = self.reporting_waits(self.send_prepared(request)) => answer,
            Some(cached) = cached_in_outage => return Ok(cached),
        };
        self.reconcile_with_cache(&cache, &cache_key, answer)
    }

    /// Updates the offline cache with the result of a read. Returns that result, or the cached answer if it is
    /// newer or no node could serve the read.
    fn reconcile_with_cache(
        &self,
        cache: &OfflineCache,
        cache_key: &[u8],
        answer: Result<Answer, Error>,
    ) -> Result<Answer, Error> {
        // If the node's answer is stale, the cached answer may be newer.
        let age = self.fallback_age(&answer);
        if age.is_some()
            && let Some(cached) = cached_answer(cache, cache_key)
            && cached.offline_for < age
        {
            return Ok(cached);
        }

        match &answer {
            // A stale answer is not cached, because it would later look newer than it is.
            Ok(_) if age.is_some() => {}
            // A failure to write the cache only matters in an outage, so it does not fail this read.
            Ok(answer) => drop(cache.keep(cache_key, answer.body.to_string().as_bytes())),
            Err(error) => match error.outcome() {
                // The secret or the right to it is gone, so a later outage must not bring the answer back.
                Outcome::Refused(_) => cache.forget(cache_key),
                Outcome::NotCarriedOut | Outcome::Unknown => {
                    return cached_answer(cache, cache_key).map_or(answer, Ok);
                }
                Outcome::Local => {}
            },
        }
        answer
    }

    /// A copy of this client that answers reads only from its offline cache, without asking a node. Requests
    /// that cannot be cached, such as changes, are still sent.
    #[must_use]
    pub fn offline(&self) -> Self {
        Self { is_offline: true, ..self.clone() }
    }

    /// Returns the part of the offline cache that belongs to the cache's owner or, if it has none, to this
    /// client's token. Returns `None` if the client has no cache, or neither an owner nor a token.
    fn own_cache(&self) -> Option<OfflineCache> {
        let token = self.headers.get(HEADER_TOKEN).and_then(|token| token.to_str().ok());
        self.offline_cache.as_ref()?.for_token(token)
    }

    /// Removes the answer to this read from the offline cache.
    pub fn forget(&self, request: Request) {
        if let Some(cache) = self.own_cache()
            && let Ok(request) = self.prepare(request)
        {
            cache.forget(&self.cache_key(&request));
        }
    }

    /// Returns the key of a read in the cache. The sorted addresses identify the cluster.
    fn cache_key(&self, request: &PreparedRequest) -> Vec<u8> {
        let mut nodes = self.addresses();
        nodes.sort_unstable();
        let wraps = self.headers.contains_key(HEADER_WRAP_TTL) && !request.unwrapped;
        serde_json::to_vec(&(nodes, request.path.as_str(), &request.query, wraps)).expect("texts become JSON")
    }

    /// Sends a request to the nodes, with retries and failover. Does not use the offline cache.
    async fn send_prepared(&self, request: PreparedRequest) -> Result<Answer, Error> {
        let changes = request.method.changes();
        let key = request.idempotency_key.as_deref();
        let repeatable = !changes || key.is_some();
        let send = || self.send_with_retries(&request, repeatable);
        let mut answer = self.send_hedged(changes, key, send).await;

        // After a stale answer that the client did not ask for, try a node that is not cut off.
        let is_answered = !answer.as_ref().is_err_and(Error::is_outage);
        if is_answered && self.leave_cut_off_node(self.fallback_age(&answer).is_some()).await {
            answer = Box::pin(self.send_hedged(changes, key, send)).await;
        }

        // The refusing node is cut off, and may not know the token or the secret yet. So its refusal counts as
        // an outage.
        if let Err(error @ Error::Refused(refusal)) = &answer
            && self.doubts_stale_refusals
            && self.fallback_age(&answer).is_some()
        {
            let reason = format!(
                "it is cut off from its cluster, and refused the request from its stale state: {error}"
            );
            let address = refusal.address().to_owned();
            return Err(Error::Unreachable { failures: vec![NodeFailure { address, reason }] });
        }
        answer
    }

    /// Returns the age of a stale answer or refusal that a node sent as a fallback, although this client did
    /// not ask for stale answers.
    fn fallback_age(&self, result: &Result<Answer, Error>) -> Option<Duration> {
        if self.headers.contains_key(HEADER_CONSISTENCY) {
            return None;
        }

        let answer = match result {
            Ok(answer) => answer,
            Err(error) => error.refusal()?.answer(),
        };
        conclave_proto::duration::parse(answer.stale_for()?).ok()
    }

    async fn send_with_retries(&self, request: &PreparedRequest, repeatable: bool) -> Result<Answer, Error> {
        let mut round_robin = self.round_robin(repeatable);
        // A caller who asks for a status wants to hear of an outage, not to wait for its end.
        if request.any_status {
            round_robin = round_robin.impatient();
        }
        loop {
            let (node, left) = round_robin.next().await?;
            match self.attempt(node, request, repeatable, left).await {
                Ok(answer) => {
                    round_robin.record_success(node);
                    return Ok(answer);
                }
                Err(failure) => round_robin.record_failure(node, failure)?,
            }
        }
    }

    /// Begins the attempts of a request. Also starts a search for a nearer node, if one is due.
    pub(crate) fn round_robin(&self, repeatable: bool) -> RoundRobin<'_> {
        self.survey_if_due();
        RoundRobin::new(self.addresses.len(), &self.preferred, self.timeout, self.rounds_max, repeatable)
    }

    /// Runs `work`, and meanwhile reports to the listener what it waits for.
    pub(crate) fn reporting_waits<F: Future>(&self, work: F) -> impl Future<Output = F::Output> {
        report_while(self.listener.as_ref(), &self.http, &self.addresses, work)
    }

    /// Validates a request, and chooses its idempotency key, which all its retries share.
    fn prepare(&self, request: Request) -> Result<PreparedRequest, Error> {
        let idempotency_key = match request.repeat {
            Repeat::WithKey(key) => Some(key),
            Repeat::WithNewKey if self.idempotency && request.method.changes() => {
                Some(uuid::Uuid::new_v4().to_string())
            }
            Repeat::WithNewKey | Repeat::Never => None,
        };
        if let Some(key) = &idempotency_key {
            let is_valid = (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len())
                && key.bytes().all(|byte| byte.is_ascii_graphic());
            if !is_valid {
                return Err(Error::Configuration(format!(
                    "an idempotency key must be 1 to {IDEMPOTENCY_KEY_BYTES_MAX} ASCII characters without spaces"
                )));
            }
        }

        Ok(PreparedRequest {
            method: request.method,
            path: EncodedPath::parse(&request.path)?,
            query: request.query,
            headers: request.headers,
            body: request.body.map(|body| body.to_string().into()),
            any_status: request.any_status,
            unwrapped: request.unwrapped,
            long_running: request.long_running,
            idempotency_key,
        })
    }

    /// Sends the request once to `node`. `left` is the time that remains for the whole request.
    async fn attempt(
        &self,
        node: usize,
        request: &PreparedRequest,
        repeatable: bool,
        left: Duration,
    ) -> Result<Answer, Failure> {
        let address = &self.addresses[node];
        let can_try_others = repeatable && !request.long_running && self.addresses.len() > 1;
        let attempt = Attempt {
            address: address.as_str(),
            changes: request.method.changes(),
            any_status: request.any_status,
            requires_proof: self.requires_proof,
            idempotency_key: request.idempotency_key.as_deref(),
            timeout: if can_try_others { left.min(ATTEMPT_TIMEOUT) } else { left },
        };

        let mut headers = self.headers.clone();
        if request.unwrapped {
            headers.remove(HEADER_WRAP_TTL);
        }
        let mut http = self
            .http
            .request(request.method.http(), address.endpoint(&request.path, &request.query))
            .headers(headers);
        for (name, value) in &request.headers {
            http = http.header(*name, *value);
        }
        if let Some(key) = &request.idempotency_key {
            http = http.header(HEADER_IDEMPOTENCY_KEY, key);
        }
        if let Some(body) = &request.body {
            http = http.header(CONTENT_TYPE, content_type(request.method)).body(body.clone());
        }

        attempt.run(http).await
    }
}

/// Returns the cached answer with its age, unless its lease or its time-limited access has ended.
fn cached_answer(cache: &OfflineCache, cache_key: &[u8]) -> Option<Answer> {
    let entry = cache.find(cache_key)?;
    let body: serde_json::Value = serde_json::from_slice(&entry.content).ok()?;

    // Ages are counted in whole seconds, so one may be almost a second too low.
    if access_ttl(&body).is_some_and(|ttl| entry.age + Duration::from_secs(1) >= ttl) {
        cache.forget(cache_key);
        return None;
    }

    let has_lease = body["lease_id"].as_str().is_some_and(|id| !id.is_empty());
    if has_lease && body["lease_duration"].as_u64().is_some_and(|lasts_s| entry.age.as_secs() >= lasts_s) {
        return None;
    }

    Some(Answer { status: 200, index: None, node: None, stale_for: None, offline_for: Some(entry.age), body })
}

fn content_type(method: Method) -> HeaderValue {
    HeaderValue::from_static(match method {
        Method::Patch => "application/merge-patch+json",
        _ => "application/json",
    })
}

/// Shows only the addresses: the headers contain the token.
impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("addresses", &self.addresses()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::time::Instant;

    use super::*;
    use crate::testing::{Reply, Server, closed_port, drive_clock};

    const PATH: &str = "secret/data/canary-path";

    fn client(servers: &[&Server]) -> Client {
        Client::builder()
            .addresses(servers.iter().map(|server| server.address()))
            .token("s.token")
            .build()
            .unwrap()
    }

    fn write() -> Request {
        Request::put(PATH, json!({"data": {"a": "b"}}))
    }

    #[tokio::test]
    async fn a_read_carries_the_token_and_brings_the_data() {
        let server =
            Server::start([Reply::json(200, r#"{"request_id":"r","data":{"n":1.50},"warnings":["w"]}"#)])
                .await;
        let answer = client(&[&server]).send(Request::get(PATH)).await.unwrap();
        assert_eq!(answer.data()["n"].to_string(), "1.50");
        assert_eq!(answer.warnings(), ["w"]);
        let seen = server.seen();
        assert_eq!(seen[0].line, format!("GET /v1/{PATH} HTTP/1.1"));
        assert_eq!(seen[0].header("x-vault-token").as_deref(), Some("s.token"));
        assert_eq!(seen[0].header("x-vault-request").as_deref(), Some("true"));
        assert_eq!(seen[0].header(HEADER_IDEMPOTENCY_KEY), None);
    }

    #[tokio::test]
    async fn a_repeated_write_carries_the_same_key() {
        let server = Server::start([
            Reply::json(503, r#"{"errors":["no leader"]}"#).retry_after(0),
            Reply::Drop,
            Reply::json(200, "{}"),
        ])
        .await;
        client(&[&server]).send(write()).await.unwrap();
        let keys: Vec<_> =
            server.seen().iter().map(|seen| seen.header(HEADER_IDEMPOTENCY_KEY).unwrap()).collect();
        assert_eq!(keys.len(), 3);
        assert!(keys.iter().all(|key| *key == keys[0] && !key.is_empty()));
        assert_eq!(server.seen()[2].body, r#"{"data":{"a":"b"}}"#);
    }

    #[tokio::test]
    async fn a_write_without_a_key_is_not_repeated_once_it_was_sent() {
        let server = Server::start([Reply::Drop, Reply::json(200, "{}")]).await;
        let error = client(&[&server]).send(write().once()).await.unwrap_err();
        assert!(matches!(error, Error::Unknown { idempotency_key: None, .. }));
        assert!(error.may_have_been_done());
        assert_eq!(server.seen().len(), 1);
    }

    #[tokio::test]
    async fn a_read_that_lost_its_answer_is_repeated() {
        let server = Server::start([Reply::Drop, Reply::json(200, r#"{"data":{}}"#)]).await;
        client(&[&server]).send(Request::get(PATH)).await.unwrap();
        assert_eq!(server.seen().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_node_is_used_when_one_is_down_and_then_stays_preferred() {
        drive_clock();
        let (_port, address) = closed_port();
        let up = Server::start([Reply::json(200, "{}"), Reply::json(200, "{}")]).await;
        let client = Client::builder().address(address).address(up.address()).build().unwrap();
        client.send(write().once()).await.unwrap();
        client.send(write()).await.unwrap();
        assert_eq!(up.seen().len(), 2);
        assert_eq!(client.preferred_node(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_sealed_node_sends_the_client_to_the_next_and_is_not_asked_again() {
        drive_clock();
        let sealed = Server::start([Reply::json(503, r#"{"errors":["Vault is sealed"]}"#)]).await;
        let busy = Server::start([Reply::json(503, "").retry_after(0), Reply::json(204, "")]).await;
        client(&[&sealed, &busy]).send(write()).await.unwrap();
        assert_eq!(sealed.seen().len(), 1);
        assert_eq!(busy.seen().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_has_the_servers_error_messages_and_is_final() {
        drive_clock();
        let first = Server::start([Reply::json(403, r#"{"errors":["permission denied"]}"#)]).await;
        let second = Server::start([]).await;
        let error = client(&[&first, &second]).send(write()).await.unwrap_err();
        assert_eq!(error.status(), Some(403));
        assert_eq!(error.to_string(), "permission denied");
        assert!(!error.may_have_been_done());
        assert_eq!(second.seen().len(), 0);
    }

    #[tokio::test]
    async fn a_redirect_is_not_followed() {
        let other = Server::start([Reply::json(200, "{}")]).await;
        let server = Server::start([Reply::json(307, "").location(&other.address())]).await;
        assert_eq!(client(&[&server]).send(Request::get(PATH)).await.unwrap_err().status(), Some(307));
        assert_eq!(other.seen().len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn repeats_are_bounded_in_number_and_in_time() {
        drive_clock();
        let busy = || Reply::json(503, "").retry_after(0);
        let server = Server::start((0..9).map(|_| busy())).await;
        let client = Client::builder().address(server.address()).rounds_max(3).build().unwrap();
        assert_eq!(client.send(Request::get(PATH)).await.unwrap_err().status(), Some(503));
        assert_eq!(server.seen().len(), 3);

        let server = Server::start([Reply::json(503, "").retry_after(2), busy()]).await;
        let client =
            Client::builder().address(server.address()).timeout(Duration::from_millis(500)).build().unwrap();
        let start = Instant::now();
        assert_eq!(client.send(Request::get(PATH)).await.unwrap_err().status(), Some(503));
        assert!(start.elapsed() < Duration::from_secs(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_hangs_is_given_up_in_time() {
        drive_clock();
        let server = Server::start([Reply::Hang]).await;
        let client =
            Client::builder().address(server.address()).timeout(Duration::from_millis(200)).build().unwrap();
        let error = client.send(write()).await.unwrap_err();
        assert!(matches!(error, Error::Unknown { idempotency_key: Some(_), .. }), "{error}");
        assert!(error.to_string().contains("took too long"));
    }

    #[tokio::test]
    async fn any_status_can_be_an_answer() {
        let server = Server::start([Reply::json(503, r#"{"sealed":true}"#)]).await;
        let answer = client(&[&server]).send(Request::get("sys/health").any_status()).await.unwrap();
        assert_eq!((answer.status(), &answer.data()["sealed"]), (503, &json!(true)));
    }

    #[tokio::test]
    async fn no_error_shows_path_or_token() {
        let (_port, address) = closed_port();
        let server =
            Server::start([Reply::Drop, Reply::json(500, "<html>"), Reply::json(200, "<html>")]).await;
        let gone = Client::builder().address(address).token("canary-token").rounds_max(1).build().unwrap();
        let here = client(&[&server]);
        let errors = [
            gone.send(Request::get(PATH)).await.unwrap_err(),
            here.send(write().once()).await.unwrap_err(),
            here.send(write().once()).await.unwrap_err(),
            here.send(write().once()).await.unwrap_err(),
            here.send(Request::get("canary//path")).await.unwrap_err(),
        ];
        assert!(matches!(errors[0], Error::Unreachable { .. }));
        assert!(matches!(errors[3], Error::Answer { .. }));
        for error in errors {
            assert!(!format!("{error} {error:?}").contains("canary"), "{error}");
        }
    }

    #[tokio::test]
    async fn the_last_answer_serves_an_outage_but_no_refusal() {
        let folder = tempfile::tempdir().unwrap();
        let client = |server: &Server, token: &str| {
            let cache = OfflineCache::new(folder.path(), Duration::from_secs(60));
            let client = Client::builder().address(server.address()).token(token).rounds_max(1);
            client.offline_cache(cache).build().unwrap()
        };
        let server = Server::start([
            Reply::json(200, r#"{"data":{"a":"b"}}"#),
            Reply::Drop,
            Reply::json(503, "{}"),
            Reply::Drop,
            Reply::json(403, r#"{"errors":["permission denied"]}"#),
            Reply::Drop,
        ])
        .await;
        let [own, other] = ["s.own", "s.other"].map(|token| client(&server, token));
        assert_eq!(own.send(Request::get(PATH)).await.unwrap().offline_for(), None);
        for _ in 0..2 {
            let answer = own.send(Request::get(PATH)).await.unwrap();
            assert_eq!(answer.data()["a"], "b");
            assert!(answer.offline_for().is_some());
        }
        assert!(own.offline().send(Request::get(PATH)).await.is_ok());
        assert!(other.send(Request::get(PATH)).await.is_err(), "another token");
        assert_eq!(own.send(Request::get(PATH)).await.unwrap_err().status(), Some(403));
        assert!(own.send(Request::get(PATH)).await.is_err(), "it was refused meanwhile");
        assert_eq!(server.seen().len(), 6);
    }

    #[tokio::test]
    async fn the_last_answer_serves_while_nodes_hang_unless_its_lease_has_ended() {
        let folder = tempfile::tempdir().unwrap();
        let leased =
            |seconds: u64| Reply::json(200, &format!(r#"{{"lease_id":"a","lease_duration":{seconds}}}"#));
        let server = Server::start([leased(1), leased(600), Reply::Hang, Reply::Hang]).await;
        let client =
            client(&[&server]).with_offline_cache(OfflineCache::new(folder.path(), Duration::from_secs(600)));
        for path in ["short", "long"] {
            client.send(Request::get(path)).await.unwrap();
        }
        let age = client.send(Request::get("long")).await.unwrap().offline_for().unwrap();
        assert!(age < Duration::from_secs(50), "it has waited for the request's time limit");
        assert!(client.offline().send(Request::get("short")).await.is_err());
    }

    #[tokio::test]
    async fn the_last_answer_ends_with_its_timed_access() {
        let folder = tempfile::tempdir().unwrap();
        for (body, is_served) in [(r#"{"access_ttl_ms":600000}"#, true), (r#"{"access_ttl_ms":900}"#, false)]
        {
            let server = Server::start([Reply::json(200, body)]).await;
            let client =
                client(&[&server]).with_offline_cache(OfflineCache::new(folder.path(), Duration::MAX));
            client.send(Request::get(PATH)).await.unwrap();
            assert_eq!(client.offline().send(Request::get(PATH)).await.is_ok(), is_served, "{body}");
        }
    }

    #[tokio::test]
    async fn a_stale_answer_is_not_kept_and_hides_no_newer_one() {
        let folder = tempfile::tempdir().unwrap();
        let old =
            || Reply::json(200, r#"{"data":{"a":"old"}}"#).with_header("x-conclave-stale-for: 900000ms\r\n");
        let server = Server::start([old(), Reply::json(200, r#"{"data":{"a":"new"}}"#), old()]).await;
        let client =
            client(&[&server]).with_offline_cache(OfflineCache::new(folder.path(), Duration::from_secs(600)));
        for (value, is_kept) in [("old", false), ("new", true), ("new", true)] {
            assert_eq!(client.send(Request::get(PATH)).await.unwrap().data()["a"], value);
            assert_eq!(client.offline().send(Request::get(PATH)).await.is_ok(), is_kept);
        }
    }

    #[tokio::test]
    async fn a_stale_refusal_drops_only_an_older_answer() {
        let folder = tempfile::tempdir().unwrap();
        let server = Server::start([
            Reply::json(200, "{}"),
            Reply::json(403, "{}").with_header("x-conclave-stale-for: 900000ms\r\n"),
            Reply::json(403, "{}").with_header("x-conclave-stale-for: 0ms\r\n"),
        ])
        .await;
        let client =
            client(&[&server]).with_offline_cache(OfflineCache::new(folder.path(), Duration::from_secs(600)));
        for is_served in [true, true, false] {
            assert_eq!(client.send(Request::get(PATH)).await.is_ok(), is_served);
            assert_eq!(client.offline().send(Request::get(PATH)).await.is_ok(), is_served);
        }
    }

    #[tokio::test]
    async fn for_a_cache_a_stale_refusal_is_an_outage() {
        let stale = Reply::json(403, "{}").with_header("x-conclave-stale-for: 5000ms\r\n");
        let server = Server::start([stale, Reply::json(403, "{}")]).await;
        let client = client(&[&server]).without_stale_fallback().with_stale_fallback().unwrap();
        for is_outage in [true, false] {
            assert_eq!(client.send(Request::get(PATH)).await.unwrap_err().is_outage(), is_outage);
        }
    }

    #[tokio::test]
    async fn a_patch_says_that_it_is_a_merge_patch() {
        let server = Server::start([Reply::json(200, "{}")]).await;
        client(&[&server]).send(Request::patch(PATH, json!({}))).await.unwrap();
        assert_eq!(server.seen()[0].header("content-type").as_deref(), Some("application/merge-patch+json"));
    }

    #[tokio::test]
    async fn a_key_that_no_header_can_carry_is_refused_before_sending() {
        let server = Server::start([]).await;
        for key in ["", "a b", "a\n", &"k".repeat(IDEMPOTENCY_KEY_BYTES_MAX + 1)] {
            let error = client(&[&server]).send(write().idempotency_key(key)).await.unwrap_err();
            assert!(matches!(error, Error::Configuration(_)));
        }
        assert_eq!(server.seen().len(), 0);
    }
}
