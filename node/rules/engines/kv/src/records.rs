//! Addresses, reads and writes the records of an engine.
//!
//! All records of a mount are stored under its uuid, so that all its data is unreachable as soon as the uuid
//! leaves the mount table.

use conclave_kernel::crypto::Kind;
use conclave_kernel::{Barrier, Context, Error, Mount, MountTable};
use conclave_proto::log::Txn;
use conclave_proto::path::SecretPath;
use zeroize::Zeroizing;

/// Maximum number of former paths that a moved secret remembers.
pub(crate) const FORMER_PATHS_MAX: usize = 8;
/// How long a tombstone is kept: over a year, so that it outlasts the backups of a year.
pub(crate) const TOMBSTONE_MS: u64 = 400 * conclave_kernel::time::DAY_MS;

/// A record's key, and the path that is sealed together with its payload.
pub(crate) struct Address {
    pub(crate) key: Vec<u8>,
    pub(crate) path: String,
}

/// A decrypted record.
pub(crate) struct Stored {
    /// The revision that a transaction must require if it was decided from this record.
    pub(crate) revision: u64,
    pub(crate) payload: Zeroizing<Vec<u8>>,
}

impl Address {
    pub(crate) fn new(barrier: &Barrier, kind: Kind, mount_uuid: &str, path: &SecretPath) -> Self {
        Self {
            key: barrier.key(kind, std::iter::once(mount_uuid).chain(path.segments())),
            path: [mount_uuid, "/", path.as_str()].concat(),
        }
    }

    /// Returns the address of one version of a KV v2 secret. The version number is one more path segment.
    pub(crate) fn for_version(barrier: &Barrier, mount_uuid: &str, path: &SecretPath, version: u64) -> Self {
        let number = version.to_string();
        let segments =
            std::iter::once(mount_uuid).chain(path.segments()).chain(std::iter::once(number.as_str()));
        Self {
            key: barrier.key(Kind::KvData, segments),
            path: [mount_uuid, "/", path.as_str(), "/", &number].concat(),
        }
    }
}

/// Extracts the secret's path from the path that its record is sealed with: the inverse of [`Address::new`].
pub(crate) fn secret_path(sealed_path: &str) -> Result<SecretPath, Error> {
    let path = sealed_path.split_once('/').and_then(|(_, path)| SecretPath::parse(path).ok());
    path.ok_or_else(conclave_kernel::stored::unknown)
}

pub(crate) fn read(ctx: &Context<'_>, key: &[u8]) -> Result<Option<Stored>, Error> {
    let Some(record) = ctx.view.get(key)? else { return Ok(None) };
    let opened = ctx.barrier.open(key, &record.sealed)?;
    Ok(Some(Stored { revision: record.revision, payload: opened.payload }))
}

/// Seals `payload`, and adds its write to `txn`.
///
/// # Errors
/// [`Error::TooLarge`] if the sealed record has more than [`conclave_proto::wire::RECORD_BYTES_MAX`] bytes.
pub(crate) fn put(
    ctx: &mut Context<'_>,
    txn: &mut Txn,
    address: &Address,
    payload: &[u8],
) -> Result<(), Error> {
    let sealed = ctx.barrier.seal(&address.key, &address.path, payload, ctx.rng)?;
    txn.put(address.key.clone(), sealed);
    Ok(())
}

/// Finds a mount by its uuid, even in the trash. A mount whose restore is incomplete is not returned.
pub(crate) fn find_mount(table: &MountTable, uuid: &str) -> Option<Mount> {
    let trashed =
        || table.trashed.iter().find(|trashed| trashed.record.uuid == uuid && !trashed.is_incomplete);
    let live = table.iter().find(|mount| mount.uuid() == uuid).cloned();
    live.or_else(|| trashed().map(|trashed| table.mount_of(trashed.record.clone())))
}
