//! Tests that need the lower floors, engines and login methods together.

mod endpoints;
mod tokens;

use conclave_kernel::backend::Engines;

pub const ENGINES: Engines = Engines(&[
    &conclave_kv::V1,
    &conclave_kv::V2,
    &conclave_transit::Transit,
    &conclave_totp::Totp,
    &conclave_database::Database,
    &conclave_rabbitmq::RabbitMq,
    &conclave_pki::Pki,
    &conclave_ssh::Ssh,
    &conclave_aws::Aws,
    &conclave_kubernetes::Kubernetes,
]);
