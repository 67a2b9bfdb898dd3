//! The label under which a request is counted in the metrics.

use conclave_access::review::ReviewRequest;
use conclave_access::token_api::TokenRequest;
use conclave_kernel::Operation;

use super::route::Action;

/// The label of a request: an engine's operation, or the name of a `sys` action.
pub fn operation_label(action: Action, operation: Operation) -> &'static str {
    match (action, operation) {
        (Action::Secret, Operation::Read) => "secret_read",
        (Action::Secret, Operation::Write) => "secret_write",
        (Action::Secret, Operation::Patch) => "secret_patch",
        (Action::Secret, Operation::Delete) => "secret_delete",
        (Action::Secret, Operation::List | Operation::Scan) => "secret_list",
        (Action::Health | Action::Leader | Action::SealStatus, _) => "status",
        (
            Action::Token(TokenRequest::Create | TokenRequest::CreateOrphan | TokenRequest::CreateByRole),
            _,
        ) => "token_create",
        (
            Action::Token(TokenRequest::Lookup | TokenRequest::LookupSelf | TokenRequest::LookupAccessor),
            _,
        ) => "token_lookup",
        (Action::Token(TokenRequest::Renew | TokenRequest::RenewSelf | TokenRequest::RenewAccessor), _) => {
            "token_renew"
        }
        (Action::Token(TokenRequest::Accessors), _) => "token_lookup",
        (
            Action::Token(
                TokenRequest::RoleList
                | TokenRequest::RoleRead
                | TokenRequest::RoleWrite
                | TokenRequest::RoleDelete,
            ),
            _,
        ) => "token_role",
        (Action::Review(ReviewRequest::SearchTokens), _) => "token_lookup",
        (Action::Review(ReviewRequest::RevokeTokens), _) => "token_revoke",
        (Action::Identity(_) | Action::Mfa(_) | Action::Review(ReviewRequest::Offboard), _) => "identity",
        (Action::Token(_), _) => "token_revoke",
        (Action::Policy(..) | Action::Rights(_) | Action::Password(_) | Action::Review(_), _) => "policy",
        (Action::Auth, Operation::Write) | (Action::MfaValidate, _) => "auth_write",
        (Action::Auth, _) => "auth_read",
        (Action::Quota(_) | Action::LeaseQuota(_), _) => "quota",
        (Action::Lease(_), _) => "lease",
        _ => "sys",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::{OPERATION_LABELS, UNKNOWN_OPERATION};
    use crate::service::routes;

    #[test]
    fn every_request_has_a_label_that_is_counted() {
        use Operation::{Delete, List, Patch, Read, Scan, Write};
        for action in routes().map(|route| route.action).chain([Action::Secret, Action::Auth]) {
            for operation in [Read, Write, Patch, Delete, List, Scan] {
                let label = operation_label(action, operation);
                assert!(OPERATION_LABELS.contains(&label), "{label}");
            }
        }
        assert!(OPERATION_LABELS.contains(&UNKNOWN_OPERATION));
    }
}
