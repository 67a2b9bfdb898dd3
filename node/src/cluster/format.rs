//! Which storage formats all members can read: during an upgrade, nothing is written that one of them does not know.

use std::path::Path;
use std::time::Duration;

use conclave_storage::{blocking, format};
use tokio::time::Instant;

use super::Cluster;
use crate::failure::Failure;

/// How long a member may take to answer.
const TIMEOUT: Duration = Duration::from_secs(2);

impl Cluster {
    /// Whether all members know what came with the format `since`, as the data directory or they themselves say.
    pub async fn all_support_format(&self, directory: &Path, since: u32) -> bool {
        let directory = directory.to_owned();
        let stored = blocking(move || format::of(&directory)).await;
        let is_known = matches!(stored, Ok(Ok(Some(stored))) if stored >= since);
        is_known || since == *format::READ.start() || self.all_support_newest_format().await
    }

    /// Refuses a request that would store what came with the format `since`, unless all members know that.
    pub async fn require_format(&self, directory: &Path, since: u32) -> Result<(), Failure> {
        if self.all_support_format(directory, since).await {
            return Ok(());
        }
        Err(Failure::invalid(
            "a member of the cluster runs an earlier release, which does not support this, or cannot be \
             reached: upgrade or start all nodes first",
        ))
    }

    /// Whether no member runs a release that knows less than this one.
    pub async fn all_support_newest_format(&self) -> bool {
        let members = self.members();
        for member in &members {
            // A member that does not answer may run any release. One that reports no format reads only the
            // first.
            let status = self.status_of(member.node_id, Instant::now() + TIMEOUT).await;
            if status.is_none_or(|status| status.storage_format < *format::READ.end()) {
                return false;
            }
        }
        !members.is_empty()
    }
}
