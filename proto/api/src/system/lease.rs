//! `sys/leases` and `sys/failing`.

use conclave_schema::{Choice, Deferred, OneOf, Request, Response};

#[derive(Request)]
#[api(client)]
pub struct LeaseIdRequest {
    /// The ID of the lease.
    #[api(required)]
    pub lease_id: String,
}

#[derive(Request)]
#[api(client, ignored = "url_lease_id")]
pub struct LeaseIncrementRequest {
    /// The lifetime to ask for, from now on.
    #[api(duration)]
    pub increment: Deferred<Option<i64>>,
}

/// The body that a client sends to renew a lease.
#[derive(Request)]
#[api(client)]
pub struct LeaseRenewRequest {
    #[api(flatten)]
    lease: LeaseIdRequest,
    #[api(flatten)]
    increment: LeaseIncrementRequest,
}

impl LeaseRenewRequest {
    pub fn new(lease_id: &str, increment: Deferred<Option<i64>>) -> Self {
        Self {
            lease: LeaseIdRequest { lease_id: lease_id.to_owned() },
            increment: LeaseIncrementRequest { increment },
        }
    }
}

#[derive(Request)]
#[api(client)]
pub struct LeaseRevokeRequest {
    /// Answer only when the secrets are gone in the other systems. Default: true.
    #[api(default = true)]
    pub sync: bool,
}

#[derive(Response)]
pub struct LeaseInfo {
    pub id: String,
    pub issue_time: String,
    /// When the lease expires. Null if it never does.
    pub expire_time: Option<String>,
    pub last_renewal: Option<String>,
    /// The API path at which the lease was issued.
    pub path: String,
    // This is an `Option` because the agent takes `false` for a pending revocation, so a missing member must
    // not read as `false`.
    #[api(omit_empty)]
    pub renewable: Option<bool>,
    /// The seconds that are left.
    ///
    /// Vault's is negative between a lease's expiry and its revocation.
    pub ttl: i64,
}

#[derive(Response)]
pub struct FailingResponse {
    /// The oldest failures of each kind of work. The counts also include the failures that are not listed here.
    pub failing: Vec<FailingWork>,
    pub revocations: u64,
    pub rotations: u64,
    pub passwords: u64,
}

#[derive(Response)]
pub struct FailingWork {
    /// `revocation`, `rotation` or `password`.
    pub work: OneOf<WorkKind>,
    pub path: String,
    /// Since when the work has been failing. Null for a lease whose record cannot be read.
    pub since: Option<String>,
    /// For a revocation: why its last attempt has failed.
    #[api(omit_empty)]
    pub error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Choice)]
pub enum WorkKind {
    /// The revocation of a lease's secret.
    Revocation,
    /// The rotation of a static role's password.
    Rotation,
    /// A login with the password that a static role hands out.
    Password,
}
