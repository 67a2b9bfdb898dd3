//! Checks the free disk space, even before the node belongs to a cluster.

use std::sync::Arc;
use std::time::Duration;

use crate::node::Node;

/// Pause between checks.
const PAUSE: Duration = Duration::from_secs(2);

/// The disks of a node. Each has a task of its own, so that one that hangs does not stop the checks of the other.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Volume {
    Data,
    Audit,
}

pub async fn run(node: Arc<Node>, volume: Volume) {
    let mut was_failing = false;
    loop {
        let node = Arc::clone(&node);
        let measure = move || match volume {
            Volume::Data => node.disk.measure(&node.config.data_dir),
            Volume::Audit => node.audit_disk.measure(&node.audit().folder().in_use()),
        };
        // On a thread that may block: a disk that hangs must not hold up other tasks.
        let error =
            tokio::task::spawn_blocking(measure).await.unwrap_or_else(|error| Err(error.into())).err();
        // The audit folder exists only once there is a device, and a device that cannot use it reports that itself.
        if let Some(error) = error.as_ref().filter(|_| !was_failing && volume == Volume::Data) {
            tracing::warn!(%error, "the free disk space cannot be determined");
        }
        was_failing = error.is_some();
        tokio::time::sleep(PAUSE).await;
    }
}
