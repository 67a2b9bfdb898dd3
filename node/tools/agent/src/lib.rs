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

#![cfg_attr(
    windows,
    allow(dead_code, unused_imports, reason = "`run` needs only a part of what it shares with the agent")
)]

#[macro_use]
mod log;

mod cache;
mod certificate;
mod disk_cache;
mod environment;
mod guarded;
mod login;
mod private_folder;
mod run;

// The modules above also serve `conclave run`. The modules below serve only the agent, which exists only on Unix.
#[cfg(unix)]
mod command;
#[cfg(unix)]
mod config;
#[cfg(unix)]
mod delivery;
#[cfg(unix)]
mod fetch;
#[cfg(unix)]
mod file;
#[cfg(unix)]
mod kubernetes;
#[cfg(unix)]
mod proxy;
#[cfg(unix)]
mod retries;
#[cfg(unix)]
mod secrets;
#[cfg(unix)]
mod shutdown;
#[cfg(unix)]
mod sink;
#[cfg(unix)]
mod source;
#[cfg(unix)]
mod supervisor;
#[cfg(unix)]
mod template;
#[cfg(unix)]
mod undelivered;
#[cfg(unix)]
mod usage;

#[cfg(unix)]
pub use self::command::{Agent, run_agent};
pub use self::run::{Credential, Identity, Run, RunSession, Selection, run_command};
