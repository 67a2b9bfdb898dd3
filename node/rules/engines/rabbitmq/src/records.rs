//! The credential types that the engine hands out.

use conclave_kernel::Operation::Read;
use conclave_kernel::credential::{CredentialType, Tracking};

pub const CREDENTIAL_TYPES: &[CredentialType] = &[CredentialType {
    name: "rabbitmq-user",
    issued_at: &[(Read, "creds/{name}")],
    tracking: Tracking::Leased,
}];
