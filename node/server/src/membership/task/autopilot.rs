//! The leader completes pending changes of the membership, gives and takes votes until they agree with the members' suffrages,
//! replaces dead voters by spares, and removes dead members if it is set to.
//!
//! A node's settings `non_voter` and `spare` count only at its first join, and its `zone` at each start. A node that
//! replaces a member inherits its suffrage. A node with a full disk gets no vote. A sealed node counts as unhealthy,
//! but keeps its vote. Unlike in Vault, a zone can have several voters.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use conclave_faults::{Bug, planted};
use conclave_storage::types::Suffrage;
use tokio::time::Instant;

use crate::cluster::Cluster;
use crate::cluster::pace::Pace;
use crate::membership::autopilot::Settings;
use crate::membership::routes::autopilot::members_in;
use crate::membership::routes::members;
use crate::pipeline::write::AttemptError;
use crate::raft::membership::guard::{STATUS_TIMEOUT, is_disk_full};
use crate::raft::membership::placement::spare_for;
use crate::raft::{Member, MembershipError, Role};
use crate::telemetry::jobs::Job;

/// Pause between rounds.
const PAUSE: Duration = Duration::from_millis(200);
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// A leader removes no member before it has led this long, unless the threshold is shorter: after a long outage, all nodes
/// are overdue, and they come back one by one.
const GRACE: Duration = Duration::from_secs(600);
/// How long a new leader waits before it completes demotions. A leader that is asked to demote itself hands over,
/// and the request goes on to the new leader. The delay lets that request make the demotion and report it, before
/// the autopilot does.
const REQUEST_HEAD_START: Duration = Duration::from_secs(2);

pub async fn run(job: Job, cluster: Arc<Cluster>) {
    let mut leads_since = None;
    let mut healthy_since = BTreeMap::new();
    let mut pace = Pace::new(&cluster, PAUSE, IDLE_PERIOD);
    loop {
        pace.wait().await;
        if cluster.leader() != Some(cluster.node_id) || crate::doctor::health::lacks_majority(&cluster) {
            leads_since = None;
            healthy_since.clear();
            cluster.membership.prefer_leaders(BTreeSet::new());
            continue;
        }

        let leads_since = *leads_since.get_or_insert_with(Instant::now);
        if cluster.members().iter().any(Member::awaits_vote) {
            pace.stay_active();
        }

        if let Err(error) = cluster.membership.complete().await {
            job.fail(error);
        }

        let settings = Settings::of(&cluster).unwrap_or_else(|error| {
            job.fail(error);
            Settings::unread()
        });
        cluster.membership.prefer_leaders(candidates_in(&cluster, &settings.leader_zone));

        for member in cluster.members() {
            let since = healthy_since.remove(&member.node_id).unwrap_or_else(Instant::now);
            if let Some(silent) = dead_for(&cluster, &member) {
                let led = leads_since.elapsed();
                if silent.min(led).as_secs() >= settings.spare_after_s
                    && let Err(error) = replace_by_spare(&cluster, &settings, &member).await
                {
                    job.fail(error);
                }
                if is_overdue(&settings, silent, led) {
                    remove_dead_member(&cluster, &settings, &member).await;
                }
            } else if member.awaits_vote() && is_healthy(&cluster, &settings, &member).await {
                if since.elapsed().as_secs() < settings.stabilization_s {
                    healthy_since.insert(member.node_id, since);
                } else if let Err(error) = cluster.membership.promote(member.node_id).await {
                    job.fail(error);
                }
            }
        }

        if leads_since.elapsed() >= REQUEST_HEAD_START
            && let Err(error) = complete_demotions(&cluster, &settings).await
        {
            job.fail(error);
        }
        job.succeed_if_quiet();
    }
}

/// Returns the members of the zone that should lead, except those with a full disk.
fn candidates_in(cluster: &Cluster, zone: &str) -> BTreeSet<u64> {
    let has_room = |id: &u64| cluster.contacts.get(*id).is_none_or(|contact| !is_disk_full(&contact.reasons));
    members_in(cluster, zone).iter().flatten().map(|member| member.node_id).filter(has_room).collect()
}

/// For how long a member has been silent, if it counts as dead.
fn dead_for(cluster: &Cluster, member: &Member) -> Option<Duration> {
    cluster
        .contacts
        .get(member.node_id)
        .filter(|contact| contact.is_dead())
        .map(|contact| contact.last.elapsed())
}

/// Demotes the voters that are due for it, but only once no healthy member is waiting for its vote.
async fn complete_demotions(cluster: &Cluster, settings: &Settings) -> Result<(), MembershipError> {
    let Ok(_no_other_change) = cluster.admitting.try_lock() else { return Ok(()) };
    let members = cluster.members();
    if !members.iter().any(Member::awaits_demotion) {
        return Ok(());
    }

    for member in &members {
        if member.awaits_vote() && is_healthy(cluster, settings, member).await {
            return Ok(());
        }
    }
    cluster.membership.demote_due().await
}

/// Lets a healthy spare take the place of a dead voter. The two exchange their suffrages, so the dead node is
/// the spare when it returns. The dead node need not have had its vote yet: it may be a spare that died just
/// after its own exchange.
async fn replace_by_spare(
    cluster: &Cluster,
    settings: &Settings,
    dead: &Member,
) -> Result<(), MembershipError> {
    let Ok(_no_other_change) = cluster.admitting.try_lock() else { return Ok(()) };
    let membership = &cluster.membership;
    let members = cluster.members();
    let living = members.iter().filter(|member| dead_for(cluster, member).is_none());
    let mut candidates: BTreeSet<_> = living.map(|member| member.node_id).collect();

    while let Some(spare) =
        spare_for(&members, dead.node_id, &candidates).and_then(|spare| cluster.member(spare))
    {
        if is_healthy(cluster, settings, &spare).await {
            membership
                .set_suffrages(&[(spare.node_id, Suffrage::Voter), (dead.node_id, Suffrage::Spare)].into())
                .await?;
            tracing::warn!(
                member = dead.node.name,
                spare = spare.node.name,
                "a spare takes a dead voter's place"
            );
            membership.promote(spare.node_id).await?;
            return membership.demote(dead.node_id).await;
        }
        candidates.remove(&spare.node_id);
    }
    Ok(())
}

async fn is_healthy(cluster: &Cluster, settings: &Settings, member: &Member) -> bool {
    if member.last_log_index.is_none() {
        return false;
    }
    let last_index = cluster.raft_metrics().last_log_index.unwrap_or(0);
    let status = cluster.ask_status(member.node_id, Instant::now() + STATUS_TIMEOUT).await;
    settings.is_healthy(member, status.as_ref().filter(|status| !cluster.lags_in_format(status)), last_index)
}

fn is_overdue(settings: &Settings, silent: Duration, led: Duration) -> bool {
    let threshold = Duration::from_secs(settings.dead_after_s);
    settings.cleanup_dead_servers && silent >= threshold && led >= threshold.min(GRACE)
}

/// Whether a silent member may belong to a second site that was promoted. Such a member must not be removed,
/// because this node would not believe news of the promotion from a removed node.
fn may_be_promoted(cluster: &Cluster, silent: &Member) -> bool {
    let is_living_neighbour = |other: &Member| {
        other.node.zone == silent.node.zone
            && other.role != Role::Learner
            && dead_for(cluster, other).is_none()
    };
    match silent.node.suffrage {
        Suffrage::Voter => false,
        Suffrage::NonVoter => true,
        Suffrage::Spare => !cluster.members().iter().any(is_living_neighbour),
    }
}

/// Removes a dead member, unless it answers after all, may have been promoted, or is needed for `min_quorum`.
async fn remove_dead_member(cluster: &Arc<Cluster>, settings: &Settings, member: &Member) {
    let _no_other_change = cluster.admitting.lock().await;
    let Some(member) = &cluster.member(member.node_id) else { return };
    if may_be_promoted(cluster, member) {
        return;
    }

    let is_kept = member.role != Role::Learner
        && cluster.membership.voters().len() as u64 <= settings.min_quorum
        && !planted::is(Bug::MinQuorumIgnored);
    if is_kept || cluster.ask_status(member.node_id, Instant::now() + STATUS_TIMEOUT).await.is_some() {
        return;
    }

    let name = member.node.name.as_str();
    match members::remove(cluster, member).await {
        Ok(()) => tracing::warn!(member = name, "autopilot has removed a dead member"),
        Err(AttemptError::Failed(failure)) => {
            tracing::warn!(member = name, %failure, "autopilot cannot remove a dead member");
        }
        // The next leader will remove the member.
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
