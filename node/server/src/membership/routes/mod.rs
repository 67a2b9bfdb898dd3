//! The requests by which a cluster is founded, nodes join and leave it, and members get their certificates.

pub mod admission;
pub mod autopilot;
pub mod cluster_ca;
pub mod create;
pub mod handshake;
pub mod init;
pub mod join;
pub mod members;
pub mod node_key;
pub mod placement;
pub mod seal_admission;
pub mod seal_join;
pub(crate) mod table;
