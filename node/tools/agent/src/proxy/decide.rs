//! Decides how a request is answered: by a fresh cache entry, by the cluster, or by a stale entry.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use conclave_api::token::Envelope;
use conclave_client::{Body, Error, Outcome, Secret, access_ttl, is_proven};
use conclave_proto::wire::{
    FIELD_ACCESS_TTL, HEADER_ACCESS_TTL, HEADER_CONSISTENCY, HEADER_STALE_FOR, HEADER_TOKEN,
};
use conclave_toolkit::json::lenient;
use http_body_util::{Either, Full};
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderValue};
use hyper::{Request, Response, StatusCode};

use super::caches::Answers;
use super::query::Query;
use super::{
    HEADER_CACHE, Identity, Payload, Proxy, error_code, forwarding_failure, from_cache, refusal,
    secret_header, stale_answer,
};
use crate::cache::{ANSWER_BYTES_MAX, Access, CacheHit, Cause, Fault, Mark, collect_body, look_up};

/// How long a read waits for the cluster if a stale answer exists. A leader election takes less.
const FALLBACK_DELAY: Duration = Duration::from_secs(1);
/// How long a request waits for a login in progress.
const LOGIN_WAIT_MAX: Duration = Duration::from_secs(5);

/// A cacheable read.
struct Read<'r> {
    answers: Answers,
    query: &'r Query,
}

fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// Whether the path is a login, whose token the proxy renews. A token from `auth/token/create` is meant for
/// somebody else, so its TTL is left as it was chosen.
fn is_login(path: &str) -> bool {
    path.starts_with("auth/")
        && !path.starts_with("auth/token/")
        && path.split('/').any(|part| part == "login")
}

/// Returns the age that a node reports with a stale read, or `None` if the response is current.
fn stale_for(response: &Response<Body>) -> Option<Duration> {
    conclave_proto::duration::parse(response.headers().get(HEADER_STALE_FOR)?.to_str().ok()?).ok()
}

impl Proxy {
    /// Answers a request from the cache or from the cluster. If `wants_newest` is set, fresh cache entries
    /// are bypassed.
    pub(super) async fn decide(
        &self,
        identity: &Identity,
        query: Option<&Query>,
        request: Request<Bytes>,
        wants_newest: bool,
    ) -> Response<Payload> {
        let read = self.caches.as_ref().zip(query).and_then(|(caches, query)| {
            let answers = match identity {
                Identity::Agent => Arc::clone(&caches.own),
                Identity::Client(token) => caches.for_token(token.as_ref()?),
            };
            Some(Read { answers, query })
        });
        let read = read.as_ref();

        let takes_fresh =
            !wants_newest && self.caches.as_ref().is_some_and(|caches| caches.has_static_secrets);
        if takes_fresh
            && let Some(read) = read
            && let Some(hit) = read.answers.fresh(read.query)
        {
            return self.respond_from_cache(hit);
        }

        if let Identity::Client(token) = identity {
            return self.forward(token.as_ref(), read, request).await.0;
        }

        // Send the request with the agent's own token.
        let mut may_repeat = true;
        loop {
            let Some(token) = self.own_token(read).await else { return self.without_token(read) };
            let mut request = request.clone();
            // The client's own token must not be sent beside the agent's.
            request.headers_mut().remove(AUTHORIZATION);
            request.headers_mut().remove(HEADER_TOKEN);
            if let Some(header) = secret_header(token.expose()) {
                request.headers_mut().insert(HEADER_TOKEN, header);
            }

            let (response, cause) = self.forward(Some(&token), read, request).await;
            let is_replaced = match cause {
                Some(Cause::InvalidToken) if may_repeat => self.is_replaced(&token).await,
                Some(Cause::Forbidden | Cause::Denied) if may_repeat => {
                    self.upstream.token.is_replaced_after_refusal(&token).await
                }
                _ => false,
            };
            if !is_replaced {
                return response;
            }
            // One retry is safe, even of a write: a request that was refused had no effect.
            may_repeat = false;
        }
    }

    /// Returns the agent's token, after waiting for a login in progress. The wait is cut short by an outage, or
    /// if a cached answer can be served instead.
    async fn own_token(&self, read: Option<&Read<'_>>) -> Option<Secret<String>> {
        let token = &self.upstream.token;
        let connectivity = &self.upstream.connectivity;
        let mut access = token.access.subscribe();
        let logged_in = async {
            access.wait_for(|access| !matches!(access, Access::Pending | Access::Revoked)).await.is_ok()
        };

        if token.token().is_none() {
            let has_last = read.is_some_and(|read| read.answers.last(read.query).is_some());
            tokio::select! {
                _ = tokio::time::timeout(LOGIN_WAIT_MAX, logged_in) => {}
                () = connectivity.fallback_due(FALLBACK_DELAY * 2), if has_last => {}
                () = connectivity.lost() => {}
            }
        }
        token.token()
    }

    /// Checks whether the agent's token is invalid, and if so waits for the login to drop it. Returns whether
    /// the token was dropped in time.
    async fn is_replaced(&self, token: &Secret<String>) -> bool {
        let Ok(client) = self.upstream.client.with_token(token) else { return false };
        let mut access = self.upstream.token.access.subscribe();
        let noticed = async {
            // Look the token up, because the refusal may have been about another token, which the request's
            // body names.
            if !look_up(&client).await.is_err_and(|fault| fault.cause == Cause::InvalidToken) {
                return false;
            }
            self.upstream.token.record_failure(Cause::InvalidToken);
            access.wait_for(|access| !access.has_token(token)).await.is_ok()
        };
        tokio::time::timeout(LOGIN_WAIT_MAX, noticed).await.unwrap_or(false)
    }

    /// Answers a request that needs the agent's token while there is none.
    fn without_token(&self, read: Option<&Read<'_>>) -> Response<Payload> {
        if self.upstream.token.is_refused() {
            return refusal(
                StatusCode::FORBIDDEN,
                "permission denied: the cluster refuses the agent's login",
            );
        }

        let is_outage = !self.upstream.connectivity.is_up()
            || matches!(*self.upstream.token.access.borrow(), Access::Offline);
        if is_outage
            && let Some(read) = read
            && let Some(hit) = read.answers.last(read.query)
        {
            return self.respond_from_cache(hit);
        }

        count(&self.counters.failed);
        let reason = if is_outage { "no node responds" } else { "see the agent's log for the cause" };
        refusal(StatusCode::SERVICE_UNAVAILABLE, &format!("the agent has not logged in yet: {reason}"))
    }

    /// Forwards a request, and falls back to the cache during an outage. Returns the response, and its cause
    /// if it is a refusal.
    async fn forward(
        &self,
        token: Option<&Secret<String>>,
        read: Option<&Read<'_>>,
        request: Request<Bytes>,
    ) -> (Response<Payload>, Option<Cause>) {
        let connectivity = &self.upstream.connectivity;
        if let Some(read) = read
            && let Some(hit) = read.answers.leased(read.query, FALLBACK_DELAY).await
        {
            return (self.respond_from_cache(hit), None);
        }

        // During a known outage, serve the cached answer without waiting for the cluster.
        let last_response = || {
            let read = read?;
            let hit = read.answers.last(read.query)?;
            // If this background request gets a response, that ends the outage.
            read.answers.revalidate(read.query);
            Some(self.respond_from_cache(hit))
        };
        if !connectivity.is_up()
            && let Some(response) = last_response()
        {
            return (response, None);
        }

        let names_consistency = request.headers().contains_key(HEADER_CONSISTENCY);
        let is_change = !matches!(request.method().as_str(), "GET" | "LIST" | "HEAD");
        let changed_path = is_change.then(|| request.uri().path().trim_start_matches("/v1/").to_owned());
        let is_login = changed_path.as_deref().is_some_and(is_login);
        let mark = read.map(|read| read.answers.mark());
        let has_last = read.is_some_and(|read| read.answers.last(read.query).is_some());

        // Only reads stop waiting for the cluster. `Err(None)` means that the wait was given up.
        let outage_timeout = async {
            connectivity.lost().await;
            tokio::time::sleep(FALLBACK_DELAY).await;
        };
        let client = if has_last { &self.upstream.client } else { &self.lenient_client };
        let sent = tokio::select! {
            sent = client.forward(request) => sent.map_err(Some),
            () = connectivity.fallback_due(FALLBACK_DELAY), if has_last => Err(None),
            () = outage_timeout, if read.is_some() => Err(None),
        };

        // A write invalidates the caches even after an error, because it may have taken effect.
        if let Some(caches) = &self.caches
            && let Some(path) = changed_path
        {
            caches.invalidate(&percent_encoding::percent_decode_str(&path).decode_utf8_lossy());
        }

        let error = match sent {
            // A client that has chosen a consistency gets the response as it is.
            Ok(response) if !names_consistency && stale_for(&response).is_some() => {
                return (self.newest_stale_response(response, read), None);
            }
            Ok(response) => match self.handle_response(response, read.zip(token).zip(mark), is_login).await {
                Some(handled) => return handled,
                None => None,
            },
            Err(error) => error,
        };

        // There is no usable response, so fall back to the cached answer.
        connectivity.record_failure();
        let is_local = error.as_ref().map(Error::outcome) == Some(Outcome::Local);
        if !is_local && let Some(response) = last_response() {
            return (response, None);
        }
        count(&self.counters.failed);
        (forwarding_failure(error), None)
    }

    /// Returns the stale response of a node that is cut off, or the cached answer if that is newer. The cache
    /// is not updated.
    fn newest_stale_response(&self, response: Response<Body>, read: Option<&Read<'_>>) -> Response<Payload> {
        self.upstream.connectivity.record_failure();
        let last = read.and_then(|read| read.answers.last(read.query));
        if let Some(hit) = last.filter(|hit| Some(hit.age) < stale_for(&response)) {
            return self.respond_from_cache(hit);
        }
        count(&self.counters.stale);
        response.map(Either::Right)
    }

    /// Updates the cache from the cluster's response, and passes the response on. Returns `None` if its body
    /// was cut off.
    async fn handle_response(
        &self,
        response: Response<Body>,
        cacheable: Option<((&Read<'_>, &Secret<String>), Mark)>,
        is_login: bool,
    ) -> Option<(Response<Payload>, Option<Cause>)> {
        count(&self.counters.cluster);
        let status = response.status();
        let cause = error_code(&response).map(Cause::from_code);
        let length = response
            .headers()
            .get(CONTENT_LENGTH)
            .and_then(|length| length.to_str().ok()?.parse::<usize>().ok());

        let is_cacheable = status == StatusCode::OK
            && (cacheable.is_some() || is_login)
            && length.is_some_and(|length| length <= ANSWER_BYTES_MAX);
        if !is_cacheable && cause.is_none() {
            if let Some(((read, _), _)) = cacheable {
                read.answers.fail(read.query, Fault::new(Cause::Other, "the response is not cached"));
            }
            return Some((response.map(Either::Right), None));
        }

        // A refusal counts before its body is read, because the body may be cut off.
        if let (Some(((read, _), _)), Some(cause)) = (&cacheable, cause) {
            read.answers.fail(read.query, Fault::new(cause, "the cluster has refused the request"));
        }

        // The body is needed to cache the answer, or to find a login's token.
        let mut answer = Response::new(());
        *answer.status_mut() = status;
        *answer.headers_mut() = response.headers().clone();
        let body = collect_body(response).await?;

        match (cacheable, cause, &self.caches) {
            (Some(((read, token), mark)), None, Some(caches)) if is_proven(answer.headers(), &body) => {
                let settings = &caches.settings;
                let to_cache = read.query.answer(body.clone(), mark.time(), settings.refresh);
                let has_lease = to_cache.lease.is_some();
                let is_useful = has_lease
                    || caches.has_static_secrets
                    || to_cache.names().all(|names| !(settings.offline_max)(&names).is_zero());
                if is_useful {
                    read.answers.insert(read.query, to_cache, token, mark);
                } else {
                    // An earlier answer is dropped too. It may have been cached before a rename or a new
                    // reference made the age limit zero.
                    read.answers.fail(read.query, Fault::new(Cause::Other, "the response is not cached"));
                }
                if has_lease {
                    caches.record_lease(&read.answers, token);
                }
                answer.headers_mut().insert(HEADER_CACHE, HeaderValue::from_static("MISS"));
            }
            // The response is from a successful login.
            (None, None, Some(caches)) => {
                let login: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
                let token = lenient::<Envelope>(&login).auth.unwrap_or_default().client_token;
                if !token.is_empty() {
                    caches.record_login(&Secret::new(token.to_string()));
                }
            }
            _ => {}
        }
        Some((answer.map(|()| Either::Left(Full::new(body))), cause))
    }

    fn respond_from_cache(&self, mut hit: CacheHit) -> Response<Payload> {
        count(if hit.is_stale { &self.counters.stale } else { &self.counters.cache });
        let ttl_ms = update_access_ttl(&mut hit);
        let mut response = if hit.is_stale { stale_answer(hit) } else { from_cache(hit, "HIT") };
        if let Some(ttl_ms) = ttl_ms {
            response.headers_mut().insert(HEADER_ACCESS_TTL, ttl_ms.into());
        }
        response
    }
}

/// Writes the remaining time of a time-limited access into the body, because the client may have a cache too.
/// Returns that time in milliseconds.
fn update_access_ttl(hit: &mut CacheHit) -> Option<u64> {
    let ttl_ms = u64::try_from(hit.time_left?.as_millis()).ok()?;
    let mut body = serde_json::from_slice::<serde_json::Value>(&hit.body)
        .ok()
        .filter(|body| access_ttl(body).is_some())?;
    body[FIELD_ACCESS_TTL] = ttl_ms.into();
    hit.body = body.to_string().into();
    Some(ttl_ms)
}
