//! What the engine stores and hands out.

use conclave_credentials::connection::{AREA, RETIRED};
use conclave_credentials::records::{PLAIN_ROLE, needs_connection};
use conclave_kernel::Operation::{self, Read, Write};
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::credential::{CredentialType, Tracking};
use conclave_kernel::restore::Merge;

use crate::{lifetime, role, root};

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::engine(AREA, "AWS connections", Class::KeyMaterial(&root::OBJECT, root::merge))
        .even_if_exact(),
    RecordType::engine(
        &["config", lifetime::NAME],
        "AWS lease settings",
        Class::Configuration(&lifetime::OBJECT, Merge::Backup),
    ),
    RecordType::engine(&[role::AREA], "AWS engine roles", Class::Configuration(&PLAIN_ROLE, Merge::Backup))
        .with_references(|ctx, mounts, role| needs_connection(ctx, mounts, role, root::PATH)),
    RETIRED,
];

const ISSUED_AT: &[(Operation, &str)] =
    &[(Read, "creds/{name}"), (Write, "creds/{name}"), (Read, "sts/{name}"), (Write, "sts/{name}")];

pub const CREDENTIAL_TYPES: &[CredentialType] = &[
    CredentialType { name: "iam-user", issued_at: ISSUED_AT, tracking: Tracking::Leased },
    CredentialType {
        name: "aws-session",
        issued_at: ISSUED_AT,
        tracking: Tracking::Untracked {
            advice: "unless the role makes IAM users, the session works until it expires: to end it, deny older sessions \
                     in IAM by aws:TokenIssueTime",
        },
    },
];
