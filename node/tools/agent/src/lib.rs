//! `conclave agent` logs in for programs and gives them their secrets: as files, as environment variables, or on request. `conclave run`
//! does the same for one command, with the caller's token or a service's credential.
//!
//! ```text
//! login -> token -> sinks
//!            |`----> delivery: secrets (read once, watched) -> templates -> files and their commands, or a process
//!            `-----> proxy: listeners -> cluster, or cached answers
//! ```
//!
//! The configuration is that of Vault Agent. The cluster is reached through the client library only.

#[macro_use]
mod log;

mod cache;
mod certificate;
mod child;
mod command;
mod config;
mod delivery;
mod disk_cache;
mod fetch;
mod file;
mod kubernetes;
mod login;
mod proxy;
mod retries;
mod run;
mod secrets;
mod shutdown;
mod sink;
mod source;
mod supervisor;
mod template;
mod undelivered;
mod usage;

pub use self::command::{Agent, run_agent};
pub use self::run::{Credential, Identity, OWN_ENVIRONMENT, ProjectLookup, Run, RunSession, run_command};
