//! The commands, a file or folder for each family: each turns arguments into requests and responses into a report.

pub mod access;
pub mod access_key;
pub mod audit;
pub mod auth;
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
