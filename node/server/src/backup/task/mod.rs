//! The background work of backups: making them on schedule and every day, and emptying the spare slot.

mod job;
pub(crate) mod local;
pub(crate) mod schedule;
pub mod sweep;
