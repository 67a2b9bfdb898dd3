//! The leader's background work: rotating keys, tidying mounts, dropping expired records, and stepping
//! aside while sealed.

use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::Error;
use conclave_proto::log::Txn;
use conclave_system::seal::{self, SEALS_RESERVED_AT_ONCE};

use super::background_job::{BackgroundJob, commit, try_commit};
use crate::backup::task::sweep::Sweep;
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::raft::MembershipError;
use crate::recovery::promoted;
use crate::seal::Unsealed;
use crate::seal::routes::keys::Rotation;
use crate::telemetry::jobs::{Job, JobError};

/// Pause between rounds.
const PAUSE: Duration = Duration::from_millis(200);
const IDLE_PERIOD: Duration = Duration::from_secs(4);

/// The most empty transactions that one round proposes to drop expired records.
const PIECES_PER_ROUND_MAX: usize = 32;
/// How far into the past the search for expired records reaches. A record that was written even longer after
/// its expiry is dropped with the next entry, and no client looks for it.
const LATE_MS_MAX: u64 = 2_000;

/// The encryptions that this leader has reserved: the key term, and the count up to which they are reserved.
type Reserved = Option<(u32, u64)>;

pub async fn run(expiry_job: Job, cluster: Arc<Cluster>) {
    let sweep_job = expiry_job.sibling("clearing what a restore replaced");
    let promotion_job = expiry_job.sibling("settling a promotion");
    let count_job = expiry_job.sibling("counting encryptions");
    let rotation_job = expiry_job.sibling("rotating the keyring");
    let mut jobs = BackgroundJob::all(&expiry_job);

    let mut reserved = None;
    let mut dropped_until_ms = 0;
    let mut sweep = Sweep::default();
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        pace.wait().await;
        let leads = cluster.leader() == Some(cluster.node_id);
        expiry_job.note(drop_expired(&cluster, leads, &mut dropped_until_ms).await);
        if !leads {
            // Another leader may make a reservation meanwhile, so this node's counts as used up.
            reserved = None;
            sweep = Sweep::default();
            continue;
        }

        let next_expiry_ms = cluster.reader.next_expiry_ms(dropped_until_ms);
        if matches!(next_expiry_ms, Ok(Some(due_ms)) if due_ms < pace.horizon_ms()) {
            pace.stay_active();
        }

        sweep_job.note(sweep.round(&cluster).await);
        if cluster.seal.is_sealed() {
            // Unsealing makes a new barrier, whose count starts at zero.
            reserved = None;
            step_aside(&cluster).await;
            pace.stay_active();
            continue;
        }

        // No other work may begin until the newest promotion is settled.
        if promotion_job.note(promoted::settle(&cluster).await).is_none() {
            pace.stay_active();
            continue;
        }

        let _noted_by_the_replicas_task = cluster.refresh_keys();
        if let Some(unsealed) = cluster.seal.unsealed() {
            let outcome = reserve_encryptions(&cluster, &unsealed, reserved).await;
            reserved = count_job.note(outcome).unwrap_or(reserved);
            rotate_when_due(&rotation_job, &cluster, &unsealed).await;
            for job in &mut jobs {
                job.round(&cluster, &unsealed).await;
            }
        }
    }
}

/// Has expired records dropped while no client writes. Applying any log entry drops the records that have
/// expired by then, so the leader proposes an empty transaction if the first record to expire is due.
/// Followers only remember where to start looking.
async fn drop_expired(cluster: &Cluster, leads: bool, dropped_until_ms: &mut u64) -> Result<(), JobError> {
    for _ in 0..PIECES_PER_ROUND_MAX {
        let now_ms = cluster.optimistic_now(|_, now_ms| now_ms);
        let next_ms = cluster.reader.next_expiry_ms(*dropped_until_ms).map_err(JobError::lasting)?;
        if next_ms.is_none_or(|due_ms| due_ms > now_ms) {
            *dropped_until_ms = now_ms.saturating_sub(LATE_MS_MAX);
            break;
        }
        if !leads {
            break;
        }
        cluster.propose(Txn::default()).await?;
    }
    Ok(())
}

/// Hands leadership to a member that can decide requests, which a sealed leader cannot.
async fn step_aside(cluster: &Cluster) {
    match cluster.membership.transfer_leadership().await {
        Ok(()) => tracing::info!("transferred leadership, because this node is sealed"),
        Err(MembershipError::LastVoter | MembershipError::NoSuccessor(_)) => {}
        Err(error) => tracing::warn!(%error, "leadership could not be transferred"),
    }
}

/// Reserves encryptions under the active key term in advance, so that a leader that dies has counted too many
/// rather than too few.
async fn reserve_encryptions(
    cluster: &Cluster,
    unsealed: &Unsealed,
    reserved: Reserved,
) -> Result<Reserved, JobError> {
    let term = unsealed.barrier.keyring().active_term();
    // Reserve more once half of the last reservation is used.
    if let Some((reserved_term, until)) = reserved
        && reserved_term == term
        && unsealed.barrier.seals_done() + SEALS_RESERVED_AT_ONCE / 2 < until
    {
        return Ok(reserved);
    }

    let (reservation, txn) = cluster.plan(unsealed, seal::plan_reservation)?;
    try_commit(cluster, Ok(Some(txn))).await?;
    unsealed.barrier.count_at_least(reservation.from);
    Ok(Some((term, reservation.until)))
}

async fn rotate_when_due(job: &Job, cluster: &Cluster, unsealed: &Unsealed) {
    let planned = cluster.plan(unsealed, |ctx| {
        let (rotation, _) = Rotation::load(ctx)?;
        let keyring = unsealed.barrier.keyring();
        if !rotation.is_due(unsealed.barrier.seals_done(), keyring.active_since_ms(), ctx.now_ms) {
            return Ok(None);
        }

        let (config, _) =
            seal::load_config(ctx.view)?.ok_or_else(|| Error::Corrupt("the seal".to_owned()))?;
        tracing::info!(term = keyring.active_term() + 1, "rotating the keyring, since it is due");
        seal::plan_rotation(ctx.view, &config, &unsealed.root_key, ctx.now_ms, ctx.rng).map(Some)
    });
    let _noted = commit(cluster, planned, job).await;
}
