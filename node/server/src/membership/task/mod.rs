//! The background work of membership: finding or founding a cluster, the autopilot, and keeping addresses and
//! certificates current.

pub(crate) mod autopilot;
pub(crate) mod certificates;
pub(crate) mod formation;
pub(crate) mod initialize;
pub(crate) mod introductions;
pub(crate) mod replica;
