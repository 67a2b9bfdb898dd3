//! The agent's encrypted cache on disk, in partitions that each have a key of their own.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use aws_lc_rs::hmac;
use conclave_client::{OfflineCache, Secret};
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;
use tempfile::NamedTempFile;

use crate::cache::{Partition, Persistence};

/// A cache that cannot be read on another machine, or without the key in its folder.
pub struct DiskCache {
    key: hmac::Key,
    answers: OfflineCache,
}

impl DiskCache {
    /// Reads the key in this folder, or creates one if there is none. Age limits are left to `Cache`, which
    /// has a limit for each path.
    pub fn open(folder: &Path) -> Result<Self, Failure> {
        let path = folder.join("key");
        let fault = |error: io::Error| Failure::local(format!("{}: {error}", path.display()));
        let key = match std::fs::read(&path) {
            Ok(key) => key,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                std::fs::create_dir_all(folder).map_err(fault)?;
                let key: [u8; 32] = rand::random();
                write_key(folder, &path, &key).map_err(fault)?;
                key.to_vec()
            }
            Err(error) => return Err(fault(error)),
        };

        // The machine ID makes a copy of the folder useless elsewhere. A container may have none.
        let machine = std::fs::read("/etc/machine-id").unwrap_or_default();
        let root = hmac::Key::new(hmac::HMAC_SHA256, &key);
        let key = hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&root, &machine).as_ref());
        Ok(Self { key, answers: OfflineCache::new(folder.join("answers"), Duration::MAX) })
    }

    /// Derives a key for another purpose.
    pub fn key_for(&self, purpose: &str) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&self.key, purpose.as_bytes()).as_ref())
    }

    /// Returns the partition for clients with this token.
    pub fn of_token(&self, token: &str) -> OfflineCache {
        self.part(&format!("token {token}"))
    }

    /// Returns the partitions for a login and its answers. The login has its own partition, which survives
    /// when the answers are dropped.
    pub fn of_login(&self, identity: &str) -> Persistence {
        let login = Some(Partition::Disk(self.part(&format!("login {identity}"))));
        Persistence { login, ..Persistence::of_answers(Some(self.part(&format!("agent {identity}")))) }
    }

    /// Returns the partition whose key is derived from `owner`.
    pub fn part(&self, owner: &str) -> OfflineCache {
        self.answers.for_owner(Secret::new(hex::encode(hmac::sign(&self.key, owner.as_bytes()))))
    }
}

/// Writes the key atomically and durably. The file keeps the permissions of a temporary file, so other users cannot read it.
fn write_key(folder: &Path, path: &Path, key: &[u8]) -> io::Result<()> {
    let folder = if folder.as_os_str().is_empty() { Path::new(".") } else { folder };
    let mut draft = NamedTempFile::with_prefix_in(".agent-", folder)?;
    draft.write_all(key)?;
    draft.as_file().sync_all()?;
    draft.persist(path)?;
    platform::sync_folder(folder)
}

/// Loads a list of items that must be renewed after a restart. A missing or unreadable list is empty.
pub fn load_list(partition: Option<&OfflineCache>, name: &[u8]) -> Vec<String> {
    let kept = partition.and_then(|partition| partition.find(name));
    kept.and_then(|kept| serde_json::from_slice(&kept.content).ok()).unwrap_or_default()
}

/// Stores a list for [`load_list`]. A failure is only logged.
pub fn save_list(partition: Option<OfflineCache>, name: &[u8], items: impl IntoIterator<Item = String>) {
    let Some(partition) = partition else { return };
    if let Err(error) = partition.keep(name, serde_json::Value::from_iter(items).to_string().as_bytes()) {
        warn!("Renewals would not resume after a restart: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_read_by_its_agent_on_its_machine_alone() {
        let folder = tempfile::tempdir().unwrap();
        let open = || DiskCache::open(folder.path()).unwrap();
        open().of_token("s.a").keep(b"q", b"answer").unwrap();
        assert_eq!(open().of_token("s.a").find(b"q").unwrap().content, b"answer");
        assert!(open().of_token("s.b").find(b"q").is_none());
        std::fs::remove_file(folder.path().join("key")).unwrap();
        assert!(open().of_token("s.a").find(b"q").is_none());
    }
}
