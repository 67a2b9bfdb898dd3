//! `sys/storage/raft/snapshot`: creating backups on request, and restoring them, whole or in part.

mod earlier_release;
mod part;
mod restore;
mod save;
mod staging;
pub(crate) mod table;
mod upload;

pub use earlier_release::merge_after_earlier_release;
pub use part::restore_part;
pub use restore::{Variant, drop_kept_state, read_kept_state, restore, undo};
pub use save::{answer_with, save};
