//! The commands that prevent mistakes, and undo them.

pub mod history;
pub mod protect;
pub mod trash;
