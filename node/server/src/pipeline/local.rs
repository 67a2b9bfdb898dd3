//! Checks requests that this node answers about itself, outside the replicated state: whether the caller is
//! authorized, and whether the request was meant for this node.

use std::sync::Arc;
use std::time::Duration;

use conclave_proto::wire::HEADER_NODE;
use hyper::header::HeaderName;
use tokio::time::Instant;

use super::call::Call;
use super::read::age;
use super::{Service, plan};
use crate::cluster::Cluster;
use crate::failure::Failure;

const NODE: HeaderName = HeaderName::from_static(HEADER_NODE);

impl Service {
    /// Refuses a request that names another node, because a load balancer may pass it to any node.
    pub(super) fn check_addressee(&self, call: &Call) -> Result<(), Failure> {
        let own = self.node_name();
        match call.headers.sent.get(NODE) {
            Some(named) if named != own => Err(Failure::invalid(format!(
                "this request is meant for another node, but has reached {own}, which did nothing: send it to that \
                 node's own address ('conclave members' lists them), and not to a load balancer"
            ))),
            _ => Ok(()),
        }
    }

    /// Checks the caller's token like [`Service::authorize`], except that a node that is cut off uses its
    /// own state.
    pub(super) async fn authorize_allowing_stale(&self, call: &Call) -> Result<(), Failure> {
        self.authorize_within(call, Some(self.node.config.stale_max_of_status())).await
    }

    /// Checks the caller's token, against this node's own state if the node is cut off. That state may be at
    /// most `age_max` old. With `None` any age is accepted, even if the node has had no leader since it
    /// started.
    pub(super) async fn authorize_within(
        &self,
        call: &Call,
        age_max: Option<Duration>,
    ) -> Result<(), Failure> {
        let cluster = self.unsealed_cluster()?;
        let waited = self.node.config.request_wait;
        if self.try_read_index(&cluster).await?.is_some() {
            return self.admit(&cluster, call, Instant::now() + waited).await;
        }

        // This node is cut off, so only its own state is left to check against.
        if let Some(bound) = age_max {
            age(&cluster, bound)?;
        }
        match plan::authorize(self.routes, &cluster, call) {
            Ok((Some(_), _)) | Err(Failure::NoToken | Failure::TokenNotValid) if age_max.is_none() => {
                Err(Failure::NoTokenForOutage)
            }
            // The token has limited uses, and without a leader this use cannot be counted.
            Ok((Some(_), _)) => Err(Failure::NoLeader { waited }),
            Ok((None, verdict)) => verdict,
            Err(failure) => Err(failure),
        }
    }

    /// Checks the caller's token and policies against the current state, and returns the cluster.
    pub(super) async fn authorize(&self, call: &Call) -> Result<Arc<Cluster>, Failure> {
        let cluster = self.unsealed_cluster()?;
        self.read_index(&cluster).await?;
        self.admit(&cluster, call, Instant::now() + self.node.config.request_wait).await?;
        Ok(cluster)
    }
}
