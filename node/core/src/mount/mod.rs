//! Changes to the mount table (`sys/mounts`, `sys/auth`, `sys/remount`), with their consequences for tokens, leases and quotas.

mod auth;
mod change;
pub mod housekeeping;
pub mod protection;
pub mod purged;
mod settings;
#[cfg(test)]
mod tests;
pub mod trash;

pub use self::auth::{disable_auth, enable_auth};
pub use self::change::{disable, enable, import, remount, tune};
