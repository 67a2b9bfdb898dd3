//! Ends and renews leases: for requests (`sys/leases`), when they fall due, and in bulk.
//!
//! The lease of a secret ends in one of three ways, and each leads to the engine's `Leases::revocation`:
//!
//! - It falls due, because its time or its token's is over, or because it was never activated (`expiry.rs`).
//! - A client revokes it (`api.rs`). The request commits the lease as ending, and runs the revocation while
//!   the client waits. With `sync=false` the lease falls due at once instead.
//! - Its token is revoked, or its mount disabled. That transaction makes the owner due, and the leader ends
//!   the owner's leases in batches.
//!
//! The lease is deleted only after the driver has read the result back. After a failure it is listed as
//! failing, and falls due again after a pause that grows.

mod api;
pub mod bulk;
pub mod credential;
pub(crate) mod expiry;
pub mod failing;
pub mod import;
#[cfg(test)]
mod import_tests;
pub mod revoke;
pub mod search;
#[cfg(test)]
mod tests;
pub mod warnings;

pub use api::{
    CountQuery, IrrevocableLeases, IrrevocableQuery, LeaseCounts, LeaseInPathRequest, count, id_in_body,
    id_in_path, irrevocable, list, lookup, renew, revoke_by_id, revoke_force, revoke_prefix, waits,
};
pub use failing::FailingQuery;
