//! The secrets engines and login methods of this server. No other module lists them.

pub use conclave_database::PLUGINS as DATABASE_PLUGINS;
use conclave_kernel::MountTable;
use conclave_kernel::backend::{Engines, RecordTypes};
pub use conclave_logins::METHODS;
use conclave_system::credentials::Credentials;

pub const ENGINES: Engines = Engines(&[
    &conclave_kv::V1,
    &conclave_kv::V2 {
        projects: conclave_kv::key_rotation::Projects {
            undelivered: conclave_teams::sync::undelivered,
            has_lost_role: conclave_teams::project::member::has_lost_role,
        },
    },
    &conclave_transit::Transit,
    &conclave_totp::Totp,
    &conclave_database::Database,
    &conclave_rabbitmq::RabbitMq,
    &conclave_pki::Pki,
    &conclave_ssh::Ssh,
    &conclave_aws::Aws,
    &conclave_kubernetes::Kubernetes,
    #[cfg(test)]
    &crate::tests::toy_engine::Toy,
]);

pub const RECORD_TYPES: RecordTypes = conclave_teams::record_types::with_engines(ENGINES);

/// Returns what is needed to find the credentials of all types.
pub fn credentials(mounts: &MountTable) -> Credentials<'_> {
    Credentials { engines: ENGINES, methods: METHODS, mounts, grants: conclave_teams::GRANT_TYPES }
}
