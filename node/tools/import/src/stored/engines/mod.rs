//! The storage of all secrets engines except KV. Roles and settings are returned as the API has them.
//! Anything with keys, passwords or state becomes an [`item::EngineItem`].

pub mod acme;
pub mod aws;
pub mod certificates;
pub mod database;
pub mod issuers;
pub mod item;
pub mod kubernetes;
pub mod pki;
pub mod rabbitmq;
pub mod ssh;
#[cfg(test)]
mod tests;
pub mod totp;
pub mod transit;
