//! The pure rules of Conclave: authorization, the engines' storage and answers, and the sealing of
//! secrets.
//!
//! Nothing here does IO, knows HTTP, Raft or RocksDB, or asks for the time or for randomness: all of that is an
//! argument. Rules read one [`view::View`] and return a [`plan::Plan`]; the server commits it and then answers.
//! The one exception: the libraries that make ECDSA and RSA signatures take their randomness from the system.

pub mod alert;
pub mod audit;
pub mod auth;
pub mod backup_schedule;
mod base62;
pub mod carry_over;
pub mod cors;
pub mod crypto;
pub mod due;
pub mod endpoint;
pub mod engine;
pub mod error;
pub mod event;
pub mod external_call;
pub mod external_change;
pub mod failing;
mod fields;
pub mod hold;
pub mod identity;
mod job_queue;
mod key_material;
pub mod known_fields;
pub mod lease;
pub mod paging;
pub mod password_hash;
pub mod plan;
pub mod policy;
pub mod quota;
mod scan;
mod scram;
pub mod seal;
mod stored;
mod strict_json;
pub mod tools;
mod totp;
pub mod view;
pub mod warnings;
mod webhook;

pub use conclave_proto::{aws_signature, duration};
pub use error::Error;
pub use key_material::{ed25519, pgp};
