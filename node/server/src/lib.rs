//! The Conclave server: everything that does IO. `ARCHITECTURE.md` follows requests through it.
//!
//! A module imports only from those below it.
//!
//! ```text
//! command     `conclave server`: starts and stops the process
//! http        the wire APIs of Vault and the clouds
//! task        starts the background tasks
//! routes      the table of all routes, their handlers, and the answers to other members
//! pipeline    what every request passes: limits, audit, rights, plan, commit
//! doctor      * a node's health, its warnings, and the findings
//! node        settings, identity and, once the node is a member, its cluster
//! recovery    * lost data, lost quorums and promoted sites
//! membership  * founding, joining and leaving
//! cluster     a member's replica: views, proposals, peers
//! config      settings
//! seal        * keys, key shares and automatic seals
//! backup      * backup files, slots and restores
//! fair        queues for what is scarce, by caller
//! telemetry   * the log, metrics and failing jobs
//! failure     why a request or the node's start fails
//! disk, registry, version
//! ```
//!
//! A module with a star is a *subject*, and its folder has all that concerns it. Four of its submodules count as
//! part of the layer of the same name: `seal::config`, `seal::routes`, `seal::task` and `backup::command`, for
//! example, belong to `config`, `routes`, `task` and `command`. So a subject's handlers may use the pipeline,
//! while the pipeline uses the subject's state. `chaos-tests/tidy/cycles.rs` checks that there is no circle.
//!
//! `audit`, `certificates` and `raft` are crates, so that they compile beside the engines, and not again after a
//! change there.

pub mod backup;
pub mod cluster;
pub mod command;
pub mod config;
pub mod disk;
pub mod doctor;
pub mod failure;
pub mod fair;
pub mod http;
pub mod membership;
pub mod node;
pub mod pipeline;
pub mod recovery;
pub mod registry;
pub mod routes;
pub mod seal;
pub mod task;
pub mod telemetry;
#[cfg(test)]
mod tests;
pub mod version;

pub use conclave_node_audit as audit;
pub use conclave_node_certificates as certificates;
pub use conclave_node_raft as raft;
