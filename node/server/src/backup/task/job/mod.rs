//! Scheduled backups.
//!
//! ```text
//! run:      one backup: written, read back, verified, and only then may older ones go
//! store:    what a job asks of the place for its files
//! folder:   a folder of this node, or one that it shares
//! s3:       a bucket; `request` signs, sends and repeats
//! ```
//!
//! `conclave_system::backup_schedule::status` decides which node makes a backup, and when. `backup/task/schedule.rs`
//! acts on that decision.

mod folder;
mod request;
mod run;
mod s3;
mod store;

pub use self::run::{Job, Stop};
