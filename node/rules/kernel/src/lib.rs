//! The lowest layer of Conclave's rules: encrypted records, mounts, leases and due work, and the contract
//! ([`backend`]) that secrets engines and login methods implement.
//!
//! The rules are pure. Nothing here or in the crates on top does IO, knows HTTP, Raft or RocksDB, or asks for the time or for
//! randomness: all of that is an argument. Rules read one [`view::View`] and return a [`plan::Plan`]; the server commits it and then
//! answers. The one exception: the libraries that sign with ECDSA and RSA, pad RSA's ciphertexts and make RSA keys
//! take their randomness from the system.

pub mod backend;
pub mod base62;
pub mod clock_jump;
pub mod cloud_apis;
pub mod context;
pub mod credential;
pub mod crypto;
pub mod detailed_list;
pub mod due;
pub mod effect;
pub mod error;
pub mod event;
pub mod external_call;
pub mod external_change;
pub mod failing;
pub mod fields;
pub mod finding;
pub mod hold;
pub mod ignored_ca;
pub mod import;
pub mod job_queue;
pub mod json_text;
pub mod known_fields;
pub mod lease;
pub mod listing;
pub mod maker;
pub mod mount;
pub mod object;
pub mod outbound;
pub mod paging;
pub mod password_hash;
pub mod plan;
pub mod platform;
pub mod promotion;
pub mod query;
pub mod reference;
pub mod restore;
pub mod scan;
pub mod scram;
pub mod sorted_page;
pub mod stored;
pub mod strict_json;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
pub mod time;
pub mod trash;
pub mod view;
pub mod webhook;
pub mod word_search;

// The names that nearly every rule uses.
pub use backend::Request;
pub use conclave_proto::error_code::ErrorCode;
pub use conclave_proto::harm::{Harm, HarmKind};
pub use conclave_proto::shell;
pub use conclave_schema::Operation;
pub use context::Context;
pub use crypto::Barrier;
pub use error::{Error, Message};
pub use mount::{Mount, MountTable, ResolvedPath};
pub use plan::{Consent, Plan, PlanOutcome, Planned, Reply};
pub use query::Query;
pub use stored::Stored;
pub use view::View;
