//! A secret with all its versions, as it is copied, moved and kept in the trash.

use std::collections::BTreeMap;

use conclave_kernel::{Context, Error};
use zeroize::Zeroizing;

/// Maximum size of all versions together, in bytes, because they are written in one transaction.
pub(crate) const BYTES_MAX: usize = 16 * 1024 * 1024;
/// Number of bytes that take as long to decrypt and encrypt as one record takes to read.
const BYTES_PER_STEP: usize = 1_024;

#[derive(Default)]
pub(crate) struct WholeSecret {
    /// The payload of KV v2's metadata record. `None` for a KV v1 secret, whose value counts as version 1.
    pub(crate) metadata: Option<Zeroizing<Vec<u8>>>,
    /// The JSON text of each version that is not destroyed.
    pub(crate) versions: BTreeMap<u64, Zeroizing<Vec<u8>>>,
    /// The size of all versions together.
    pub(crate) bytes: usize,
    /// The secret's rotation, as JSON text. Only the trash keeps it: a copy is not rotated.
    pub(crate) rotation: Option<Zeroizing<String>>,
    /// The placeholders of the guarded keys that the secret owns. Empty for a secret from the trash.
    pub(crate) placeholders: Vec<String>,
    /// For a secret that is being moved, its former path below the mount.
    pub(crate) moved_from: Option<String>,
}

impl WholeSecret {
    /// Adds a version, and refuses if all versions together become too large.
    pub(crate) fn add(
        &mut self,
        ctx: &Context<'_>,
        number: u64,
        text: Zeroizing<Vec<u8>>,
    ) -> Result<(), Error> {
        self.bytes += text.len();
        if self.bytes > BYTES_MAX {
            return Err(Error::TooLarge(format!(
                "the versions of a secret have more than {} MiB together, which is too much to copy or move, also \
                 into the trash: destroy old versions first, or delete it with -purge",
                BYTES_MAX >> 20
            )));
        }

        ctx.view.spend(1 + text.len() / BYTES_PER_STEP)?;
        self.versions.insert(number, text);
        Ok(())
    }
}
