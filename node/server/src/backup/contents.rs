//! Which records a backup contains and which of them a restore brings back; and the contents of a backup
//! file.

use std::collections::BTreeMap;
use std::io::Read;
use std::sync::LazyLock;

use conclave_kernel::Barrier;
use conclave_kernel::crypto::{Backup, Kind, Recipient};
use conclave_system::seal::SealConfig;

use super::file::{self, FormatError, Meta, Signed};
use super::slot::Slot;

/// Returns how a backup treats the record at `key`. Returns `None` for records that backups ignore, such as
/// counts, which are computed from the counted records.
pub fn part_of(key: &[u8]) -> Option<Backup> {
    static PARTS: LazyLock<[Option<Backup>; 256]> = LazyLock::new(|| {
        let mut parts = [None; 256];
        for kind in Kind::ALL {
            parts[usize::from(kind.byte())] = Some(kind.lifecycle().backup);
        }
        parts
    });
    PARTS[usize::from(*key.first()?)]
}

/// The contents of a whole file.
pub struct Contents {
    pub meta: Meta,
    /// Number of records by kind, without the keyring and the seal.
    pub records: BTreeMap<&'static str, u64>,
    /// The configuration of the seal that opens the backup. `None` for old backups, which do not contain it.
    pub seal: Option<SealConfig>,
    /// The public key to which another cluster encrypts its own records when it restores this backup.
    pub recipient: Option<Recipient>,
    /// The keyring, wrapped by the root key as the cluster stores it.
    pub keyring: Option<Vec<u8>>,
    /// The sealed table of mounts.
    pub mounts: Option<Vec<u8>>,
    /// The sealed count of encryptions, which every new leader writes.
    pub seal_count: Option<Vec<u8>>,
    pub signed: Signed,
}

impl Contents {
    /// Whether the backup was created by the cluster with these keys, and not modified since.
    pub fn is_by(&self, barrier: &Barrier) -> bool {
        self.signed.is_by(barrier)
    }

    /// Whether the backup can be restored into a cluster other than the one that made it.
    pub fn restores_anywhere(&self) -> bool {
        self.seal.is_some() && self.keyring.is_some() && self.recipient.is_some()
    }

    /// Returns the id of the cluster that made the backup, formatted as in that cluster's API.
    pub fn cluster_id(&self) -> String {
        let id = &self.meta.cluster_id;
        uuid::Uuid::parse_str(id).map_or_else(|_| id.clone(), |id| id.to_string())
    }
}

/// Reads a backup to its end, checks that it is intact, and summarizes its contents. Blocks. Needs no keys
/// and very little memory.
///
/// # Errors
/// [`FormatError`] describes the damage.
pub fn verify(file: impl Read) -> Result<Contents, FormatError> {
    let malformed = |error: conclave_kernel::Error| FormatError::Malformed(error.to_string());

    let mut records = BTreeMap::new();
    let mut seal = None;
    let mut keyring = None;
    let mut mounts = None;
    let mut seal_count = None;
    let mut has_misplaced_key = false;
    let (meta, signed) = file::read(file, &mut |record| {
        // A backup stores each key as the first slot does, whichever slot was in use (see `slot.rs`).
        has_misplaced_key |= Slot::First.key_at(&record.key).is_none();
        if record.key == [Kind::Mounts.byte()] {
            mounts = Some(record.sealed.clone());
        }
        match part_of(&record.key) {
            Some(Backup::Restored(name)) => *records.entry(name).or_default() += 1,
            _ if record.key == [Kind::SealConfig.byte()] => seal = Some(record.sealed),
            _ if record.key == [Kind::Keyring.byte()] => keyring = Some(record.sealed),
            _ if record.key == [Kind::SealCount.byte()] => seal_count = Some(record.sealed),
            _ => {}
        }
        Ok(())
    })?;

    if has_misplaced_key {
        return Err(FormatError::Malformed("a record has a key that does not belong in a backup".to_owned()));
    }

    let seal = seal.map(|seal| SealConfig::from_bytes(&seal)).transpose().map_err(malformed)?;
    let recipient = if meta.recipient.is_empty() {
        None
    } else {
        let bytes = hex::decode(&meta.recipient).map_err(|_| FormatError::Malformed(NO_KEY.to_owned()))?;
        Some(Recipient::from_bytes(&bytes).map_err(malformed)?)
    };
    Ok(Contents { recipient, meta, records, seal, keyring, mounts, seal_count, signed })
}

const NO_KEY: &str = "its public key cannot be read";
