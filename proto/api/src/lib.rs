//! The requests and responses that the server shares with our clients. Types that only the server uses are
//! declared beside their handlers.
//!
//! [`conclave_schema`] says how they are declared. The first paragraph of a field's doc comment is its help for
//! users, so changing it changes `path-help`, the reference and the OpenAPI document.
//!
//! The names in this crate are not promised to other programs. Only the client library's are.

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
