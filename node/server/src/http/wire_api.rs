//! The request type that the clouds' wire APIs share. It gives them access to the service, the credentials and
//! the audit log.
//!
//! A new wire API makes a `Call` with `Call::new`, gives it to `Service::answer`, and shapes what
//! `Answer::into_reply` returns. Rights, audit records, limits and forwarding come with that.
//! `tests/toy_api.rs` is a whole one.

use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::{Context, Error, Operation, Query, Reply};
use conclave_proto::wire::{HEADER_ACCESS_TTL, HEADER_CONSISTENCY, HEADER_FORCE, HEADER_MAX_STALE};
use conclave_system::audit;
use conclave_system::cloud_api::access_key::AccessKey;
use hyper::body::Incoming;
use hyper::http::request::Parts;
use hyper::{Request, Response};
use parking_lot::Mutex;

use super::response::{self, Payload};
use super::{body, client, request};
use crate::config::listener::ListenerSettings;
use crate::failure::Failure;
use crate::pipeline::{Answer, AnswerBody, Body, Call, RejectedRequest, Service, Unread, plan, remote_view};

/// The future of a wire API's response.
pub type Responding = Pin<Box<dyn Future<Output = Response<Payload>> + Send>>;

/// One request to a wire API.
pub struct Exchange {
    pub service: Arc<Service>,
    pub head: Parts,
    pub request_id: String,
    /// Whether the request came over TLS.
    pub is_tls: bool,
    client: SocketAddr,
    /// Why the listener rejects this request, if it does.
    malformed: Option<Failure>,
    body_bytes_max: usize,
    unread: Option<Unread>,
    /// The age of the oldest stale answer to this request's calls.
    stale_for: Mutex<Option<Duration>>,
    /// The shortest remaining time of timed access among the answers to this request's calls.
    access_ttl_ms: Mutex<Option<u64>>,
}

impl Exchange {
    pub fn new(
        service: Arc<Service>,
        settings: &ListenerSettings,
        peer: SocketAddr,
        is_tls: bool,
        request: Request<Incoming>,
    ) -> Self {
        let (head, body) = request.into_parts();
        let address = client::address(peer, &head.headers, &settings.proxies);
        Self {
            service,
            request_id: request::request_id(&head.headers),
            is_tls,
            client: *address.as_ref().unwrap_or(&peer),
            malformed: address.err().or_else(|| request::check_header_count(&head.headers).err()),
            body_bytes_max: settings.body_bytes_max,
            unread: Some(Unread::new(body, &head.headers)),
            stale_for: Mutex::default(),
            access_ttl_ms: Mutex::default(),
            head,
        }
    }

    /// Returns the first value of a header, if it is text.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.headers.get(name)?.to_str().ok()
    }

    /// Receives the body, within the listener's limit and `bytes_max`. A second call returns an empty body.
    pub async fn body(&mut self, bytes_max: usize) -> Result<Body, Failure> {
        self.refuse_if_malformed()?;
        let Some(unread) = self.unread.take() else { return Ok(Body::default()) };

        // Identify the sender for the fair queue by the bearer token, or by the key ID in AWS's
        // `Credential=ID/...`. AWS's signature cannot be checked yet, because that needs the body.
        let credential =
            self.header("authorization").and_then(|sent| sent.split([' ', '/']).nth(1)).unwrap_or_default();
        body::read(unread, bytes_max.min(self.body_bytes_max), &self.service, credential, Some(self.client))
            .await
    }

    fn refuse_if_malformed(&self) -> Result<(), Failure> {
        match &self.malformed {
            Some(failure) => Err(failure.clone()),
            None => Ok(()),
        }
    }

    /// Creates a call of this client. The API adds the token and the body, and passes it to
    /// [`Exchange::answer`].
    pub fn call(&self, operation: Operation, path: String, query: Query) -> Result<Call, Failure> {
        self.refuse_if_malformed()?;
        // One operation of these APIs may make several calls, and takes some refusals for a success.
        if crate::pipeline::request_syntax::asks_to_refuse_change(&self.head.headers) {
            return Err(crate::pipeline::dry_run::unsupported());
        }

        let mut call = Call::new(operation, path, query, self.request_id.clone())?;
        call.client = Some(self.client);
        // No cloud's API logs in by a certificate, but policies can ask whether there is TLS.
        call.certificates = self.is_tls.then(Arc::default);
        call.headers.sent = self.head.headers.clone();
        call.headers.is_forced = request::is_forced(self.header(HEADER_FORCE))?;
        call.headers.consistency =
            request::consistency(self.header(HEADER_CONSISTENCY), self.header(HEADER_MAX_STALE))?;
        Ok(call)
    }

    /// Passes a call to the service, and returns the reply. Notes whether the answer is stale or was read
    /// with time-limited access, so that the response can say so.
    pub async fn answer(&self, call: &mut Call) -> Result<Reply, Failure> {
        let answer = self.service.answer(call).await;
        let mut oldest = self.stale_for.lock();
        *oldest = (*oldest).max(answer.stale_for);

        let reply = answer.into_reply()?;
        if let Some(ttl_ms) = reply.access_ttl_ms {
            let mut shortest = self.access_ttl_ms.lock();
            *shortest = Some(shortest.unwrap_or(ttl_ms).min(ttl_ms));
        }
        Ok(reply)
    }

    pub fn access_ttl_ms(&self) -> Option<u64> {
        *self.access_ttl_ms.lock()
    }

    /// Counts a request for the rate limits and audits it under `path`, if it is refused before it becomes a
    /// call. Returns a failure if the rate limits or the audit log refuse the request. The client must then
    /// get that failure instead.
    pub async fn record_refusal(
        &self,
        operation: Operation,
        path: &str,
        failure: &Failure,
    ) -> Option<Failure> {
        let operation = audit::operation_name(operation);
        let rejected = RejectedRequest { id: &self.request_id, client: Some(self.client), operation, path };
        match Box::pin(self.service.refuse(&rejected, failure)).await.body {
            AnswerBody::Failure(other) if other != *failure => Some(other),
            _ => None,
        }
    }

    /// Reads this node's state, which may lag: see [`Exchange::read_recent`].
    pub fn read_state<T>(&self, read: impl Fn(&mut Context<'_>) -> Result<T, Error>) -> Result<T, Failure> {
        plan::read_state(&*self.service.unsealed_cluster()?, read)
    }

    /// Reads a state that has everything committed before this call: this node's, or the leader's while this
    /// node is behind.
    async fn read_current<T>(
        &self,
        read: impl Fn(&mut Context<'_>) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let cluster = self.service.unsealed_cluster()?;
        let mut barrier = Box::pin(self.service.read_index(&cluster));
        if let Some(confirmed) = cluster.behind.interrupt(&mut barrier).await {
            confirmed?;
        } else if let Some(found) = Box::pin(remote_view::read(&cluster, &read)).await {
            return Ok(found);
        } else {
            // The leader's state could not be read, so wait for this node's state after all.
            barrier.await?;
        }
        self.read_state(read)
    }

    /// Reads a state that is at least as new as the answers to this request's calls. While this node is
    /// behind, the leader has given those answers, so a current state is read.
    pub async fn read_recent<T>(
        &self,
        read: impl Fn(&mut Context<'_>) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        if self.is_behind() { Box::pin(self.read_current(read)).await } else { self.read_state(read) }
    }

    pub fn is_behind(&self) -> bool {
        self.service.node().borrow_cluster().as_ref().is_some_and(|cluster| cluster.behind.get())
    }

    /// Returns the settings of the cloud APIs, read by [`Exchange::read_recent`].
    pub async fn settings(&self) -> Result<Arc<CloudApis>, Failure> {
        self.read_recent(load_settings).await
    }

    /// Returns the settings of the cloud APIs, including a change made at another node a moment ago.
    pub async fn current_settings(&self) -> Result<Arc<CloudApis>, Failure> {
        Box::pin(self.read_current(load_settings)).await
    }

    /// Looks up an access key, including one created at another node a moment ago. Whether the key still
    /// works is decided with its token.
    pub async fn access_key(&self, id: &str) -> Result<Option<Arc<AccessKey>>, Failure> {
        let load = |ctx: &mut Context<'_>| AccessKey::load(ctx.view, ctx.barrier, id);
        if let Some(key) = self.read_state(load)? {
            return Ok(Some(key));
        }
        Box::pin(self.read_current(load)).await
    }

    /// Makes a response with the headers that all answers of this node have.
    pub fn respond(&self, status: u16, content_type: &'static str, body: Bytes) -> Response<Payload> {
        let stale_for = *self.stale_for.lock();
        let mut headers = Vec::new();
        if let Some(ttl_ms) = self.access_ttl_ms() {
            headers.push((HEADER_ACCESS_TTL.to_owned(), ttl_ms.to_string()));
        }
        let answer =
            Answer { content_type: content_type.into(), stale_for, headers, ..Answer::new(status, body) };
        response::write(answer.with_general_code(), false, &self.request_id, self.service.node_name())
    }
}

fn load_settings(ctx: &mut Context<'_>) -> Result<Arc<CloudApis>, Error> {
    Ok(CloudApis::load(ctx.view, ctx.barrier)?.value)
}
