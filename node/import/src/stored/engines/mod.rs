//! The storage of all secrets engines but KV. Roles and settings are answered as the API has them. What has keys, passwords or
//! state becomes an [`item::EngineItem`].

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
