//! Renews and replaces the cluster's CA, in the stages of [`crate::certificates::authorities`].
//!
//! The new CA is stored after the root key was replaced, so that the old root key does not open it. The
//! leader goes on if the request was interrupted. While the members still trust the old CA, they unseal no
//! peer and renew no certificate for another node, because that CA's key may have leaked.
//!
//! A renewal keeps the key, but join tokens pin the certificate. So earlier join tokens stop working, and a removed
//! node must be emptied to join again. The CA cannot be replaced again during the overlap.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use conclave_api::cluster::seals::{CaStage, ClusterCaStatus};
use conclave_kernel::Context;
use conclave_kernel::time::time_text;
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_schema::Request;

use super::members::{load_ca, put_ca};
use super::node_key::KeySettings;
use crate::certificates::authorities::{Replacement, Stage};
use crate::certificates::{Authorities, ClusterCa};
use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::pipeline::envelope::Shape;
use crate::pipeline::question::Question;
use crate::pipeline::{Answer, Call, LazyPayload, Service};
use crate::routes::questions::ask_members;
use crate::seal::routes::seals::ANSWER_TIMEOUT;

/// How long the API keeps certificates of the old CA, unless the request says otherwise.
pub const OVERLAP_S: u64 = 30 * 86_400;

#[derive(Request)]
pub struct OverlapRequest {
    /// How long from now the API keeps certificates of the old CA.
    #[api(required, duration)]
    overlap: Option<u64>,
}

/// Has each member bring its keys in line with the state. Returns the members that have not done so, each
/// with its reason.
pub async fn unconfirmed_members(service: &Arc<Service>, cluster: &Cluster) -> Vec<String> {
    let answers = ask_members(service, cluster, &Question::RefreshKey, ANSWER_TIMEOUT).await;
    answers.into_iter().filter_map(|(member, answer)| Some(format!("{member}: {}", answer.err()?))).collect()
}

/// Refuses a replacement of the CA that could not be completed.
pub async fn check_replaceable(service: &Arc<Service>, cluster: &Cluster) -> Result<(), Failure> {
    let missing = unconfirmed_members(service, cluster).await;
    if !missing.is_empty() {
        return Err(Failure::invalid(format!(
            "all members must take part in replacing the CA, so nothing was changed ({}): start and unseal them, or remove them",
            missing.join("; ")
        )));
    }

    if KeySettings::load(cluster)?.authorities.replacement.is_some() {
        return Err(Failure::invalid(
            "the last replacement of the CA is not over, so nothing was changed. Once all clients have tls/ca.pem, end it: \
             conclave write sys/cluster/ca overlap=0",
        ));
    }
    Ok(())
}

/// Begins to replace the CA. Call this after the root key was replaced, so that the old root key does not
/// open the new CA's key.
pub async fn begin(cluster: &Cluster, overlap_s: u64) -> Result<(), Failure> {
    let began = change(cluster, |ctx, present| {
        let next = ClusterCa::generate(cluster.cluster_id, agreed_time(ctx)).map_err(Failure::internal)?;
        let replacement =
            Replacement { next, stage: Stage::Announced, overlap_until_ms: overlap_end_ms(ctx, overlap_s) };
        if present.replacement.is_some() {
            return Ok(None);
        }
        Ok(Some(Authorities { replacement: Some(replacement), ..present }))
    });
    if !began.await? {
        return Err(Failure::invalid("the root key was replaced, but the CA was not: try again"));
    }
    Ok(())
}

async fn set_overlap(cluster: &Cluster, overlap_s: u64) -> Result<(), Failure> {
    let changed = change(cluster, |ctx, mut present| {
        let replacement =
            present.replacement.as_mut().ok_or_else(|| Failure::invalid("the CA is not being replaced"))?;
        replacement.overlap_until_ms = overlap_end_ms(ctx, overlap_s);
        Ok(Some(present))
    });
    if !changed.await? {
        return Err(Failure::invalid("the CA has changed meanwhile: try again"));
    }
    Ok(())
}

/// Advances the replacement of the CA through all stages that are due. Returns the members that it still
/// waits for.
pub async fn advance(service: &Arc<Service>, cluster: &Cluster) -> Result<Vec<String>, Failure> {
    loop {
        let before = KeySettings::load(cluster)?.authorities;
        let missing = unconfirmed_members(service, cluster).await;
        // While peers trust both CAs, the next stage waits until all members have confirmed the present one. Ending
        // the overlap needs no confirmation, because peers already use only the new CA.
        if !is_due(&before, cluster.now_ms()) || (before.trusts_both() && !missing.is_empty()) {
            return Ok(missing);
        }

        let step = |_: &Context<'_>, present: Authorities| {
            Ok((present.stage() == before.stage()).then(|| present.advanced()))
        };
        change(cluster, step).await?;
    }
}

/// Does the leader's periodic work: renews the CA's certificate if that is due, and advances a replacement.
pub async fn maintain(service: &Arc<Service>, cluster: &Cluster) -> Result<(), Failure> {
    let renewed = change(cluster, |ctx, Authorities { current, replacement }| {
        let renewed = current.renewed(agreed_time(ctx)).map_err(Failure::internal)?;
        Ok(renewed.map(|current| Authorities { current, replacement }))
    });
    if renewed.await? {
        tracing::info!("renewed the certificate of the cluster's CA: give clients the new tls/ca.pem");
    }

    if is_due(&KeySettings::load(cluster)?.authorities, cluster.now_ms()) {
        advance(service, cluster).await?;
    }
    Ok(())
}

pub fn describe(cluster: &Cluster) -> Result<ClusterCaStatus, Failure> {
    let KeySettings { authorities, .. } = KeySettings::load(cluster)?;
    Ok(ClusterCaStatus {
        certificate: authorities.trusted_by_clients(),
        stage: authorities.stage().map(|stage| shown_stage(stage).into()),
        overlap_until: authorities.replacement.map(|replacement| time_text(replacement.overlap_until_ms)),
    })
}

fn shown_stage(stage: Stage) -> CaStage {
    match stage {
        Stage::Announced => CaStage::Announced,
        Stage::Issuing => CaStage::Issuing,
        Stage::Overlap => CaStage::Overlap,
    }
}

/// Returns whether a replacement of the CA should advance: the members still trust both CAs, or the overlap has
/// ended.
fn is_due(authorities: &Authorities, now_ms: u64) -> bool {
    authorities.trusts_both()
        || authorities.replacement.as_ref().is_some_and(|replacement| replacement.overlap_until_ms <= now_ms)
}

/// Commits the authorities that `changed` returns, if it returns any. Returns whether a change was committed.
async fn change(
    cluster: &Cluster,
    changed: impl FnOnce(&Context<'_>, Authorities) -> Result<Option<Authorities>, Failure>,
) -> Result<bool, Failure> {
    cluster.refresh_keys()?;
    let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;

    let mut txn = Txn::default();
    cluster.plan(&unsealed, |ctx| {
        if let Some(next) = changed(ctx, load_ca(cluster, ctx)?)? {
            put_ca(ctx, &next.current, next.replacement.as_ref(), &mut txn)?;
        }
        Ok::<_, Failure>(unsealed.guard(ctx.view, &mut txn)?)
    })?;

    if txn.is_empty() {
        return Ok(false);
    }
    Ok(matches!(cluster.propose_with_retries(txn).await?, Outcome::Applied { .. }))
}

fn agreed_time(ctx: &Context<'_>) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(ctx.agreed_ms)
}

fn overlap_end_ms(ctx: &Context<'_>, overlap_s: u64) -> u64 {
    ctx.now_ms.saturating_add(overlap_s.saturating_mul(1_000))
}

/// Handles `sys/cluster/ca`.
pub async fn answer(
    service: &Arc<Service>,
    cluster: &Cluster,
    call: &Call,
    payload: LazyPayload<'_, OverlapRequest>,
) -> Result<Answer<ClusterCaStatus>, Failure> {
    if call.changes() {
        let overlap_s = payload.parse()?.overlap.ok_or_else(|| Failure::invalid("missing overlap"))?;
        set_overlap(cluster, overlap_s).await?;
        advance(service, cluster).await?;
    }
    Ok(Answer::data(&describe(cluster)?, Shape::Envelope))
}
