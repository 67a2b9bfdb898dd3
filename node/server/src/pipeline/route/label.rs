//! The label under which a request is counted in the metrics.

use conclave_kernel::Operation;

#[derive(Clone, Copy)]
pub enum Label {
    Secret,
    Auth,
    Status,
    TokenCreate,
    TokenLookup,
    TokenRenew,
    TokenRevoke,
    TokenRole,
    Identity,
    Policy,
    Quota,
    Lease,
    Sys,
}

impl Label {
    pub fn name(self, operation: Operation) -> &'static str {
        match (self, operation) {
            (Self::Secret, Operation::Read) => "secret_read",
            (Self::Secret, Operation::Write) => "secret_write",
            (Self::Secret, Operation::Patch) => "secret_patch",
            (Self::Secret, Operation::Delete) => "secret_delete",
            (Self::Secret, Operation::List | Operation::Scan) => "secret_list",
            (Self::Auth, Operation::Write) => "auth_write",
            (Self::Auth, _) => "auth_read",
            (Self::Status, _) => "status",
            (Self::TokenCreate, _) => "token_create",
            (Self::TokenLookup, _) => "token_lookup",
            (Self::TokenRenew, _) => "token_renew",
            (Self::TokenRevoke, _) => "token_revoke",
            (Self::TokenRole, _) => "token_role",
            (Self::Identity, _) => "identity",
            (Self::Policy, _) => "policy",
            (Self::Quota, _) => "quota",
            (Self::Lease, _) => "lease",
            (Self::Sys, _) => "sys",
        }
    }
}
