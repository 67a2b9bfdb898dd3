//! Ends and renews leases: for requests (`sys/leases`), when they fall due, and in bulk.

mod api;
pub mod bulk;
pub mod credential;
pub(crate) mod expiry;
pub mod failing;
pub mod import;
#[cfg(test)]
mod import_tests;
pub mod revoke;
#[cfg(test)]
mod tests;
pub mod warnings;

pub use api::{
    CountQuery, IrrevocableLeases, IrrevocableQuery, LeaseCounts, LeaseInPathRequest, count, id_in_body,
    id_in_path, irrevocable, list, lookup, renew, revoke_by_id, revoke_force, revoke_prefix, waits,
};
pub use failing::FailingQuery;
