//! The requests that seal and unseal a node, and that change its keys and seals.

pub mod keys;
pub mod peer_unseal;
pub mod root_key;
pub mod seals;
pub mod shown_shares;
pub mod strict_mode;
pub(crate) mod table;
pub mod unseal;
