//! `sys/storage/raft/snapshot`: creating backups on request, and restoring them, whole or in part.

mod earlier_release;
pub mod files;
pub mod local;
mod part;
mod restore;
mod save;
mod staging;
pub(crate) mod table;
mod undo;
mod upload;

pub use earlier_release::merge_after_earlier_release;
pub use part::restore_part;
pub use restore::{Variant, restore};
pub use save::{answer_with, save};
