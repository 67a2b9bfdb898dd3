//! Measures the free bytes and inodes, even before the node belongs to a cluster, and keeps its reserve.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::DiskSpace;
use conclave_storage::reclaim;

use crate::cluster::pace::tick;
use crate::cluster::space::{NO_INODES, spare_bytes};
use crate::disk::{MIB, Shortage, Supply, Unit};
use crate::node::{Node, ballast};
use crate::telemetry::jobs::{Job, JobError};

/// Pause between checks.
const PAUSE: Duration = Duration::from_secs(1);
/// The most headroom that heavy writers are denied, so that it remains for other clients.
const MARGIN_BYTES_MAX: u64 = 256 * MIB;

/// The disks of a node. Each has a task of its own, so that one that hangs does not stop the checks of the other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Volume {
    Data,
    Audit,
}

pub async fn run(job: Job, node: Arc<Node>, volume: Volume) {
    let mut was_failing = false;
    let mut logged_shortage = None;
    loop {
        let measured = Arc::clone(&node);
        let job = job.clone();
        let measure = move || match volume {
            Volume::Data => check_data_disk(&job, &measured),
            Volume::Audit => check_audit_disk(&measured),
        };
        // The check runs on a thread that may block, because a disk that hangs must not hold up other tasks.
        let error =
            tokio::task::spawn_blocking(measure).await.unwrap_or_else(|error| Err(error.into())).err();

        // The audit folder exists only once there is a device, and a device that cannot use it reports that itself.
        if volume == Volume::Data
            && !was_failing
            && let Some(error) = &error
        {
            tracing::warn!(%error, "the free disk space cannot be determined");
        }
        was_failing = error.is_some();

        if volume == Volume::Data {
            let shortage = node.cluster().and_then(|cluster| cluster.shortage());
            if shortage != logged_shortage {
                log_shortage(shortage);
                logged_shortage = shortage;
            }
        }

        let pause = match node.cluster() {
            Some(cluster) => tick(&cluster, PAUSE),
            None => tokio::time::sleep(PAUSE),
        };
        pause.await;
    }
}

fn log_shortage(shortage: Option<Shortage>) {
    match shortage {
        Some(shortage) => tracing::error!("{}. {}", shortage.describe(), shortage.remedy()),
        None => tracing::info!("the cluster has room for all writes again"),
    }
}

fn check_audit_disk(node: &Node) -> io::Result<()> {
    node.audit_disk.measure(&node.audit().folder().in_use())?;
    for supply in node.audit_disk.supplies() {
        node.audit_disk.trend(supply.unit).note_headroom(headroom(supply, 0));
    }
    Ok(())
}

/// Measures the disk and adjusts its reserve. Only the reserve is noted in `job`, because `doctor` measures by itself.
fn check_data_disk(job: &Job, node: &Node) -> io::Result<()> {
    let data_dir = &node.config.data_dir;
    let Some(space) = node.disk.measure(data_dir)? else { return Ok(()) };

    let mut needed_bytes = space.bytes.kept_free();
    if let Some(cluster) = node.cluster() {
        needed_bytes += reclaim::reserved_bytes(&cluster.reader)?;
        let margin = (space.bytes.size / 16).clamp(2 * space.bytes.per_flush(), MARGIN_BYTES_MAX);
        let mut own = DiskSpace {
            headroom_bytes: headroom(space.bytes, needed_bytes),
            margin_bytes: margin.cast_signed(),
            applied_index: cluster.reader.applied_index(),
        };
        node.disk.trend(Unit::Bytes).note_headroom(own.headroom_bytes - own.margin_bytes);

        // If the audit files are on this disk, they may use only its spare bytes. Tell them how much to leave
        // free.
        if let Some(spare) = spare_bytes(&own) {
            node.audit().give_way(space.bytes.free.saturating_add_signed(spare.saturating_neg()));
        }

        // Free bytes are of no use without inodes. If both are short, the bytes are reported as the cause.
        if let Some(inodes) = space.inodes {
            let left = headroom(inodes, inodes.kept_free());
            node.disk.trend(Unit::Inodes).note_headroom(left);
            if left < 0 && own.headroom_bytes > 0 {
                own.headroom_bytes = NO_INODES;
            }
        }
        cluster.note_space(own, space.exhausted());
    }

    // A ballast that cannot be restored must not keep the other one from being released.
    let bytes_adjusted = ballast::adjust(data_dir, space.bytes, needed_bytes);
    let inodes_adjusted =
        space.inodes.map_or(Ok(()), |inodes| ballast::adjust(data_dir, inodes, inodes.kept_free()));
    job.note(bytes_adjusted.and(inodes_adjusted).map_err(JobError::lasting));
    Ok(())
}

/// Returns how much of `supply` is free beyond `needed`. The result is negative if less is free.
fn headroom(supply: Supply, needed: u64) -> i64 {
    i64::try_from(supply.free).unwrap_or(i64::MAX).saturating_sub_unsigned(needed)
}
