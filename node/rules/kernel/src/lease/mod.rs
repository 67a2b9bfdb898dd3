//! The records of leases, listed below the path at which they were issued, as in Vault.
//!
//! Dynamic secrets have leases ([`secret`]), and so do all tokens except root tokens and batch tokens.

pub mod foreign;
pub mod quota;
pub mod record;
pub mod secret;
