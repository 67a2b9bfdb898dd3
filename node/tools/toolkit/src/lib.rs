//! Code that the command line and the agent share on top of the client library: errors with exit codes, the files that users
//! write, and a few requests. Code that the server shares with the command line is here too, so that the server need not depend
//! on the command line.
//!
//! No error message here contains a token or a secret.

pub mod aws_login;
mod dialects;
pub mod env_file;
pub mod env_format;
pub mod environment;
pub mod failure;
pub mod interpolation;
pub mod json;
pub mod key_file;
pub mod login;
pub mod mount;
pub mod own_node;
pub mod platform;
pub mod platform_login;
pub mod project_file;
pub mod root_token;
#[cfg(unix)]
pub mod service_manager;
pub mod shell;
pub mod token_file;
pub mod yaml;

/// Returns `vault` or `bao` if the program was started through a link of that name.
pub fn called_as() -> Option<&'static str> {
    let program = std::path::PathBuf::from(std::env::args_os().next()?);
    let file = program.file_name()?.to_str()?;
    let own = file.trim_suffix(std::env::consts::EXE_SUFFIX);
    ["vault", "bao"].into_iter().find(|name| own == *name)
}

/// Formats a count with its noun, such as "1 secret" or "2 secrets".
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
