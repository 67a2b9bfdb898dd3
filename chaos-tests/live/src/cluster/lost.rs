//! All machines are lost: only a backup and the holders of the key shares remain.

use std::time::Instant;

use reqwest::Method;

use super::{Cluster, Health, Keys, POLL};
use crate::disk::zero_fill;

/// Restores a backup of another cluster.
const SNAPSHOT_FORCE: &str = "sys/storage/raft/snapshot-force";

/// The keys of a cluster that is gone.
pub struct RecoveryKeys(Keys);

impl Cluster {
    /// Ends all nodes and removes their data. Returns the keys that can open a backup of the lost cluster.
    pub async fn lose(&self) -> anyhow::Result<RecoveryKeys> {
        for node in 0..self.nodes() {
            self.wipe(node).await?;
            let log = self.audit_log(node);
            zero_fill(&log)?;
            std::fs::remove_file(log)?;
        }
        Ok(RecoveryKeys(self.keys.lock().clone()))
    }

    /// Makes another cluster of the nodes, restores the backup there, and unseals it with the keys
    /// of the lost cluster. Returns whether that was possible.
    pub async fn restore_into_new_cluster(
        &self,
        backup: &[u8],
        RecoveryKeys(keys): RecoveryKeys,
    ) -> anyhow::Result<bool> {
        self.begin().await?;
        let restored = self.api(0).restore_at(SNAPSHOT_FORCE, backup).await?;
        *self.keys.lock() = keys;
        if !(200..300).contains(&restored) {
            return Ok(false);
        }

        self.await_health(0, |health| health == Health::Sealed).await?;
        self.unseal(0).await?;
        for node in 0..self.nodes() {
            self.await_health(node, Health::serves).await?;
        }
        self.activate().await?;
        Ok(true)
    }

    /// Activates the restored cluster. A copy changes nothing in other systems until it is told that it has
    /// replaced the original.
    async fn activate(&self) -> anyhow::Result<()> {
        let began = Instant::now();
        loop {
            match self.api(0).ask(Method::POST, "sys/activate", None).await {
                // Earlier releases hold nothing back, and have no such route.
                Ok((200 | 204 | 404, _)) => return Ok(()),
                answer => anyhow::ensure!(began.elapsed() < self.heal_max, "sys/activate: {answer:?}"),
            }
            tokio::time::sleep(POLL).await;
        }
    }
}
