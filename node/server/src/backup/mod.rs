//! Backups: one consistent moment of the cluster in one file.
//!
//! [`Draft::take`] copies the state, and [`Draft::write_to`] writes the file, to a disk or to a client.
//! [`verify`] checks that a file is intact and summarizes its contents, without keys or a server. A restore
//! then gets the records from `read`.
//!
//! Every node keeps backups of its own ([`local`]). Schedules write further ones to a [`store`].
//!
//! A restore fills the spare [`slot`] and then switches to it. Restoring another cluster's backup also needs
//! a [`handover`].
//!
//! The file is a gzipped tar, laid out so that Vault's own clients accept it: `meta.json`, `state.bin`,
//! `SHA256SUMS`, and last `SHA256SUMS.sealed`, a MAC under a key of the cluster. `state.bin` holds sealed
//! records and, since a backup may be all that is left, the keyring and the seal that open them: it is worth
//! nothing without the cluster's key shares or one of its automatic seals.
//!
//! The file's format is 3 in all releases, and each skips the parts that it does not know. Files of release
//! 0.1.0 lack the keyring, so they restore only into their own cluster.

pub mod command;
pub(crate) mod config;
mod contents;
mod draft;
mod excerpt;
mod file;
pub mod handover;
pub mod local;
pub mod room;
pub mod routes;
pub mod slot;
pub mod store;
pub mod task;

pub use contents::{Contents, part_of, verify};
pub use draft::{Draft, DraftError, Keep, Moment};
pub use excerpt::Excerpt;
pub use file::{FormatError, Meta, Record, Signed, read, read_record, write, write_record};
