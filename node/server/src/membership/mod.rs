//! Who belongs to the cluster: founding it, joining and leaving it, and the members' IDs, addresses and
//! certificates. `docs/internals/membership.md` has the rules.
//!
//! This file has what a node keeps while it forms a cluster with others. `config/` reads the settings for that,
//! `task/formation/` decides what to do, and `routes/handshake.rs` has the nodes' requests to each other.

pub mod autopilot;
pub mod config;
pub(crate) mod discovery;
pub(crate) mod entry;
pub(crate) mod kubernetes;
pub mod mark;
mod member_api;
pub mod newcomer;
pub mod outside_mark;
pub mod patience;
pub mod progress;
pub mod proof;
pub mod registry;
mod release;
pub mod routes;
pub(crate) mod task;
pub mod transport;
pub mod vote;

use std::sync::{Arc, OnceLock};

use conclave_storage::types::Suffrage;
use conclave_system::seal::Initialized;
use conclave_system::seal::config::share_lock::Opening;
use parking_lot::Mutex;

use self::config::Target;
use self::proof::Prover;
use self::transport::{Http, Transport};
use crate::certificates::{ClusterId, PeerIdentity};

#[derive(Default)]
pub struct FormationState {
    pub prover: Prover,
    pub findings: Mutex<Findings>,
    /// The member that `operator raft join -retry` has named.
    pub retried: Mutex<Option<Target>>,
    /// The suffrage that the last request to join asked for, unless that request failed. It overrides the
    /// configuration.
    pub suffrage: Mutex<Option<Suffrage>>,
    pub pending: Mutex<Option<PendingJoin>>,
    /// The keys that `cluster create` has made, until a quorum of their shares comes back.
    pub unconfirmed: Mutex<Option<Initialized>>,
    transport: OnceLock<Arc<dyn Transport>>,
}

/// The result of the last look at the listed nodes.
#[derive(Default, Clone)]
pub struct Findings {
    /// What this node waits for.
    pub waiting: Option<String>,
    /// The listed address at which this node itself answers.
    pub own_url: Option<String>,
    /// The number of listed nodes that belong to another cluster.
    pub foreign_peers: usize,
    /// Whether a listed node has proven that it is a member of a cluster with this node's seal.
    pub has_seen_cluster: bool,
}

/// A join that waits for key shares.
pub struct PendingJoin {
    /// This node's identity when the join began. Once the node has another identity, the join is over.
    pub former: Option<PeerIdentity>,
    pub member: Target,
    /// The id of the member's cluster. The key shares may name another: after a restore, they name the
    /// cluster that made the backup.
    pub cluster_id: ClusterId,
    pub opening: Opening,
}

impl FormationState {
    /// Replaces the transport, for a simulation. Only the first call has an effect.
    pub fn use_transport(&self, transport: Arc<dyn Transport>) {
        let _already_set = self.transport.set(transport);
    }

    pub fn transport(&self) -> &dyn Transport {
        self.transport.get().map_or(&Http as &dyn Transport, Arc::as_ref)
    }

    pub fn waiting(&self) -> Option<String> {
        self.findings.lock().waiting.clone()
    }

    /// Runs `action` on the join that waits for key shares, if there is one. A join that began under an
    /// identity other than `own` is discarded.
    pub fn with_pending<T>(
        &self,
        own: Option<PeerIdentity>,
        action: impl FnOnce(&mut PendingJoin) -> T,
    ) -> Option<T> {
        let mut pending = self.pending.lock();
        pending.take_if(|pending| pending.former != own);
        pending.as_mut().map(action)
    }
}
