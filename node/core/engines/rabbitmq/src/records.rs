//! What the engine stores and hands out.

use conclave_credentials::connection::{AREA, RETIRED};
use conclave_credentials::records::{PLAIN_ROLE, needs_connection};
use conclave_kernel::Operation::Read;
use conclave_kernel::backend::{Class, RecordType};
use conclave_kernel::credential::{CredentialType, Tracking};
use conclave_kernel::restore::Merge;

use crate::{CONFIG, connection, lifetime, role};

pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::engine(
        AREA,
        "RabbitMQ connections",
        Class::Configuration(&connection::OBJECT, Merge::With(connection::merge)),
    )
    .with_references(connection::references)
    .even_if_exact(),
    RecordType::engine(
        &[CONFIG, lifetime::NAME],
        "RabbitMQ lease settings",
        Class::Configuration(&lifetime::OBJECT, Merge::Backup),
    ),
    RecordType::engine(&[role::AREA], "RabbitMQ roles", Class::Configuration(&PLAIN_ROLE, Merge::Backup))
        .with_references(|ctx, mounts, role| needs_connection(ctx, mounts, role, connection::PATH)),
    RETIRED,
];

pub const CREDENTIAL_TYPES: &[CredentialType] = &[CredentialType {
    name: "rabbitmq-user",
    issued_at: &[(Read, "creds/{name}")],
    tracking: Tracking::Leased,
}];
