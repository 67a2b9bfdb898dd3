//! `POST MOUNT/use/PATH`: sends a program's request to a provider, with a guarded key.
//!
//! ```text
//! rate limit -> the request's head -> read index -> decision -> seat -> audit -> provider -> audit -> frames
//! ```
//!
//! A use is decided like a read, and commits nothing. It is an explicit request, so a held cluster serves it too. A
//! failure with the status 503 or 530 always means that nothing was sent, because clients then try another node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_kernel::Operation;
use conclave_proto::frames::{self, Frame, Reader, RequestHead};
use conclave_relay::Request;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::route::row::route;
use super::route::{Label, Planner, Route};
use super::{Answer, AnswerBody, Call, RejectedRequest, Service, Unread, plan};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::telemetry::metrics;

/// How long a client may take to send the head of its request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

static ROUTE: Route = route(Label::Secret, &[Operation::Write], "{mount}/use/{path}", "Uses a guarded key.")
    .below_mount(Planner::Engine)
    .middleware(|service, cluster, _, call| Box::pin(service.relay_to_provider(cluster, call)));

impl Call {
    /// Whether the body consists of frames, which only [`Service::use_key`] reads.
    pub fn is_framed(&self) -> bool {
        self.operation == Operation::Write && frames::is_declared(&self.headers.sent)
    }
}

impl Answer {
    /// Makes the answer whose body is these frames.
    pub fn framed(frames: mpsc::Receiver<std::io::Result<Bytes>>) -> Self {
        Self {
            body: AnswerBody::Stream(frames),
            content_type: frames::MEDIA_TYPE.into(),
            // nginx would otherwise gather the events of a stream.
            headers: vec![("x-accel-buffering".to_owned(), "no".to_owned())],
            ..Self::new(200, Bytes::new())
        }
    }
}

impl Service {
    /// Answers a framed request, once the provider has begun its response.
    ///
    /// It is counted apart from other requests, because a slow or failing provider says nothing about the cluster.
    pub async fn use_key(self: &Arc<Self>, mut call: Call) -> Answer {
        let lookup = Ok(&ROUTE);
        let answer = match self.limit(&call.path, call.client, |_| None) {
            Ok(allowance) => {
                let _listed = self.in_flight.add(&ROUTE, &call, std::time::Instant::now());
                call.trace = self.trace(&lookup).await;
                Answer { allowance, ..self.answer_audited(&lookup, &call).await }
            }
            Err(limited) => self.refuse_rate_limited(&RejectedRequest::from(&call), &limited).await,
        };

        metrics::key_used(answer.status);
        match &answer.body {
            AnswerBody::Failure(Failure::Unrecorded) => metrics::unrecorded_request(),
            AnswerBody::Failure(Failure::AnswerUnrecorded) => metrics::unrecorded_response(),
            _ => {}
        }
        answer
    }

    async fn relay_to_provider(&self, cluster: &Arc<Cluster>, call: &Call) -> Result<Answer, Failure> {
        if call.headers.wrap_ttl_s.is_some() {
            return Err(plan::not_wrappable());
        }
        if call.headers.idempotency_key.is_some() {
            return Err(Failure::invalid(
                "a request to a provider cannot be repeated safely: remove X-Conclave-Idempotency-Key",
            ));
        }
        call.token()?;
        let (head, upload) = read_head(call).await?;

        let point = self.read_index(cluster).await?;
        let admitted = plan::decide_use(cluster, call, &head, Some(point.time_ms))?;
        let seat = self.key_relay.seat(&admitted.caller).map_err(Failure::TooManyStreams)?;
        let usage = admitted.usage;
        let filled = &usage.filled;
        let key = filled.masks.first().ok_or_else(|| Failure::internal("the guarded key has no mask"))?;
        let request = Request::new(
            &head,
            (filled.host.as_str(), filled.port),
            (filled.header_index, filled.header_value.expose().as_str()),
            key.clone(),
            admitted.outbound,
        )?;

        self.record_before_effect(call).await?;
        cluster.last_reads.note(&usage.mount_uuid, &usage.last_use_name, point.time_ms);
        let opened = self.key_relay.open(seat, request, upload, rights_check(cluster, call, head)).await?;
        if let Some(trace) = &call.trace {
            trace.note_provider_status(opened.status);
        }
        Ok(Answer { index: Some(point.index), ..Answer::framed(opened.frames) })
    }
}

/// Reads the first frame of the body, and returns it with the reader of the others.
async fn read_head(call: &Call) -> Result<(RequestHead, Reader<Unread>), Failure> {
    let invalid = |error: frames::Error| Failure::invalid(error.to_string());
    let mut upload = Reader::new(call.take_unread().ok_or_else(|| invalid(frames::Error::Cut))?);
    let first = timeout(HEAD_TIMEOUT, upload.read()).await;
    match first.map_err(|_| Failure::TooSlow { waited: HEAD_TIMEOUT })?.map_err(invalid)? {
        Frame::Request(head) => Ok((head, upload)),
        _ => Err(invalid(frames::Error::Malformed)),
    }
}

/// Returns the check that an open stream repeats. It reads this node's own state, so a stream goes on without a quorum
/// while no revocation is known here.
fn rights_check(
    cluster: &Arc<Cluster>,
    call: &Call,
    head: RequestHead,
) -> impl Fn() -> Result<(), String> + Send + use<> {
    // A stream must not keep the storage of a cluster open that this node has left.
    let cluster = Arc::downgrade(cluster);
    let call = call.at(call.path.clone());
    move || {
        let checked = match cluster.upgrade() {
            Some(cluster) if cluster.fence.is_fenced() => Err(Failure::Fenced),
            Some(cluster) => plan::decide_use(&cluster, &call, &head, None).map(drop),
            None => Err(Failure::Stopping),
        };
        checked.map_err(|failure| failure.messages().join(": "))
    }
}
