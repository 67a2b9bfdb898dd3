//! The credential types that the engine hands out.

use conclave_kernel::Operation::Write;
use conclave_kernel::credential::{CredentialType, Tracking};

pub const CREDENTIAL_TYPES: &[CredentialType] = &[
    CredentialType {
        name: "kubernetes-account",
        issued_at: &[(Write, "creds/{name}")],
        tracking: Tracking::Leased,
    },
    CredentialType {
        name: "kubernetes-token",
        issued_at: &[(Write, "creds/{name}")],
        tracking: Tracking::Untracked {
            advice: "if the role has a service_account_name, the token works until it expires: to revoke it, delete that \
                     account and create it again",
        },
    },
];
