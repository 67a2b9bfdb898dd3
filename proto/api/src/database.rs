//! The database engine.

use conclave_schema::{Request, Response};

#[derive(Response)]
pub struct LastRotation {
    #[api(omit_empty)]
    pub last_vault_rotation: Option<String>,
    /// With `confirmed_by_consumers`: what consumers report for the present password.
    #[api(omit_empty)]
    pub version: Option<u64>,
}

#[derive(Request)]
#[api(client)]
pub struct ReconcileRequest {
    /// Drop the users too, up to 100 in one request.
    #[api(default = false)]
    pub revoke: bool,
}

#[derive(Response)]
pub struct DatabaseReconciliation {
    /// Users that the cluster has made and no lease knows: the first 1000.
    pub orphans: Vec<String>,
    pub orphan_count: usize,
    /// Users without a lease that others may have made: the first 1000.
    pub unknown: Vec<String>,
    pub unknown_count: usize,
    /// Users that this request has dropped.
    pub revoked: Vec<String>,
    /// Users that the leader goes on trying to drop.
    pub pending: Vec<String>,
}
