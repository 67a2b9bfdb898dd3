//! What is wrong with a node or its cluster: the node's [`health`], its `warnings`, and the findings of
//! `sys/doctor`.
//!
//! `routes/` examines the cluster on request, and `task.rs` does so for the receivers of findings.

pub mod health;
pub mod routes;
pub(crate) mod task;
pub(crate) mod warnings;
