//! Invariants that hold after every fault, and that no client could check: one file each.

pub mod audit_logs;
pub mod external_users;
pub mod secrecy;
pub mod serves;
pub mod states;
