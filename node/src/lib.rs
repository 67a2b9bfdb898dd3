//! The Conclave server: everything that does IO.
//!
//! See `ARCHITECTURE.md` for the map. In short: [`server`] starts and stops a node, [`http`] speaks to clients, [`service`]
//! takes each request its way, [`cluster`] holds the running Raft node, [`raft`] and [`identity`] connect it to the others,
//! [`seal`] guards the keys, and [`task`] does the background work. [`fault`] says when a node must stop, [`health`] whether
//! it can serve, [`rejoin`] brings one back that lost its stored data, and [`recover`] is for the day when the quorum is
//! gone. [`audit`] keeps the audit log of all requests, [`backup`] makes and reads the files that bring everything back,
//! [`outbound`] asks servers outside the cluster, and [`names`] finds them all.

pub mod audit;
pub mod backup;
mod backup_schedule;
pub mod cluster;
pub mod config;
pub mod external_system;
pub mod fault;
pub mod health;
pub mod http;
pub mod identity;
mod limit;
mod logging;
mod member_api;
pub mod metrics;
pub mod names;
pub mod node;
pub mod outbound;
mod per_cpu;
pub mod raft;
pub mod recover;
pub mod rejoin;
pub mod seal;
pub mod server;
pub mod service;
pub mod task;
mod yielding;
