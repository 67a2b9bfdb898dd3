//! The background work of backups: making them on schedule, and emptying the spare slot.

mod job;
pub(crate) mod schedule;
pub mod sweep;
