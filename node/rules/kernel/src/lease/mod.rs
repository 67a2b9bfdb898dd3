//! The records of leases, listed below the path at which they were issued, as in Vault.
//!
//! Secrets that were made on demand have leases ([`secret`]), and so have all tokens but root tokens and batch tokens.

pub mod foreign;
pub mod quota;
pub mod record;
pub mod secret;
