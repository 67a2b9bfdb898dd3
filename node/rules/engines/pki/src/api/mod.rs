//! The engine's Vault-compatible API: parses the fields of requests, and builds the responses.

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
mod search;
