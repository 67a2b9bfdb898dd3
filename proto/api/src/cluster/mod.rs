//! Nodes, seals, backups and sites.

pub mod autopilot;
pub mod backup;
pub mod ceremony;
pub mod create;
pub mod init;
pub mod join;
pub mod members;
pub mod node;
pub mod offline;
pub mod seals;
pub mod site;
mod strict;
