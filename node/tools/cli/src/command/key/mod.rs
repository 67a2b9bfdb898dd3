//! `conclave get`, `set`, `unset`, `keys`, `key`, `env` and `check`: the single keys of a project's environment.

pub mod change;
pub mod check;
pub mod env;
pub mod read;
pub mod scope;
pub mod write;

use clap::Subcommand;
use conclave_toolkit::failure::Failure;

use crate::output::Report;
use crate::session::Session;

#[derive(Subcommand)]
pub enum Key {
    /// List the versions that changed a key, with who wrote them
    History(read::KeyHistory),
    /// Give a key the value that it had in an earlier version, and keep the other keys
    Rollback(write::KeyRollback),
    /// Rename a key, and update the references to it
    Rename(write::KeyRename),
}

pub async fn run(command: Key, session: &Session) -> Result<Report, Failure> {
    match command {
        Key::History(args) => read::history(args, session).await,
        Key::Rollback(args) => write::rollback(args, session).await,
        Key::Rename(args) => write::rename(args, session).await,
    }
}
