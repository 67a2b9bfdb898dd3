//! The credential types that the engine hands out.

use conclave_kernel::Operation::{self, Read, Write};
use conclave_kernel::credential::{CredentialType, Tracking};

const ISSUED_AT: &[(Operation, &str)] =
    &[(Read, "creds/{name}"), (Write, "creds/{name}"), (Read, "sts/{name}"), (Write, "sts/{name}")];

pub const CREDENTIAL_TYPES: &[CredentialType] = &[
    CredentialType { name: "iam-user", issued_at: ISSUED_AT, tracking: Tracking::Leased },
    CredentialType {
        name: "aws-session",
        issued_at: ISSUED_AT,
        tracking: Tracking::Untracked {
            advice: "unless the role makes IAM users, the session works until it expires: to revoke it, deny older sessions \
                     in IAM by aws:TokenIssueTime",
        },
    },
];
