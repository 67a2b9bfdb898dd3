//! The autopilot's settings, which are stored in the [`Registry`].

use std::time::Duration;

use conclave_kernel::{Context, Error};
use conclave_proto::peer::StatusResponse;
use serde::{Deserialize, Serialize};

use super::registry::Registry;
use crate::cluster::Cluster;
use crate::raft::Member;
use crate::raft::membership::guard::{SYNC_HUNG, is_disk_full, sync_latency};

/// The default time before a spare replaces a dead voter. It is longer than a restart takes.
const SPARE_AFTER_S: u64 = 30;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    pub cleanup_dead_servers: bool,
    pub dead_after_s: u64,
    pub last_contact_s: u64,
    pub max_trailing_logs: u64,
    pub min_quorum: u64,
    pub stabilization_s: u64,
    /// The zone that should lead. If empty, any zone may lead.
    pub leader_zone: String,
    pub spare_after_s: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            cleanup_dead_servers: false,
            dead_after_s: 24 * 3600,
            last_contact_s: 10,
            max_trailing_logs: 1_000,
            min_quorum: 0,
            stabilization_s: 0,
            leader_zone: String::new(),
            spare_after_s: SPARE_AFTER_S,
        }
    }
}

impl Settings {
    /// Loads the settings from this node's state.
    pub fn of(cluster: &Cluster) -> Result<Self, Error> {
        let Some(unsealed) = cluster.seal.unsealed() else { return Ok(Self::unread()) };
        cluster.plan(&unsealed, |ctx| Self::load(ctx))
    }

    /// Returns the settings for a leader that cannot read the stored ones, such as a sealed leader. With them
    /// it still gives votes to new nodes, because it may need a voter to hand over to. It replaces and
    /// removes no voter.
    pub fn unread() -> Self {
        Self { spare_after_s: u64::MAX, ..Self::default() }
    }

    pub fn load(ctx: &Context<'_>) -> Result<Self, Error> {
        Ok(Registry::load(ctx)?.0.autopilot.unwrap_or_default())
    }

    /// Returns whether a member with this status is healthy, and keeps up with a log that ends at
    /// `last_index`.
    pub fn is_healthy(&self, member: &Member, status: Option<&StatusResponse>, last_index: u64) -> bool {
        status.is_some_and(|status| {
            sync_latency(status) < Some(SYNC_HUNG)
                && !is_disk_full(&status.reasons)
                && member.last_contact <= Some(Duration::from_secs(self.last_contact_s))
                && last_index.saturating_sub(status.last_log_index) <= self.max_trailing_logs
        })
    }
}
