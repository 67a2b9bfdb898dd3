//! `sys/storage/raft/snapshot`: creating backups on request, and restoring them, whole or in part.

mod part;
mod restore;
mod save;
mod upload;

pub use part::restore_part;
pub use restore::restore;
pub use save::save;
