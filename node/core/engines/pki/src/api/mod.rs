//! Vault's API of the engine: reads the fields of requests, and shapes the answers.

mod authorities;
mod certificates;
mod config;
mod crls;
pub mod endpoints;
mod expiring;
pub mod foreign;
mod import;
mod issue;
pub mod issuers;
pub mod keys;
mod output;
mod request;
mod revoke;
mod roles;
