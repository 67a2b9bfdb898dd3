//! Tokens: creates, looks up, renews and revokes them.
//!
//! A token's record does not contain the token. It is stored under a keyed hash of it, encrypted like any
//! other; reading the disk reveals neither tokens nor how many belong to one holder. A token is
//! valid as long as its record and those of all its ancestors exist, so revoking a token revokes
//! its descendants in the same write. Their records are deleted afterwards ([`clear`]). A login's token
//! also needs its user or role ([`account`]). A batch
//! token has no record: its text contains its properties, encrypted. Every use looks the records up
//! and passes their revisions on, so that a transaction that depends on a token conflicts if the
//! token was revoked meanwhile (I7).
//!
//! Creating or renewing a token also requires the mount table, which has the lifetimes, and creating one by a
//! role requires the role. The uses of a token with `num_uses` are counted in the request's own transaction,
//! so two nodes that take the last use conflict.
//!
//! Every node refuses a token from its expiry time on, whether its records still exist or not. Storage
//! deletes up to 256 expired records before each log entry. Without writes, the leader notices them within
//! 0.2 seconds, and proposes an empty entry.

pub mod account;
mod acl_cache;
pub mod ancestry;
mod batch;
pub mod clear;
pub(crate) mod create;
pub mod credentials;
pub mod cubbyhole;
pub(crate) mod entry;
mod envelope;
mod granted;
pub(crate) mod identify;
pub mod imported;
pub mod lease;
mod limits;
pub mod live;
pub(crate) mod lookup;
mod method;
pub mod mount_root;
pub mod narrow;
pub(crate) mod profile;
mod record_types;
pub(crate) mod renew;
pub(crate) mod replaced;
pub(crate) mod revoke;
pub mod role;
pub mod role_api;
pub(crate) mod root;
mod shared;
pub mod store;
mod text;
pub mod tidy;
mod wrapping;

pub use acl_cache::{acl_of, check_rules};
pub use batch::BATCH_TOKEN_BYTES_MAX;
pub use create::{Created, Creation, Creator, plan_create};
pub use entry::{Imported, LoginOrigin, TokenEntry, TokenKind};
pub use identify::{Identified, TOKEN_BYTES_MAX, TokenCaches, identify};
pub use limits::{Breadth, Limits};
pub use lookup::{AuditDetails, AuthBlock, LookupData};
pub use method::Method;
pub use profile::{caller_of, load_caller};
pub use record_types::RECORD_TYPES;
pub use renew::{Renewed, plan_renew};
pub use revoke::{end_all, end_invalid, plan_revoke, plan_revoke_once, plan_revoke_orphan};
pub use role_api::has_role;
pub use root::{plan_recovered_root_token, plan_root_token};
pub use store::{
    StoredToken, accessor_in, accessor_of, accessors, find, find_by_accessor, find_token, public_id,
    token_key,
};
pub use text::{TOKEN_CHARACTERS, one_time_password};
pub use wrapping::plan_wrapping_token;
