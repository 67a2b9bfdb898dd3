//! `conclave get`, `set`, `unset`, `keys`, `key`, `env` and `check`: the single keys of a project's environment.

pub mod change;
pub mod check;
pub mod env;
pub mod guard;
mod leaked;
pub mod read;
pub mod rotate;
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
    /// Replace or rotate a value that has leaked, list its copies and readers, and keep it from coming back
    Leaked(leaked::KeyLeaked),
    /// Give a key a new value, now and on a schedule: a random one, by a webhook, or at its provider
    ///
    /// The old value is revoked when its grace period is over, all syncs have delivered the new one, the services that
    /// report have reloaded, and the provider shows no recent use. A value that Conclave has not made is never revoked.
    ///
    /// The first call needs -random, -webhook or -provider. It rotates at once, except with -webhook, which must
    /// get its signing key first. Later, a call with settings only changes them, and a call without rotates again.
    Rotate(Box<rotate::Rotate>),
    /// List the rotated keys, with their states and what their old values wait for
    Rotations(rotate::Rotations),
}

pub async fn run(command: Key, session: &Session) -> Result<Report, Failure> {
    match command {
        Key::History(args) => read::history(args, session).await,
        Key::Rollback(args) => write::rollback(args, session).await,
        Key::Rename(args) => write::rename(args, session).await,
        Key::Leaked(args) => leaked::run(args, session).await,
        Key::Rotate(args) => rotate::rotate(*args, session).await,
        Key::Rotations(args) => rotate::list(args, session).await,
    }
}
