//! A node's answers about itself: they need no leader, and for the most part no key.

use std::sync::Arc;

use tokio::time::Instant;

use super::answer::Answer;
use super::call::Call;
use super::read::age;
use super::route::{Action, Route};
use super::{Service, plan, sys};
use crate::cluster::Cluster;
use crate::envelope::Shape;
use crate::failure::Failure;

impl Service {
    pub(super) async fn local(
        self: &Arc<Self>,
        route: &'static Route,
        call: &Call,
    ) -> Result<Answer, Failure> {
        if let (Action::Init, Some(reason)) = (route.action, self.node.rejoining()) {
            return Err(Failure::Rejoining(reason.to_string()));
        }
        match route.action {
            Action::Health => sys::status::health(self, call),
            Action::SealStatus => Ok(sys::status::seal_status(self)),
            Action::Leader => sys::status::leader(self),
            Action::ClusterAddress => sys::membership::address(self),
            Action::InitStatus => Ok(sys::init::status(self)),
            Action::Init => sys::init::init(self, call).await,
            Action::Unseal => sys::unseal::unseal(self, call).await,
            Action::CheckShare => sys::unseal::check_share(self, call).await,
            Action::JoinCluster => sys::join::join(self, call).await,
            Action::Challenge => Ok(sys::handshake::challenge(&self.node).await),
            Action::Handshake => sys::handshake::state(&self.node, call).await,
            Action::AdmitBySeal => sys::seal_admission::admit(self, call).await,
            Action::RootChallenge => sys::root_recovery::challenge(self, call).await,
            Action::RootRecovery => sys::root_recovery::token(self, call).await,
            Action::Metrics => {
                self.authorize_allowing_stale(call).await?;
                sys::metrics::all(self, call)
            }
            // They are needed most when the node has no leader.
            Action::Monitor | Action::ConfigState | Action::InFlight | Action::ReplicationStatus => {
                self.authorize_allowing_stale(call).await?;
                let data = |data| Ok(Answer::data(&data, Shape::Envelope));
                match route.action {
                    Action::Monitor => sys::monitor::stream(self, call),
                    Action::ConfigState => data(sys::config_state::sanitized(&self.node)),
                    Action::InFlight => Ok(Answer::bare(200, &self.in_flight.list())),
                    _ => data(serde_json::json!({ "mode": "disabled" })),
                }
            }
            action => {
                let cluster = self.authorized(call).await?;
                match action {
                    Action::Seal => sys::unseal::seal(&cluster),
                    Action::Seals(request) => sys::seals::handle(self, &cluster, request, call).await,
                    Action::Leave => sys::membership::leave(self, call).await,
                    Action::ListAudit => sys::audit::list(self, &cluster),
                    Action::EnableAudit => sys::audit::enable(self, &cluster, call).await,
                    Action::DisableAudit => sys::audit::disable(self, &cluster, call).await,
                    Action::AuditHash => sys::audit::hash(self, &cluster, call),
                    Action::AuditQuery => sys::audit_query::handle(self, &cluster, call).await,
                    Action::AuditAnchors => sys::audit::anchors(&cluster),
                    Action::Subscribe => sys::subscribe::subscribe(
                        &cluster,
                        call,
                        route.capture(&call.path).unwrap_or_default(),
                    ),
                    Action::HostInfo => sys::host::host_info(self).await,
                    Action::SaveSnapshot => sys::snapshot::save(self, &cluster).await,
                    Action::RestorePart => {
                        let path = route.capture(&call.path).unwrap_or_default();
                        sys::snapshot::restore_part(self, &cluster, call, path).await
                    }
                    Action::RestoreSnapshot => sys::snapshot::restore(self, &cluster, call).await,
                    _ => Err(Failure::Unsupported),
                }
            }
        }
    }

    /// Checks the caller's token as [`Service::authorized`] does; a node that is cut off goes by its own state.
    async fn authorize_allowing_stale(&self, call: &Call) -> Result<(), Failure> {
        let cluster = self.unsealed_cluster()?;
        let waited = self.node.config.request_wait;
        if self.try_read_index(&cluster).await?.is_some() {
            return self.admit(&cluster, call, Instant::now() + waited).await;
        }
        age(&cluster, self.node.config.stale_max)?;
        match plan::authorize(&cluster, call)? {
            (None, verdict) => verdict,
            // The token has limited uses, and without a leader this use cannot be counted.
            (Some(_), _) => Err(Failure::NoLeader { waited }),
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
