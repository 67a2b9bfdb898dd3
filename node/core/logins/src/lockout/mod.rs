//! Locks a name out after wrong passwords, for all methods that take one.

pub mod failures;
pub mod locked;
