//! The commands that work on a node's files: `operator recover`, `operator recover-root` and `doctor -data-dir`.

pub mod inventory;
pub mod recover;
pub mod recover_root;
