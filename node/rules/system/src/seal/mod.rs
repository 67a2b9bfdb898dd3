//! The seal: the keys that unseal a cluster, and the credentials that are needed before any auth
//! method exists.
//!
//! ```text
//! shares (Shamir) ─┐
//! static key ──────┼─> slot key ─ wraps ─> root key ─ wraps ─> keyring
//! KMS ─────────────┘
//! ```
//!
//! A cluster has one root key and slots that wrap it: one for shares, and one for each automatic seal. In a
//! cluster with automatic seals, the shares are the last resort. All wrapped keys are records of the
//! replicated state, so a node that was away unseals with the current ones. Nothing here keeps a key longer
//! than its caller does.

pub mod ceremony;
pub mod config;
pub mod count;
pub mod handout;
pub mod init;
pub mod join_token;
pub mod keys;
pub mod root_key;
pub mod shamir;
pub mod slot;
#[cfg(test)]
pub(crate) mod testing;
pub mod unseal;
pub mod wrap;

pub use config::{SealConfig, StaticKey};
pub use count::{Reservation, SEALS_RESERVED_AT_ONCE, plan_reservation};
pub use init::{Initialized, Parameters, initialize, replace_shares, with_slot, without_slot};
pub use keys::{load_config, open_barrier, plan_rotation};
pub use shamir::Share;
pub use slot::{NewSlot, Slot};
pub use unseal::{Progress, UnsealProgress};
