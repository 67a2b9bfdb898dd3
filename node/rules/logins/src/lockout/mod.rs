//! Locks a name out after repeated wrong passwords. All methods that take a password use this module.
//!
//! AppRole has no lockout: its secret IDs cannot be guessed, and a lockout would let any client stop a
//! service.

pub mod failures;
pub mod locked;
