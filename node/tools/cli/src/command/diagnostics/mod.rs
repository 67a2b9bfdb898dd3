//! The commands that look for trouble.

pub mod debug;
pub mod doctor;
pub mod monitor;
