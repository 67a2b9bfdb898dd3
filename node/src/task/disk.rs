//! Measures the free disk space, even before the node belongs to a cluster, and keeps its reserve.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use conclave_proto::peer::DiskSpace;
use conclave_storage::reclaim;

use crate::cluster::pace::tick;
use crate::disk::MIB;
use crate::node::{Node, ballast};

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

pub async fn run(node: Arc<Node>, volume: Volume) {
    let mut was_failing = false;
    let mut logged_shortage = None;
    loop {
        let measured = Arc::clone(&node);
        let measure = move || match volume {
            Volume::Data => check_data_disk(&measured),
            Volume::Audit => check_audit_disk(&measured),
        };
        // On a thread that may block: a disk that hangs must not hold up other tasks.
        let error =
            tokio::task::spawn_blocking(measure).await.unwrap_or_else(|error| Err(error.into())).err();

        // The audit folder exists only once there is a device, and a device that cannot use it reports that itself.
        if let Some(error) = error.as_ref().filter(|_| !was_failing && volume == Volume::Data) {
            tracing::warn!(%error, "the free disk space cannot be determined or reserved");
        }
        was_failing = error.is_some();

        let shortage =
            node.cluster().filter(|_| volume == Volume::Data).and_then(|cluster| cluster.shortage());
        if std::mem::replace(&mut logged_shortage, shortage) != shortage {
            match shortage {
                Some(shortage) => {
                    tracing::error!("{}: 'conclave doctor' names what grows", shortage.describe())
                }
                None => tracing::info!("the cluster has room for all writes again"),
            }
        }

        node.cluster().map_or_else(|| tokio::time::sleep(PAUSE), |cluster| tick(&cluster, PAUSE)).await;
    }
}

fn check_audit_disk(node: &Node) -> io::Result<()> {
    if let Some(space) = node.audit_disk.measure(&node.audit().folder().in_use())? {
        node.audit_disk.note_headroom(space.free.cast_signed());
    }
    Ok(())
}

fn check_data_disk(node: &Node) -> io::Result<()> {
    let Some(space) = node.disk.measure(&node.config.data_dir)? else { return Ok(()) };
    let mut needed = 3 * space.flush_bytes();
    if let Some(cluster) = node.cluster() {
        needed += reclaim::reserved_bytes(&cluster.reader)?;
        let own = DiskSpace {
            headroom_bytes: i64::try_from(space.free).unwrap_or(i64::MAX).saturating_sub_unsigned(needed),
            margin_bytes: (space.size / 16).clamp(2 * space.flush_bytes(), MARGIN_BYTES_MAX).cast_signed(),
            applied_index: cluster.reader.applied_index(),
        };
        node.disk.note_headroom(own.headroom_bytes - own.margin_bytes);
        cluster.note_space(own, space.is_full());
    }

    ballast::adjust(&node.config.data_dir, space, needed)
}
