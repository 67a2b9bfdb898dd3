//! The database engine.

use conclave_schema::{Request, Response};

#[derive(Response)]
pub struct LastRotation {
    #[api(omit_empty)]
    pub last_vault_rotation: Option<String>,
    /// With `confirmed_by_consumers`: the version that consumers report once they use the present password.
    #[api(omit_empty)]
    pub version: Option<u64>,
}

#[derive(Request)]
#[api(client)]
pub struct ReconcileRequest {
    /// Also drop the orphaned users, up to 100 in one request.
    #[api(default = false)]
    pub revoke: bool,
}

#[derive(Response)]
pub struct DatabaseReconciliation {
    /// The first 1000 users that the cluster has created and that have no lease.
    pub orphans: Vec<String>,
    pub orphan_count: usize,
    /// The first 1000 users that have no lease and that somebody else may have created.
    pub unknown: Vec<String>,
    pub unknown_count: usize,
    /// Users that this request has dropped.
    pub revoked: Vec<String>,
    /// Users that the leader goes on trying to drop.
    pub pending: Vec<String>,
}
