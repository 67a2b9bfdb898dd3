//! Finds out whether anybody has the key shares that a rekey has made. Vault's clients do not verify them by default.
//! If their output was lost, the cluster serves until all nodes have stopped, and then never again.

use std::sync::Weak;
use std::time::Duration;

use conclave_kernel::{Context, Error};
use conclave_proto::backoff::Backoff;
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_system::doctor::Finding;
use conclave_system::seal::{SealConfig, load_config};

use crate::cluster::Cluster;
use crate::failure::Failure;
use crate::membership::registry::Registry;

/// How often a note is planned anew after a conflict.
const PLANS_MAX: usize = 3;
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(60);

/// Notes that a quorum of the shares has unsealed this node. It tries until there is a leader, because
/// the other nodes may start much later.
pub async fn note_unseal(cluster: Weak<Cluster>, config: SealConfig) {
    let all: Vec<u8> = (1..=config.shares()).collect();
    let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
    while let Some(running) = cluster.upgrade() {
        if note(&running, &config, &all).await.is_ok() {
            return;
        }
        drop(running);
        tokio::time::sleep(backoff.pause()).await;
    }
}

/// Notes that somebody has shown the shares with these `numbers`. A failure only leaves the finding in place.
pub async fn note(cluster: &Cluster, config: &SealConfig, numbers: &[u8]) -> Result<(), Failure> {
    let made_ms = config.shares_created_ms().filter(|_| config.has_unverified_shares());
    let (Some(made_ms), Some(unsealed)) = (made_ms, cluster.seal.unsealed()) else { return Ok(()) };
    for _ in 0..PLANS_MAX {
        let txn = cluster.plan(&unsealed, |ctx| {
            // A rekey may have replaced the shares since they were shown. The notes about the new ones must stay.
            if load_config(ctx.view)?.is_none_or(|(present, _)| present.shares_created_ms() != Some(made_ms))
            {
                return Ok(Txn::default());
            }

            let (mut registry, mut txn) = Registry::load(ctx)?;
            let (_, mut shown) =
                registry.shown_shares.take_if(|(set_ms, _)| *set_ms == made_ms).unwrap_or_default();
            let is_news = numbers.iter().any(|number| !shown.contains(number));
            shown.extend(numbers);
            registry.shown_shares = Some((made_ms, shown));
            if is_news {
                registry.put(ctx, &mut txn)?;
            }
            Ok::<_, Error>(txn)
        })?;
        if txn.is_empty() || matches!(cluster.propose_with_retries(txn).await?, Outcome::Applied { .. }) {
            break;
        }
    }
    Ok(())
}

/// Reports unverified shares until a quorum of them was shown.
pub fn finding(ctx: &Context<'_>) -> Result<Option<Finding>, Error> {
    let Some((config, _)) = load_config(ctx.view)?.filter(|(config, _)| config.has_unverified_shares())
    else {
        return Ok(None);
    };
    let shown =
        Registry::load(ctx)?.0.shown_shares.filter(|(set_ms, _)| Some(*set_ms) == config.shares_created_ms());
    let missing =
        usize::from(config.threshold()).saturating_sub(shown.map_or(0, |(_, numbers)| numbers.len()));

    let problem = "The key shares of the last rekey were never used or checked, so they may be lost";
    let remedy = format!(
        "Have {missing} more of their holders run this. If the shares are lost, keep the nodes running: export the \
         secrets to a new cluster, or restore a backup from before the rekey there, with the old shares"
    );
    Ok((missing > 0).then(|| {
        Finding::new("shares-unchecked", problem, remedy).with_command("conclave operator check-share")
    }))
}
