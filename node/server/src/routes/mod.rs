//! What the pipeline serves: the table of all routes, the handlers that belong to no subject, and the answers
//! to other members. Answers have the shape that OpenBao 2.7 gives them.

pub mod audit;
pub mod audit_provenance;
pub mod audit_query;
mod catalog;
pub mod clock;
pub mod config_state;
mod find_value;
mod fingerprints;
pub mod host;
mod key_files;
pub mod leak;
pub mod mounts;
pub(crate) mod objects;
pub mod offboard;
pub mod openapi;
pub mod path_help;
pub mod peer;
pub mod plugins;
pub(crate) mod questions;
pub mod receivers;
pub mod restarts;
pub mod status;
pub mod subscribe;
mod table;
mod trash;
pub mod version_history;

pub use self::table::TABLE;
