//! Tries each automatic seal again and again. That unseals a sealed node, and proves at an unsealed node that
//! a cold start would work.
//!
//! Each seal has a loop of its own, so one that hangs delays no other, nor unsealing by peers. A failure is only
//! noted: it never ends or seals the node. The leader also wraps a slot again when its key has a new version.

use std::sync::Arc;
use std::time::Duration;

use conclave_system::seal::slot::STATIC;
use conclave_system::seal::{SealConfig, Slot};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::cluster::Cluster;
use crate::node::Node;
use crate::pipeline::Service;
use crate::seal::auto::{self, Seal, TOKEN_REMEDY};
use crate::seal::routes::seals::wrap_again;
use crate::telemetry::jobs::Job;

/// How often a sealed node and an unsealed node check the stored seals and static keys.
const TICK_SEALED: Duration = Duration::from_millis(250);
const TICK: Duration = Duration::from_secs(2);
/// Pauses between calls to a KMS: while it works, while it fails, and while the node waits to be unsealed.
const PAUSE_WORKING: Duration = Duration::from_secs(600);
const PAUSE_FAILING: Duration = Duration::from_secs(60);
const PAUSE_WAITING: Duration = Duration::from_secs(2);
const RENEWAL_PAUSE: Duration = Duration::from_secs(60);

/// Keeps renewing the tokens of the KMS seals. This also runs before the node is a member, because it may
/// wait long for its cluster.
pub async fn renew_tokens(node: Arc<Node>) {
    join_all(node.config.seals.iter().filter(|seal| seal.kind() != STATIC).map(renew_token)).await;
}

async fn renew_token(seal: &Seal) {
    let mut last_logged = None;
    loop {
        let lease = seal.renew().await;
        let warning = seal.token_warning();
        if warning != last_logged
            && let Some(warning) = &warning
        {
            tracing::warn!("{warning}. {TOKEN_REMEDY}");
        }
        last_logged = warning;

        // Once a token has expired, ignore its last lease: that was short, and would cause needless calls.
        let pause = match lease {
            Some(lease) if seal.token_time_left() != Some(Duration::ZERO) => {
                (lease / 3).clamp(PAUSE_WAITING, RENEWAL_PAUSE)
            }
            _ => RENEWAL_PAUSE,
        };
        sleep(pause).await;
    }
}

/// Tries the seals. A seal that does not work is no failure of `job`, because it has the finding `seal`.
pub async fn run(job: Job, service: Arc<Service>, cluster: Arc<Cluster>) {
    loop {
        let config = cluster.seal_config();
        let slots = config.as_ref().map(SealConfig::slots).unwrap_or_default();
        cluster.seal.proofs.keep(&slots);
        job.succeed();
        let changed = async {
            while cluster.seal_config() == config {
                tick(&cluster).await;
            }
        };

        let Some(config) = config.as_ref().filter(|config| config.is_automatic()) else {
            changed.await;
            continue;
        };
        tokio::select! {
            biased;
            () = changed => {}
            _ = join_all(slots.iter().map(|slot| watch_slot(&service, &cluster, config, slot))) => {}
        }
    }
}

/// Waits for one tick, which ends early if the node becomes sealed.
async fn tick(cluster: &Cluster) {
    if cluster.seal.is_sealed() {
        return sleep(TICK_SEALED).await;
    }
    let mut sealed = cluster.seal.watch();
    let _is_sealed = timeout(TICK, sealed.wait_for(|sealed| *sealed)).await.is_ok();
}

/// Tries one slot again and again. Never returns.
async fn watch_slot(service: &Arc<Service>, cluster: &Cluster, config: &SealConfig, slot: &Slot) {
    let job = service.node().jobs.add_leaders("moving a seal to its key's current version");
    loop {
        let round = cluster.seal.proofs.round();
        let mut works = try_slot(cluster, config, slot).await;
        if works && cluster.leader() == Some(cluster.node_id) && !cluster.seal.is_sealed() {
            works = job.note(wrap_again(service, cluster, slot).await).is_some();
        }

        let tried = Instant::now();
        loop {
            tick(cluster).await;
            let pause = match works {
                _ if slot.kind == STATIC => Duration::ZERO,
                _ if cluster.waits_for_keys() => PAUSE_WAITING,
                true => PAUSE_WORKING,
                false => PAUSE_FAILING,
            };
            if tried.elapsed() >= pause || cluster.seal.proofs.round() != round {
                break;
            }
        }
    }
}

/// Tries to open `slot`, records the result, and unseals the node if it waits for keys. Returns whether the
/// slot opened.
async fn try_slot(cluster: &Cluster, config: &SealConfig, slot: &Slot) -> bool {
    let opened = auto::open_slot(&cluster.seal.configured, config, slot).await;
    let seal = slot.name.as_str();
    let waits_for_keys = cluster.waits_for_keys();
    let proof = opened.as_ref().map(|(opener, _)| opener.name().to_owned()).map_err(Clone::clone);
    let has_changed = cluster.seal.proofs.note(seal, proof);

    match opened {
        Ok((_, root_key)) if waits_for_keys => {
            match cluster.view(|view| cluster.seal.open(view, config, Arc::new(root_key))) {
                Ok(()) => tracing::info!(seal, "unsealed automatically"),
                Err(error) if has_changed => {
                    tracing::warn!(seal, %error, "the seal did not unseal this node")
                }
                Err(_) => {}
            }
        }
        Ok(_) if has_changed => tracing::info!(seal, "the seal works"),
        Ok(_) => {}
        Err(error) => {
            if has_changed && waits_for_keys {
                tracing::warn!(seal, %error, "the seal does not work: this node waits for it, or for another way to unseal");
            } else if has_changed {
                tracing::warn!(seal, %error, "the seal does not work: it would not unseal this node after a restart");
            }
            return false;
        }
    }
    true
}
