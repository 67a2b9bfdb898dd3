//! Leases, listed below the path at which they were issued, as in Vault.
//!
//! Secrets that were made on demand have leases ([`secret`]), and so have all tokens but root tokens and
//! batch tokens. The lease of a token has no state of its own. Its ID names the token (`PATH/h` and the
//! token's keyed hash), and the token's record determines whether the lease is valid, until when and for
//! whom. Only an index entry is stored ([`record`]): it is written, extended and deleted in the token's own
//! transactions, and expires with it. Nothing has to be kept in memory, and nothing is loaded when leadership
//! changes.

mod api;
pub mod bulk;
pub mod record;
pub mod revoke;
pub mod secret;

pub use api::{LeaseRequest, handle, waits};

#[cfg(test)]
mod tests;
