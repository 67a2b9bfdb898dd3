//! Calls to other nodes, and the log and snapshots that are kept for them.

pub(crate) mod catch_up;
pub mod channel;
pub mod dial;
pub mod log_bound;
pub mod network;
pub mod peers;
pub mod rollback_check;
pub(crate) mod transfer;
pub mod wire;
