//! One channel to another node: over TLS, or over whatever a simulation gives.

use std::sync::Arc;
use std::task::{Context, Poll};

use conclave_node_identity::Link;
use futures::future::{BoxFuture, Either, FutureExt as _, MapErr, TryFutureExt as _};
use http::{Request, Response};
use tonic::body::Body;
use tonic::transport::Channel;
use tower_service::Service;

use super::epoch::Epochs;

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The purpose of a channel. Each has a connection of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Purpose {
    /// Log entries.
    Replication,
    /// Also the other small messages that must not wait: votes, handovers and pings.
    Heartbeat,
    Snapshot,
    /// The read index.
    ReadIndex,
    /// This node's proposals to the leader.
    Proposals,
    /// Forwarded requests and the other calls between nodes.
    Calls,
}

impl Purpose {
    pub(super) fn link(self) -> Link {
        match self {
            Self::Replication | Self::Heartbeat | Self::Snapshot | Self::ReadIndex | Self::Proposals => {
                Link::Raft
            }
            Self::Calls => Link::Calls,
        }
    }
}

/// Brings gRPC calls from one node to another. Node ids take the place of addresses and certificates.
pub trait Transport: Send + Sync {
    /// Makes a call; it is given up when the future, or the body of its answer, is dropped. A [`super::dial::DialError`]
    /// says that the other node has seen nothing of it.
    fn call(
        &self,
        node_id: u64,
        purpose: Purpose,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, BoxError>>;
}

/// Carries the calls for one purpose to one node, and labels each with this node's epoch. Cheap to clone.
#[derive(Clone)]
pub struct PeerChannel {
    pub(super) carrier: Carrier,
    pub(super) epochs: Arc<Epochs>,
}

#[derive(Clone)]
pub(super) enum Carrier {
    Tls(Channel),
    Given { transport: Arc<dyn Transport>, node_id: u64, purpose: Purpose },
}

type Tls = MapErr<<Channel as Service<Request<Body>>>::Future, fn(tonic::transport::Error) -> BoxError>;

impl Service<Request<Body>> for PeerChannel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = Either<Tls, BoxFuture<'static, Result<Response<Body>, BoxError>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        match &mut self.carrier {
            Carrier::Tls(channel) => channel.poll_ready(context).map_err(BoxError::from),
            Carrier::Given { .. } => Poll::Ready(Ok(())),
        }
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        self.epochs.label(request.headers_mut());
        match &mut self.carrier {
            Carrier::Tls(channel) => {
                channel.call(request).map_err(BoxError::from as fn(_) -> _).left_future()
            }
            Carrier::Given { transport, node_id, purpose } => {
                transport.call(*node_id, *purpose, request).right_future()
            }
        }
    }
}
