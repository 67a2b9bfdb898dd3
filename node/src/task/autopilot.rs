//! The leader completes pending changes of the membership, promotes learners, and removes dead members if it is set to.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::{Bug, planted};
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::raft::membership::guard::STATUS_TIMEOUT;
use crate::raft::{Member, Role};
use crate::service::sys::autopilot::Settings;
use crate::service::sys::membership;
use crate::service::write::AttemptError;

/// Pause between rounds.
const PAUSE: Duration = Duration::from_millis(200);
/// A leader removes no member before it has led this long, unless the threshold is shorter: after a long outage, all nodes
/// are overdue, and they come back one by one.
const GRACE: Duration = Duration::from_secs(600);

pub async fn run(cluster: Arc<Cluster>) {
    let (mut leads_since, mut healthy_since) = (Instant::now(), BTreeMap::new());
    loop {
        tokio::time::sleep(PAUSE).await;
        if cluster.leader() != Some(cluster.node_id) || crate::health::lacks_majority(&cluster) {
            (leads_since, healthy_since) = (Instant::now(), BTreeMap::new());
            continue;
        }
        if let Err(error) = cluster.membership.complete().await {
            tracing::debug!(%error, "a change of the membership is not completed yet");
        }
        for member in cluster.members() {
            let dead = cluster.contacts.of(member.node_id).filter(|contact| contact.is_dead());
            if dead.is_none() && member.role != Role::Learner {
                continue;
            }
            let settings = Settings::of(&cluster).unwrap_or_else(|error| {
                tracing::debug!(%error, "autopilot's settings cannot be read: the defaults count");
                Settings::default()
            });
            let since = healthy_since.remove(&member.node_id).unwrap_or_else(Instant::now);
            if let Some(contact) = dead {
                if is_overdue(&settings, contact.last.elapsed(), leads_since.elapsed()) {
                    clean_up(&cluster, &settings, &member).await;
                }
            } else if is_healthy(&cluster, &settings, &member).await {
                if since.elapsed().as_secs() < settings.stabilization_s {
                    healthy_since.insert(member.node_id, since);
                } else if let Err(error) = cluster.membership.promote(member.node_id).await {
                    tracing::debug!(%error, "a learner was not promoted yet");
                }
            }
        }
    }
}

async fn is_healthy(cluster: &Cluster, settings: &Settings, member: &Member) -> bool {
    if member.last_log_index.is_none() {
        return false;
    }
    let last_index = cluster.raft_metrics().last_log_index.unwrap_or(0);
    let status = cluster.status_of(member.node_id, Instant::now() + STATUS_TIMEOUT).await;
    settings.is_healthy(member, status.as_ref().filter(|status| !cluster.lags_in_format(status)), last_index)
}

fn is_overdue(settings: &Settings, silent: Duration, led: Duration) -> bool {
    let threshold = Duration::from_secs(settings.dead_after_s);
    settings.cleanup_dead_servers && silent >= threshold && led >= threshold.min(GRACE)
}

async fn clean_up(cluster: &Arc<Cluster>, settings: &Settings, member: &Member) {
    let _no_other_change = cluster.admitting.lock().await;
    let is_kept = member.role != Role::Learner
        && cluster.membership.voters().len() as u64 <= settings.min_quorum
        && !planted::is(Bug::MinQuorumIgnored);
    if is_kept || cluster.status_of(member.node_id, Instant::now() + STATUS_TIMEOUT).await.is_some() {
        return;
    }
    let name = member.node.name.as_str();
    match membership::remove(cluster, member).await {
        Ok(()) => tracing::warn!(member = name, "autopilot has removed a dead member"),
        Err(AttemptError::Failed(failure)) => {
            tracing::warn!(member = name, %failure, "autopilot cannot remove a dead member");
        }
        // The next leader does it.
        Err(_) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_long_outage_the_last_nodes_have_time_to_come_back() {
        let settings = Settings { cleanup_dead_servers: true, ..Settings::default() };
        let day = Duration::from_secs(settings.dead_after_s);
        assert!(is_overdue(&settings, day, GRACE));
        assert!(!is_overdue(&settings, day * 2, GRACE / 2));
        assert!(!is_overdue(&settings, day / 2, day));
        assert!(!is_overdue(&Settings::default(), day, day));
    }
}
