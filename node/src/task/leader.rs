//! The leader's background work: rotating keys, tidying mounts, dropping expired records, and stepping
//! aside while sealed.

use std::sync::Arc;
use std::time::Duration;

use conclave_core::seal::{self, SEALS_RESERVED_AT_ONCE};
use conclave_kernel::Error;
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;

use super::background_job::{BackgroundJob, commit};
use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::cluster::sweep::Sweep;
use crate::raft::MembershipError;
use crate::seal::Unsealed;
use crate::service::sys::keys::Rotation;
use crate::service::sys::promoted;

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

pub async fn run(cluster: Arc<Cluster>) {
    let mut reserved = None;
    let mut dropped_until_ms = 0;
    let mut jobs = BackgroundJob::all();
    let mut sweep = Sweep::default();
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        pace.wait().await;
        let leads = cluster.leader() == Some(cluster.node_id);
        drop_expired(&cluster, leads, &mut dropped_until_ms).await;
        if !leads {
            // Another leader may make a reservation meanwhile, so this node's counts as used up.
            reserved = None;
            sweep = Sweep::default();
            continue;
        }

        if matches!(cluster.reader.next_expiry_ms(dropped_until_ms), Ok(Some(due_ms)) if due_ms < pace.horizon_ms())
        {
            pace.stay_active();
        }

        sweep.round(&cluster).await;
        if cluster.seal.is_sealed() {
            // Unsealing makes a new barrier, whose count starts at zero.
            reserved = None;
            step_aside(&cluster).await;
            pace.stay_active();
            continue;
        }

        if let Err(error) = promoted::settle(&cluster).await {
            tracing::warn!(%error, "the promotion is not settled yet, and scheduled jobs wait");
            pace.stay_active();
            continue;
        }

        if let Err(error) = cluster.refresh_keys() {
            tracing::error!(%error, "the keyring cannot be read");
        }
        if let Some(unsealed) = cluster.seal.unsealed() {
            reserved = keep_count(&cluster, &unsealed, reserved).await;
            rotate_when_due(&cluster, &unsealed).await;
            for job in &mut jobs {
                job.round(&cluster, &unsealed).await;
            }
        }
    }
}

/// Has expired records dropped while no client writes. Applying any log entry drops the records that have
/// expired by then, so the leader proposes an empty transaction if the first record to expire is due.
/// Followers only remember where to start looking.
async fn drop_expired(cluster: &Cluster, leads: bool, dropped_until_ms: &mut u64) {
    for _ in 0..PIECES_PER_ROUND_MAX {
        let now_ms = cluster.optimistic_now(|_, now_ms| now_ms);
        match cluster.reader.next_expiry_ms(*dropped_until_ms) {
            Ok(Some(due_ms)) if due_ms <= now_ms && !leads => return,
            Ok(Some(due_ms)) if due_ms <= now_ms => {
                if let Err(error) = cluster.propose(Txn::default()).await {
                    tracing::debug!(%error, "expired records are not deleted yet");
                    return;
                }
            }
            Ok(_) => {
                *dropped_until_ms = now_ms.saturating_sub(LATE_MS_MAX);
                return;
            }
            Err(error) => {
                tracing::error!(%error, "the expired records cannot be found");
                return;
            }
        }
    }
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
async fn keep_count(cluster: &Cluster, unsealed: &Unsealed, reserved: Reserved) -> Reserved {
    let term = unsealed.barrier.keyring().active_term();
    let enough = reserved.is_some_and(|(of, until)| {
        of == term && unsealed.barrier.seals_done() + SEALS_RESERVED_AT_ONCE / 2 < until
    });
    if enough {
        return reserved;
    }

    let planned = cluster.plan(unsealed, seal::plan_reservation);
    let (reservation, txn) = match planned {
        Ok(planned) => planned,
        Err(error) => {
            tracing::error!(%error, "the encryptions under the active key term cannot be counted");
            return reserved;
        }
    };

    match cluster.propose(txn).await {
        Ok(Outcome::Applied { .. }) => {
            unsealed.barrier.count_at_least(reservation.from);
            Some((term, reservation.until))
        }
        Ok(Outcome::Conflict { .. }) => reserved,
        Err(error) => {
            tracing::debug!(%error, "the number of encryptions under the active key term is not saved yet");
            reserved
        }
    }
}

async fn rotate_when_due(cluster: &Cluster, unsealed: &Unsealed) {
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
    let _logged = commit(cluster, planned, "rotating the keyring").await;
}
