//! Unsealing this node share by share, checking a share, and sealing the node.

use std::sync::Arc;
use std::time::Duration;

use conclave_api::cluster::init::{CheckShareRequest, CheckedShare, SealStatus, UnsealRequest};
use conclave_kernel::Reply;
use conclave_system::seal::load_config;
use tokio::time::Instant;

use super::shown_shares;
use crate::backup::slot::RestoreMarker;
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::{Answer, Bare, LazyPayload, Service};
use crate::routes::status::seal_status;
use crate::seal::AttemptStatus;

/// The length of the shortest share. A shorter text is a typing mistake, and the error says so.
const SHARE_BYTES_MIN: usize = 16;
/// How long to wait for this node to catch up with its cluster, before a rejected share is tried again.
const CATCH_UP: Duration = Duration::from_secs(5);

pub async fn unseal(
    service: &Service,
    payload: LazyPayload<'_, UnsealRequest>,
) -> Result<Answer<Bare<SealStatus>>, Failure> {
    let UnsealRequest { key, reset, migrate } = payload.parse()?;
    let share = key.as_str();
    if share.is_empty() && !reset {
        return Err(Failure::invalid(
            "'key' must be specified in request body as JSON, or 'reset' set to true",
        ));
    }
    if migrate {
        return Err(Failure::invalid(
            "seals are changed while the cluster serves, so this key was not used. Unseal without -migrate if \
             the node is sealed; then run 'conclave operator seals add NAME' for the new seal, and 'conclave \
             operator seals remove NAME' for the old one",
        ));
    }

    // A node that is still joining may need the share for that.
    if crate::membership::routes::seal_join::unseal(service.node(), share, reset).await? {
        return Ok(seal_status(service));
    }
    let node = service.node();
    if node.tls.peer().is_err() && !node.config.formation.listed.is_empty() && !node.config.seals.is_empty() {
        return Err(Failure::invalid(
            "this node joins by its seal, so this key was not used: 'conclave status' says what it waits \
             for. If its KMS is lost, start it without its seal blocks, and give the recovery keys again",
        ));
    }

    let cluster = service.cluster()?;
    let config = cluster.seal_config().ok_or(Failure::NotInitialized)?;
    if !cluster.seal.is_sealed() {
        return if reset { Err(Failure::invalid("vault is unsealed")) } else { Ok(seal_status(service)) };
    }
    if reset {
        cluster.seal.reset();
        return Ok(seal_status(service));
    }
    if share.len() < SHARE_BYTES_MIN {
        return Err(Failure::invalid(format!(
            "invalid key: key is shorter than minimum {SHARE_BYTES_MIN} bytes"
        )));
    }

    let mut attempt = submit(&cluster, share);
    // A node that was just started may not know yet that the key shares were replaced.
    if attempt.is_err() && cluster.read_index.catch_up(Instant::now() + CATCH_UP).await.is_ok() {
        attempt = submit(&cluster, share);
    }
    let attempt = attempt?;

    cluster.take_over().await?;
    if !cluster.seal.is_sealed() {
        tracing::info!("unsealed by key shares");
        tokio::spawn(shown_shares::note_unseal(Arc::downgrade(&cluster), config));
    } else {
        tracing::info!(progress = attempt.progress, threshold = config.threshold(), "accepted a key share");
    }
    Ok(seal_status(service))
}

/// Handles `sys/check-share`. It only compares hashes, so an unseal attempt in progress is not affected.
pub async fn check_share(
    service: &Service,
    payload: LazyPayload<'_, CheckShareRequest>,
) -> Result<Answer<CheckedShare>, Failure> {
    let share = payload.parse()?.key;
    if share.is_empty() {
        return Err(Failure::invalid("'key' must be the key share to check"));
    }

    let cluster = service.cluster()?;
    // A node that lags would still accept the shares that a rekey has replaced.
    let is_current = service.try_read_index(&cluster).await?.is_some();
    let config = cluster.seal_config().ok_or(Failure::NotInitialized)?;

    let number = config.check_share(&share)?;
    let mut reply =
        Reply::of(&CheckedShare { number, shares: config.shares(), threshold: config.threshold() });
    if is_current {
        let _reported_by_doctor = shown_shares::note(&cluster, &config, &[number]).await;
    } else {
        let warning =
            "this node reaches no majority: the key shares may have been replaced without its knowledge";
        reply.warnings.push(warning.to_owned());
    }
    Ok(Answer::from_reply(reply, Shape::Envelope, None))
}

fn submit(cluster: &Cluster, share: &str) -> Result<AttemptStatus, Failure> {
    let config = cluster.seal_config().ok_or(Failure::NotInitialized)?;
    let submitted = cluster.view(|view| cluster.seal.submit(view, &config, share));
    match submitted {
        Ok(status) => Ok(status),
        Err(error) => submit_former(cluster, share).ok_or_else(|| error.into()),
    }
}

/// Submits a share of the cluster's former keys, while the keys of a restored backup have not been given yet.
/// Returns `None` if the share is not one of those.
fn submit_former(cluster: &Cluster, share: &str) -> Option<AttemptStatus> {
    let marker = cluster.marker().ok().filter(RestoreMarker::is_handed_over)?;
    cluster.view_slot(marker.slot.other(), |view| {
        let (config, _) = load_config(view).ok()??;
        cluster.seal.submit(view, &config, share).ok()
    })
}

pub fn seal(cluster: &Arc<Cluster>) -> Result<Answer, Failure> {
    if cluster.seal_config().is_some_and(|config| config.shares() == 0) {
        return Err(Failure::invalid(
            "this cluster has no recovery keys, so a sealed node could not be unsealed again: stop it instead",
        ));
    }
    cluster
        .seal
        .seal()
        .map_err(|error| Failure::Internal(format!("the node could not be sealed: {error}")))?;
    tracing::warn!("sealed by an operator");
    Ok(Answer::no_content())
}
