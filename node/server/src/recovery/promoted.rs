//! Settles a promotion or a recovery: one transaction prepares the state for the case that another history has
//! gone on, or still does.
//!
//! After a promotion the CRLs are signed again, with a higher number, and watchers get `conclave/list-again`. If two
//! zones were promoted, a watcher that moves between them may not, and must be restarted.

use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::hold::{Hold, Scope};
use conclave_kernel::{Context, Error, promotion};
use conclave_proto::log::Txn;
use conclave_proto::peer::Recovery;
use conclave_system::doctor::shown;
use conclave_system::seal;

use crate::cluster::Cluster;
use crate::cluster::cuts::Cuts;
use crate::failure::Failure;
use crate::membership::registry::Registry;
use crate::raft::roster::epoch::number_of;
use crate::seal::Unsealed;

/// Each epoch takes its Raft IDs from a random range, since two zones that are promoted independently have
/// the same epoch number.
const RANGES_PER_EPOCH: u64 = 100_000;
const IDS_PER_RANGE: u64 = 10_000;
const TRIES_MAX: usize = 5;

/// Settles the last promotion, and returns once this node's state has that transaction. Any member may call
/// this at any time, and the leader does so by itself.
pub async fn settle(cluster: &Cluster) -> Result<(), Failure> {
    for _ in 0..TRIES_MAX {
        if cluster.optimistic_now(|view, _| cluster.is_settled(view))? {
            return Ok(());
        }
        cluster.refresh_keys()?;
        let unsealed = cluster.seal.unsealed().ok_or(Failure::Sealed)?;
        if let Some(txn) = cluster.plan(&unsealed, |ctx| plan(cluster, ctx, &unsealed))? {
            // Applied or not, the next round reads the result.
            cluster.propose_with_retries(txn).await?;
            cluster.refresh_keys()?;
        }
    }
    Err(Failure::Overloaded("the promotion is still being completed: try again in a moment".to_owned()))
}

/// Plans the transaction that settles the present epoch: it reserves Raft IDs, records the cut, puts the cluster
/// on hold, and rotates the keyring. Returns `None` if the epoch is settled already.
fn plan(cluster: &Cluster, ctx: &mut Context<'_>, unsealed: &Unsealed) -> Result<Option<Txn>, Error> {
    let epoch = cluster.epoch_number();
    let mut cuts = Cuts::load(ctx.view)?;
    if cuts.epoch() >= epoch {
        return Ok(None);
    }

    let (mut registry, mut txn) = Registry::load(ctx)?;
    let range = epoch * RANGES_PER_EPOCH + ctx.rng.next_u64() % RANGES_PER_EPOCH;
    registry.skip_ids_below(range * IDS_PER_RANGE);
    registry.put(ctx, &mut txn)?;

    // Find the cut: the end of the last settled epoch in the founder's log. Entries of a later promotion that
    // was never settled may follow it, and are skipped.
    let history = cluster.epochs().promotion().and_then(|promotion| promotion.history).unwrap_or_default();
    let promoted_cut =
        history.ends.iter().find(|end| number_of(end.term) <= cuts.epoch()).map(|end| end.index);
    // The recovery of a stopped node begins an epoch only if that node was in the middle of a promotion.
    let recovery = cluster.epochs().record().recovery;
    let offline_cut = cluster.recoveries.last().map(|recovery| recovery.last_index);
    let recovered_cut = recovery.map(|recovery| recovery.cut_index).or(offline_cut);
    cuts.add(&mut txn, epoch, promoted_cut.or(recovered_cut).unwrap_or(0));

    let earlier = Hold::load(ctx.view, ctx.barrier)?;
    txn.require(plain_key(Kind::Hold), earlier.as_ref().map_or(0, |hold| hold.revision));
    promotion::put(&mut txn, ctx.now_ms);
    // Restored nodes may be clones of a cluster that still runs, so they are held like any copy.
    let is_promotion = recovery.is_none() && !earlier.as_ref().is_some_and(Hold::is_copy);
    let reason = reason(recovery, earlier);
    Hold { scope: Scope::Cluster, since_ms: ctx.now_ms, reason, is_promotion, revision: 0 }
        .put(ctx, &mut txn)?;

    // Nobody can count what the old site encrypts with the active key term, so this site starts a new term.
    let (config, _) = seal::load_config(ctx.view)?.ok_or_else(|| Error::Corrupt("the seal".to_owned()))?;
    txn.append(seal::plan_rotation(ctx.view, &config, &unsealed.root_key, ctx.now_ms, ctx.rng)?);
    Ok(Some(txn))
}

/// Returns the reason for the new hold. It includes the reason of an earlier hold, because an activation ends
/// that one too and the operator must still learn of it.
fn reason(recovery: Option<Recovery>, earlier: Option<Hold>) -> String {
    const HELD_BEFORE: &str = "; held before that: ";
    let reason = match recovery {
        None => "a site was promoted, and the old one may still run".to_owned(),
        Some(Recovery { time_ms, .. }) => format!(
            "the cluster has gone back to its data of {}, so later writes and revocations may be lost",
            shown(time_ms)
        ),
    };

    let Some(earlier) = earlier else { return reason };
    if earlier.reason.starts_with(&reason) {
        return earlier.reason;
    }
    // Of a long chain of reasons, only the first one is kept.
    let first = earlier.reason.rsplit(HELD_BEFORE).next().unwrap_or_default();
    format!("{reason}{HELD_BEFORE}{first}")
}
