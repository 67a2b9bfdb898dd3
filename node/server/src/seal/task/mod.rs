//! The background work of the seal: unsealing the node by its automatic seals, or by a peer.

pub(crate) mod seals;
pub(crate) mod unseal;
