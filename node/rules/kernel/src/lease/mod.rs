//! The records of leases, listed below the path at which they were issued, as in Vault.
//!
//! Dynamic secrets have leases ([`secret`]), and so do all tokens except batch tokens and the root tokens that
//! have no creator, such as that of `init`.

pub mod foreign;
pub mod quota;
pub mod record;
pub mod secret;
