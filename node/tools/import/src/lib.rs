//! Imports from Vault and OpenBao, either from a running server or from its storage, and from the clouds'
//! secret stores. Also compares two servers.
//!
//! The *source* is the server that is imported from, which messages call "there". The *target* is this
//! cluster, or "here". A *stored source* is a snapshot or file storage.
//!
//! `job.rs` has the order of the steps. `stored/` makes storage respond as a running server does, so both
//! kinds of source share the steps. This crate reaches the cluster only through the client library. It parses
//! no flags, never prompts the user, and reports no secret.
//!
//! Records and responses are read into structs by `json::lenient`, which never fails: a member that is missing,
//! null or of another type counts as empty. A field is an `Option` where "missing" must differ from "empty",
//! and a `Value` where it is only passed on or has several types. A record that is passed on or compared
//! as a whole stays JSON, so that members which this program does not know are not lost.

mod authorities;
mod batches;
pub mod cloud;
mod cloud_engines;
mod database;
mod engine_items;
mod error;
mod gaps;
mod id_set;
mod identities;
mod identity_batches;
mod ids;
mod importer;
mod job;
mod json;
mod leases;
mod ledger;
mod logins;
mod mfa;
mod mount_paths;
mod mounts;
mod namespaces;
mod offboarded;
mod oidc;
mod policies;
mod policy_names;
mod policy_text;
mod progress;
mod rabbitmq;
mod refusals;
mod remainder;
mod removal;
mod report;
mod responses;
mod routed;
mod secret_ids;
mod secrets;
mod selection;
mod server;
mod settings;
mod stored;
mod sweep;
mod tokens;
mod transit;
mod verdict;
mod verify;

pub use self::importer::journal::forget;
pub use self::job::{Job, check_servers, check_token, refusals_of_server, refusals_of_storage};
pub use self::progress::Progress;
pub use self::refusals::Refusals;
pub use self::report::Report;
pub use self::selection::Selection;
pub use self::server::send;
pub use self::verdict::Verdict;
pub use self::verify::secrets::is_equal;
