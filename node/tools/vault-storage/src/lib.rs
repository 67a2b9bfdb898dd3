//! Reads a Raft snapshot or the file storage of Vault or OpenBao, for an owner who can unseal it.
//!
//! ```text
//! sealed                 the input before its keys are known; opening verifies it
//! store                  one namespace of it, decrypted as it is read
//! snapshot, folder       the two forms of input
//! mounts, namespaces     Vault's tables
//! barrier, seal, shares  the keys of entries, of the keyring, and of the root key
//! table, entry           the sorted copy on disk; values and their compression
//! ```
//!
//! The input is read once, into a temporary copy. So what is imported is what was verified, and memory does not grow with it.

mod barrier;
mod entry;
mod folder;
mod mounts;
mod namespaces;
mod seal;
mod sealed;
mod shares;
mod snapshot;
mod store;
mod table;
pub mod testing;
#[cfg(windows)]
mod windows;

pub use crate::entry::{Entry, Timestamp};
pub use crate::mounts::Mount;
pub use crate::namespaces::Namespace;
pub use crate::seal::{Blob, KeyInfo, Seal, SealConfig, Unwrap};
pub use crate::sealed::Sealed;
pub use crate::shares::{ShareError, Shares};
pub use crate::store::{Keys, Origin, Scan, Store};

pub type Bytes = zeroize::Zeroizing<Vec<u8>>;

/// Says why the input cannot be read, and what to do. The message may name a storage key, which the input has
/// in clear, but never a value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Error(pub String);

impl Error {
    fn of_entry(key: &str, why: &str) -> Self {
        Self(format!("the stored entry {key} {why}"))
    }

    fn missing(key: &str) -> Self {
        Self(format!("{key} is missing: this is not the whole storage of an initialized Vault or OpenBao"))
    }
}

#[cfg(test)]
mod tests;
