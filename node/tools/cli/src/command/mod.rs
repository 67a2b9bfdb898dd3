//! The commands, a file or folder for each family: each turns arguments into requests and responses into a report.
//!
//! To add a command, such as that of `transit.rs` (a subcommand needs only the first and the last step):
//!
//! 1. Write clap's types and a `run` that returns a `Report`, in a file that this module names. Doc comments
//!    are the help.
//! 2. Add a variant to `Command` in `arguments.rs`, and its arm to `run` in `dispatch.rs`. State its
//!    properties in `properties.rs`, such as whether it works without a token.
//! 3. Put its name into a group in `help/groups.rs`.
//! 4. Add an example to `EXAMPLES` in `help/mod.rs`, and a test with scripted responses to `tests/`.
//!    `node/tests/wire/advice_parses.py` fails if a message suggests a command that does not parse.

pub mod access;
pub mod access_key;
pub mod audit;
pub mod auth;
pub mod cluster;
pub mod common;
pub mod diagnostics;
pub mod identity;
pub mod key;
pub mod kv;
pub mod leak;
pub mod lease;
pub mod logical;
pub mod login;
pub mod operator;
pub mod pki;
pub mod plugin;
pub mod policy;
pub mod print;
pub mod project;
pub mod receiver;
pub mod secrets;
pub mod ssh;
pub mod token;
pub mod transit;
pub mod undo;
pub mod watch;

/// Returns `path` without the leading and trailing slashes that users may type.
fn trimmed(path: &str) -> &str {
    path.trim_matches('/')
}
