//! The commands that diagnose problems of a node or a cluster.

pub mod debug;
pub mod doctor;
pub mod monitor;
