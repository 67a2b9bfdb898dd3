//! Makes this node's daily backup, and looks after its other [local backups](crate::backup::local).

use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_kernel::Barrier;
use conclave_kernel::crypto::{Kind, plain_key};
use conclave_kernel::restore::{undo_record, unsaved_state_key};
use conclave_kernel::time::DAY_MS;
use conclave_proto::backoff::Backoff;
use tokio::time::Instant;

use crate::backup::local::Reason;
use crate::backup::routes::local::save_replaced;
use crate::backup::store::on_own_thread;
use crate::cluster::Cluster;
use crate::cluster::pace::tick;
use crate::failure::Failure;
use crate::pipeline::{Service, plan};
use crate::seal::routes::shown_shares;
use crate::telemetry::jobs::{Job, JobError};

/// The pause between looks at the state.
const PAUSE: Duration = Duration::from_secs(1);
/// The folder is looked at this often, and whenever the [`Occasion`] changes.
const FOLDER_PAUSE: Duration = Duration::from_secs(600);
const RETRY_PAUSE: Duration = Duration::from_secs(10);

/// What calls for changes in the folder: the day, whether a restore can be undone, and the revisions of the seal and of
/// the record that says who has shown key shares.
type Occasion = (u64, bool, [Option<u64>; 2]);

fn occasion(cluster: &Cluster, barrier: &Barrier) -> Occasion {
    let keys = [plain_key(Kind::SealConfig), barrier.key(Kind::NodeRegistry, [])];
    cluster.optimistic_now(|view, now_ms| {
        let revisions = keys.each_ref().map(|key| Some(view.stamp(key).ok()??.revision));
        (now_ms / DAY_MS, matches!(undo_record(view, now_ms), Ok(Some(_))), revisions)
    })
}

pub async fn run(job: Job, service: Arc<Service>, cluster: Arc<Cluster>) {
    let mut seen: Option<Occasion> = None;
    let mut due = Instant::now();
    let mut retries = Backoff::new(RETRY_PAUSE, FOLDER_PAUSE);
    loop {
        tick(&cluster, PAUSE).await;
        let Some(unsealed) = cluster.seal.unsealed() else { continue };
        let occasion = occasion(&cluster, &unsealed.barrier);
        if seen.replace(occasion) == Some(occasion) && Instant::now() < due {
            continue;
        }

        let pause = match job.note(round(&service, &cluster).await) {
            Some(()) => {
                retries.reset();
                FOLDER_PAUSE
            }
            None => retries.pause(),
        };
        due = Instant::now() + pause;
    }
}

/// At the leader: has the members save the state that a restore has replaced, so that the spare slot can be emptied.
pub async fn save_after_restores(job: Job, service: Arc<Service>, cluster: Arc<Cluster>) {
    loop {
        tick(&cluster, PAUSE).await;
        let is_unsaved =
            || cluster.optimistic_now(|view, _| matches!(view.stamp(&unsaved_state_key()), Ok(Some(_))));
        if cluster.leader() != Some(cluster.node_id) || !is_unsaved() {
            job.succeed();
        } else if job.note(save_replaced(&service, &cluster).await).is_none() {
            tick(&cluster, RETRY_PAUSE).await;
        }
    }
}

async fn round(service: &Service, cluster: &Arc<Cluster>) -> Result<(), JobError> {
    // This also gives the node the cluster's time. Its own clock may be wrong.
    service.read_index(cluster).await?;
    if !cluster.marker()?.is_whole() {
        return Err(Failure::Restoring.into());
    }

    // If the new key shares turn out to be lost, the backups with the old ones are all that is left.
    let are_shares_safe = plan::read_state(cluster, |ctx| shown_shares::finding(ctx))?.is_none();
    let cluster = Arc::clone(cluster);
    let work = move || {
        cluster.tidy_local_backups()?;
        if is_due(&cluster)? {
            cluster.save_present(Reason::Daily)?;
            cluster.tidy_local_backups()?;
        }
        if are_shares_safe { cluster.reseal_local_backups() } else { Ok(()) }
    };
    on_own_thread(work).await.map_err(JobError::lasting)
}

/// Whether this day, in UTC, has no backup yet.
fn is_due(cluster: &Cluster) -> io::Result<bool> {
    let today = cluster.now_ms() / DAY_MS;
    let backups = cluster.local_backups()?.own()?;
    Ok(!backups.iter().any(|backup| backup.reason == Reason::Daily && backup.at_ms / DAY_MS == today))
}
