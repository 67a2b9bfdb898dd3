//! Checks the caller of a request that this node answers about itself, outside the replicated state.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::call::Call;
use super::read::age;
use super::{Service, plan};
use crate::cluster::Cluster;
use crate::failure::Failure;

impl Service {
    /// Checks the caller's token as [`Service::authorized`] does; a node that is cut off goes by its own state.
    pub(super) async fn authorize_allowing_stale(&self, call: &Call) -> Result<(), Failure> {
        self.authorize_within(call, Some(self.node.config.stale_max)).await
    }

    /// `age_max`: of the state that a node may go by while it is cut off. `None`: any, also if it has had no leader since its start.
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
        if let Some(bound) = age_max {
            age(&cluster, bound)?;
        }
        match plan::authorize(&cluster, call) {
            Ok((Some(_), _)) | Err(Failure::NoToken | Failure::TokenNotValid) if age_max.is_none() => {
                Err(Failure::NoTokenForOutage)
            }
            // The token has limited uses, and without a leader this use cannot be counted.
            Ok((Some(_), _)) => Err(Failure::NoLeader { waited }),
            Ok((None, verdict)) => verdict,
            Err(failure) => Err(failure),
        }
    }

    /// The cluster, once the caller's token has been checked against its current state.
    pub(super) async fn authorized(&self, call: &Call) -> Result<Arc<Cluster>, Failure> {
        let cluster = self.unsealed_cluster()?;
        self.read_index(&cluster).await?;
        self.admit(&cluster, call, Instant::now() + self.node.config.request_wait).await?;
        Ok(cluster)
    }
}
