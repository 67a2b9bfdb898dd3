//! The Conclave server: everything that does IO. `ARCHITECTURE.md` follows requests through it.
//!
//! A module imports only from its own line and those below it, and no two import each other.
//!
//! ```text
//! server                            starts and stops the process
//! check, recover_root               `server --check`; `operator recover-root`
//! http                              Vault's wire API
//! task                              background work
//! service                           the request pipeline
//! gauges, health, rejoin            a node's metrics and health; its return after a data loss
//! node                              settings, identity and, once it is a member, the cluster
//! formation                         proofs, votes and marks by which nodes form a cluster
//! backup_schedule, discovery, limit scheduled backups; members that moved; rate limits
//! cluster                           a member's replica: views, proposals, peers
//! raft, seal, audit, backup         consensus; keys; the audit log; backup files and slots (`recover` is a tool on `raft`)
//! config, certificates, member_api  settings; certificates and TLS; calls to a member's API
//! jobs                              which periodic jobs keep failing
//! fair                              queues for what is scarce, by caller
//! auto_seal                         static keys and keys in a KMS
//! envelope, failure, fault, heap, kubernetes, logging, metrics, registry, request_syntax, version
//! ```
//!
//! `audit`, `certificates` and `raft` are crates, so that they compile beside the engines, and not again after a change there.

pub mod auto_seal;
pub mod backup;
mod backup_schedule;
mod check;
pub mod cluster;
pub mod config;
pub mod connections;
mod discovery;
pub mod disk;
pub mod envelope;
pub mod failure;
pub mod fair;
pub mod fault;
pub mod formation;
mod gauges;
pub mod health;
#[cfg(target_env = "gnu")]
mod heap;
pub mod http;
pub mod jobs;
mod kubernetes;
mod limit;
pub mod logging;
mod member_api;
pub mod metrics;
pub mod node;
pub mod recover;
pub mod recover_root;
mod recoveries;
pub mod registry;
pub mod rejoin;
pub mod request_syntax;
pub mod seal;
pub mod server;
pub mod service;
pub mod task;
#[cfg(test)]
mod tests;
pub mod version;
mod warnings;

pub use conclave_node_audit as audit;
pub use conclave_node_certificates as certificates;
pub use conclave_node_raft as raft;
