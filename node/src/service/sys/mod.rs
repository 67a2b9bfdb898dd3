//! The `sys` paths, by subject. Answers have the shape that OpenBao 2.7 gives them.

pub mod admission;
pub mod audit;
pub mod audit_query;
pub mod autopilot;
pub mod config_state;
pub mod doctor;
pub mod handshake;
pub mod host;
pub mod init;
pub mod join;
pub mod keys;
pub mod membership;
pub mod metrics;
pub mod monitor;
pub mod mounts;
pub mod openapi;
pub mod path_help;
pub mod readmission;
pub mod registry;
pub mod root_recovery;
pub mod seal_admission;
pub mod seal_join;
pub mod seals;
pub mod secrets;
pub mod snapshot;
pub mod status;
pub mod subscribe;
pub mod trash;
pub mod unseal;

use std::sync::Arc;

use tokio::time::Instant;

use super::Service;
use super::answer::Answer;
use super::call::Call;
use super::route::{Action, Route};
use super::write::{AttemptError, read_barrier};
use crate::cluster::Cluster;
use crate::failure::Failure;

/// The leader's acts on the cluster itself, once it has proven that it leads and that the caller may.
pub async fn act(
    service: &Service,
    cluster: &Arc<Cluster>,
    route: &'static Route,
    call: &Call,
) -> Result<Answer, AttemptError> {
    let deadline = Instant::now() + service.node().config.request_wait;
    read_barrier(cluster, deadline).await?;
    if !route.open {
        service.admit(cluster, call, deadline).await?;
    }
    match route.action {
        Action::AdmitNode => admission::admit(cluster, &service.node().config.data_dir, call).await,
        Action::BarredNames => {
            let name = route.capture(&call.path).unwrap_or_default();
            seal_admission::bars(service.node(), cluster, call, name).await
        }
        Action::RemovePeer => membership::remove_peer(cluster, call).await,
        Action::StepDown => membership::step_down(cluster).await,
        Action::AutopilotState => Ok(autopilot::state(cluster).await?),
        _ => Err(Failure::Unsupported.into()),
    }
}
