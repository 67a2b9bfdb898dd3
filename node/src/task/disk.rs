//! Checks the free disk space, even before the node belongs to a cluster.

use std::sync::Arc;
use std::time::Duration;

use crate::node::Node;

/// Pause between looks.
const PAUSE: Duration = Duration::from_secs(2);

/// The same for the folder of the audit files, which may be on another disk.
pub async fn run_for_audit_files(node: Arc<Node>) {
    loop {
        let looked = Arc::clone(&node);
        // The folder is made with the first device, and a device that cannot use it says so itself.
        drop(tokio::task::spawn_blocking(move || looked.audit_disk.look(&looked.config.audit.folder)).await);
        tokio::time::sleep(PAUSE).await;
    }
}

pub async fn run(node: Arc<Node>) {
    let mut failed = false;
    loop {
        let looked = Arc::clone(&node);
        let look = move || looked.disk.look(&looked.config.data_dir);
        // Of its own thread: a disk that hangs holds up no other task.
        let error = match tokio::task::spawn_blocking(look).await {
            Ok(looked) => looked.err(),
            Err(error) => Some(error.into()),
        };
        if let Some(error) = error.as_ref().filter(|_| !failed) {
            tracing::warn!(%error, "the free disk space cannot be determined");
        }
        failed = error.is_some();
        tokio::time::sleep(PAUSE).await;
    }
}
