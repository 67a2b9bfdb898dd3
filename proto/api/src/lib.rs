//! The requests and responses that the server shares with our clients. Types that only the server uses are
//! declared beside their handlers.
//!
//! [`conclave_schema`] says how they are declared.

pub mod auth;
pub mod cluster;
pub mod database;
pub mod identity;
pub mod kv;
pub mod pki;
pub mod policy;
pub mod review;
pub mod rotation;
pub mod system;
pub mod teams;
pub mod token;
pub mod transit;
