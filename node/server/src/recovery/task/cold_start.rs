//! Holds a cluster whose nodes have all come back with older data, or as a clone beside the original. Such nodes agree
//! with each other, so Raft notices nothing. But their due work would drop the database users of production, and
//! change its passwords.
//!
//! After a start, due work and schedules wait until a member that has run all along answers, or the leader has looked for
//! evidence. A hold is a risk too, so none begins without evidence: not for a restart, a power cut or new addresses.

use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::Error;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::hold::{Hold, Scope};
use conclave_proto::log::Txn;
use conclave_proto::txn::Outcome;
use conclave_runtime::blocking::run_blocking;
use conclave_system::backup_schedule::status;
use conclave_system::doctor::shown;
use futures::future::join_all;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout};

use crate::backup::store::{self, on_own_thread};
use crate::backup::task::schedule;
use crate::cluster::Cluster;
use crate::cluster::backups::schedules;
use crate::cluster::pace::tick;
use crate::membership::{newcomer, outside_mark};
use crate::pipeline::Service;
use crate::pipeline::question::Question;
use crate::raft::roster::is_quorum;
use crate::recovery::routes::origin::Origin;
use crate::recovery::stamp::Stamp;
use crate::routes::questions::ask_members;
use crate::telemetry::jobs::{Job, JobError};

const PAUSE: Duration = Duration::from_millis(100);
/// How long a member may take to answer, which includes a look at its former address.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// How long the leader waits for the answers of a quorum, and for the places of the scheduled backups.
const QUORUM_PATIENCE: Duration = Duration::from_secs(30);
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the marks outside are brought up to date.
const MARK_PERIOD: Duration = Duration::from_secs(10);

pub async fn run(job: Job, service: Arc<Service>, cluster: Arc<Cluster>) {
    let mut leads_since = None;
    while !cluster.cold_start.is_examined() || !cluster.is_initialized() {
        sleep(PAUSE).await;
        if cluster.seal.is_sealed() || cluster.leader().is_none() {
            leads_since = None;
        } else if job.note(examine(&service, &cluster, &mut leads_since).await) == Some(true) {
            cluster.cold_start.finish();
        }
    }

    // The evidence is replaced only now, so that it outlasts a crash during the examination.
    let node = service.node();
    let data_dir = &node.config.data_dir;
    let stamp = || newcomer::remove_token(data_dir).and_then(|()| Stamp::save(data_dir, node.address()));
    while job.note(run_blocking(stamp).map_err(JobError::lasting)).is_none() {
        sleep(MARK_PERIOD).await;
    }

    let mut marked = 0;
    loop {
        let index = cluster.reader.applied_index();
        if std::mem::replace(&mut marked, index) != index && !cluster.fence.is_fenced() {
            let (node, cluster_id) = (Arc::clone(node), cluster.cluster_id);
            // The audit folder may be on a disk that hangs.
            let _stopping =
                conclave_storage::blocking(move || outside_mark::save(&node.config, cluster_id, index)).await;
        }
        tick(&cluster, MARK_PERIOD).await;
    }
}

/// Returns whether the examination is over. `leads_since` is when this node began it as the leader.
async fn examine(
    service: &Arc<Service>,
    cluster: &Arc<Cluster>,
    leads_since: &mut Option<Instant>,
) -> Result<bool, JobError> {
    // The earlier release has left no evidence, and its members cannot be asked.
    if !cluster.has_newest_format() {
        return Ok(true);
    }

    let answers = ask_members(service, cluster, &Question::ColdStart, ANSWER_TIMEOUT).await;
    let origins: Vec<(u64, Origin)> = answers
        .into_iter()
        .filter_map(|(name, answer)| {
            Some((cluster.find_member(&name)?.node_id, serde_json::from_value(answer.ok()?).ok()?))
        })
        .collect();
    if origins.iter().any(|(_, origin)| origin.is_examined) {
        return Ok(true);
    }
    if cluster.leader() != Some(cluster.node_id) {
        *leads_since = None;
        return Ok(false);
    }

    let membership = cluster.raft().roster().effective();
    let has_quorum = is_quorum(&membership, |voter| origins.iter().any(|(node_id, _)| *node_id == voter));
    if !has_quorum && leads_since.get_or_insert_with(Instant::now).elapsed() < QUORUM_PATIENCE {
        return Ok(false);
    }

    service.read_index(cluster).await?;
    let origins = Vec::from_iter(origins.into_iter().map(|(_, origin)| origin));
    let newer = newer_backups(cluster).await?;
    let by_backup = newer.first().map(|(name, at_ms)| {
        format!(
            "the schedule {name} has made a backup at {}, which is newer than the cluster's data",
            shown(*at_ms)
        )
    });
    let Some(evidence) = evidence_in(&origins).filter(|_| has_quorum).map(str::to_owned).or(by_backup) else {
        return Ok(true);
    };
    hold(cluster, format!("{evidence}. Its data ends at {}", shown(cluster.cold_start.data_ms)), &newer).await
}

/// Returns what the answers of a quorum show, if anything.
fn evidence_in(origins: &[Origin]) -> Option<&'static str> {
    let highest = |index: fn(&Origin) -> u64| origins.iter().map(index).max();
    // Some member of each quorum has every committed entry.
    if highest(|origin| origin.marked_index) > highest(|origin| origin.last_index) {
        return Some("it was started with older data than it has had before");
    }
    origins
        .iter()
        .all(|origin| origin.is_copy)
        .then_some("all its nodes were started from copies of their data")
}

/// Returns the schedules whose place has a backup that is newer than the state, each with the time of the newest.
async fn newer_backups(cluster: &Cluster) -> Result<Vec<(String, u64)>, Error> {
    let looks = schedules(cluster)?.into_iter().map(async |(name, schedule)| {
        let status = schedule::status_of(cluster, &name)?;
        let series = store::series(&cluster.cluster_id, &name, &schedule);
        let (own, runtime) = (series.clone(), Handle::current());
        let names = on_own_thread(move || store::open(&schedule, own, runtime)?.names());
        let names = timeout(STORE_TIMEOUT, names).await.ok()?.ok()?;
        let newest = names.iter().filter_map(|file| series.time_of(file)).max()?;
        status.is_older_than(newest).then_some((name, newest))
    });
    Ok(join_all(looks).await.into_iter().flatten().collect())
}

/// Holds the cluster, and notes the `newer` backups, so that they start no second hold. Returns whether it is held.
async fn hold(cluster: &Cluster, reason: String, newer: &[(String, u64)]) -> Result<bool, JobError> {
    let Some(unsealed) = cluster.seal.unsealed() else { return Ok(false) };
    let txn = cluster.plan(&unsealed, |ctx| {
        let mut txn = Txn::default();
        newer.iter().try_for_each(|(name, at_ms)| status::plan_foreign(ctx, &mut txn, name, *at_ms))?;
        let before = Hold::load(ctx.view, ctx.barrier)?;
        if !before.as_ref().is_some_and(|before| before.scope == Scope::Cluster) {
            txn.require(plain_key(Kind::Hold), before.map_or(0, |before| before.revision));
            let reason = reason.clone();
            Hold { scope: Scope::Cluster, since_ms: ctx.now_ms, reason, is_promotion: false, revision: 0 }
                .put(ctx, &mut txn)?;
        }
        Ok::<_, Error>(txn)
    })?;
    if txn.is_empty() {
        return Ok(true);
    }

    tracing::error!(
        reason,
        "holding the cluster: revocations, rotations and schedules wait for 'conclave operator activate'"
    );
    Ok(matches!(cluster.propose(txn).await?, Outcome::Applied { .. }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lagging_member_or_one_copy_is_no_evidence() {
        let origin = |is_copy, last_index, marked_index| Origin {
            is_examined: false,
            is_copy,
            last_index,
            marked_index,
        };
        assert_eq!(evidence_in(&[origin(true, 5, 9), origin(false, 9, 7)]), None);
        assert!(evidence_in(&[origin(false, 5, 9), origin(false, 8, 7)]).unwrap().contains("older data"));
        assert!(evidence_in(&[origin(true, 9, 0), origin(true, 9, 0)]).unwrap().contains("copies"));
    }
}
