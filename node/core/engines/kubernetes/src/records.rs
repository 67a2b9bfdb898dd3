//! What the engine stores and hands out.

use conclave_credentials::connection::{AREA, RETIRED};
use conclave_credentials::records::{PLAIN_ROLE, needs_connection};
use conclave_kernel::Operation::Write;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::credential::{CredentialType, Tracking};
use conclave_kernel::restore::Merge;

use crate::{config, role};

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::engine(
        AREA,
        "Kubernetes connections",
        Class::Configuration(&config::OBJECT, Merge::With(config::merge)),
    )
    .even_if_exact(),
    RecordType::engine(
        &[role::AREA],
        "Kubernetes engine roles",
        Class::Configuration(&PLAIN_ROLE, Merge::Backup),
    )
    .with_references(|ctx, mounts, role| needs_connection(ctx, mounts, role, config::PATH)),
    RETIRED,
];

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
            advice: "if the role has a service_account_name, the token works until it expires: to end it, delete that \
                     account and create it again",
        },
    },
];
