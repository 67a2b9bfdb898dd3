//! The replicated data: the log, the records, and how entries change them.
//!
//! - [`types`], [`convert`]: openraft's types for Conclave, and their format on disk and network;
//! - [`keyspace`], [`apply`], [`record`], [`expiry`], [`hash`]: the pure rules, without clock,
//!   randomness or IO;
//! - [`store`]: opens data directories; [`disk`]: replaces RocksDB; [`recover`]: recovery from
//!   permanent loss of quorum;
//! - [`log_store`], [`state_machine`], [`snapshot`]: Raft's storage on RocksDB;
//! - [`PendingProposals`]: the outcomes of the transactions that this node proposed;
//! - [`Upkeep`], [`reclaim`]: restore files that are deleted by accident, and free the disk space of deleted data;
//! - [`reader`]: consistent views for all other parts.
//!
//! This crate never sees a path, a secret or an encryption key in clear (invariant I1). Keys contain keyed
//! hashes instead of paths, and values are ciphertext, except for a few without secrets, such as the seal's
//! configuration. The crate prints neither keys nor values.

pub mod apply;
mod batch;
mod blocking;
mod cache_budget;
mod cache_version;
mod change_feed;
mod changed_keys;
mod chunk;
pub mod convert;
mod count;
mod db;
pub mod disk;
mod disk_latency;
pub mod durable;
pub mod error;
pub mod expiry;
mod faulty;
mod file_guard;
mod files;
pub mod format;
pub mod hash;
mod high_water;
mod install;
pub mod keyspace;
mod log_io;
pub mod log_size;
pub mod log_store;
mod log_tail;
pub mod manifest;
pub mod marker;
pub mod model;
#[cfg(test)]
mod model_tests;
mod own_wal;
mod partial;
mod pending_proposals;
pub mod reader;
mod recent_outcomes;
mod recent_stamps;
pub mod reclaim;
pub mod record;
mod record_cache;
pub mod recover;
mod rocks;
mod salvage;
pub mod snapshot;
pub mod snapshot_writer;
mod state;
pub mod state_machine;
pub mod store;
pub mod superseded;
mod synced;
mod torn;
pub mod types;
mod upkeep;
mod wal_padding;
mod watched;

pub use blocking::blocking;
pub use cache_budget::CacheBudget;
pub use change_feed::{Change, ChangeFeed, ChangesMissed, Position};
pub use changed_keys::ChangedKeys;
pub use chunk::{STATE_HASH_INTERVAL_ENTRIES, STATE_HASHES_KEPT};
pub use disk_latency::DiskLatency;
pub use error::StorageError;
pub use files::DirectoryLock;
pub use log_size::LogSize;
pub use log_store::{LatestVote, LogReader, LogStore};
pub use partial::snapshot_file_id;
pub use pending_proposals::{PendingProposals, ProposalHandle, ProposalOutcome, TxnId};
pub use reader::{Cursor, ScrubReport, StateHashAt, StateReader, StateView};
pub use recent_outcomes::Proposal;
pub use record::{Stamp, StoredRecord};
pub use snapshot::{Snapshot, SnapshotChunk, SnapshotData, SnapshotHold};
pub use snapshot_writer::{SnapshotInbox, SnapshotWriter};
pub use state_machine::{Raft, StateMachine};
pub use store::{EPOCH_FILE, Opened, Options, Store};
pub use upkeep::Upkeep;
pub use watched::PrefixWatch;
