//! The contract of backends: the secrets engines and login methods that handle requests below a mount.
//!
//! ```text
//! MountTable::resolve(path) -> (mount, rest) -> the Endpoint that matches rest -> policies, unless it is open
//!     -> its handler(ctx, mount, Request) -> PlanOutcome: a Reply, or an Effect whose result it needs first
//! ```
//!
//! A backend neither commits a transaction nor reads a clock. Its errors may name a role or another object, but
//! never contain a secret.
//!
//! A plan requires the revisions of all records that it was decided from, including the mount table, so that
//! no write lands in a mount that is gone (I7).
//!
//! `node/docs/internals/engines.md` shows step by step how to add an engine.

pub mod endpoint;
mod engine;
pub mod importable;
pub mod mfa_codes;
pub mod read_rights;
mod record_type;
mod registry;
mod request;

pub use self::endpoint::Endpoint;
pub use self::engine::{Engine, Leases, NextRotation, PathRule, Schedule, StaticCredentials};
pub use self::record_type::{Class, RecordIndex, RecordRange, RecordType, RecordTypes, ReferencesFn};
pub use self::record_type::{Kept, Replay};
pub use self::registry::Engines;
pub use self::request::Request;
pub use conclave_schema::field as schema;
