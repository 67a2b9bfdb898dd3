//! Locks a name out after repeated wrong passwords. All methods that take a password use this module.

pub mod failures;
pub mod locked;
