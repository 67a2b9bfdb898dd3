//! A file in the data directory that says where the node has last run, and so shows that the directory is a copy.
//!
//! It has its own time of creation, which no copy of a file keeps. A copy of a whole disk keeps that too, but is then
//! on another machine, at another address. These functions block on the disk.

use std::io::{self, Write as _};
use std::path::Path;
use std::time::SystemTime;

use conclave_storage::durable;
use conclave_storage::types::Node as Address;
use serde::{Deserialize, Serialize};

const FILE: &str = "last-run";

#[derive(Serialize, Deserialize)]
pub struct Stamp {
    /// `None` on a file system that does not record it.
    created: Option<SystemTime>,
    machine_id: String,
    pub cluster_addr: String,
    pub api_addr: String,
    /// Whether the file has another time of creation than it says.
    #[serde(skip)]
    is_copied_file: bool,
}

/// Returns what systemd calls this machine, or an empty text in a container.
fn machine_id() -> String {
    std::fs::read_to_string("/etc/machine-id").unwrap_or_default()
}

impl Stamp {
    /// Returns `None` if no stamp can be read, as in the data of an earlier release.
    pub fn load(data_dir: &Path) -> Option<Self> {
        let path = data_dir.join(FILE);
        let stamp: Self = serde_json::from_slice(&std::fs::read(&path).ok()?).ok()?;
        let created = path.metadata().and_then(|file| file.created()).ok();
        Some(Self {
            is_copied_file: stamp.created.zip(created).is_some_and(|(said, found)| said != found),
            ..stamp
        })
    }

    pub fn save(data_dir: &Path, address: Address) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(data_dir)?;
        let created = file.as_file().metadata()?.created().ok();
        let Address { cluster_addr, api_addr, .. } = address;
        let stamp = Self { created, machine_id: machine_id(), cluster_addr, api_addr, is_copied_file: false };
        file.write_all(&serde_json::to_vec(&stamp)?)?;
        file.as_file().sync_all()?;

        let path = data_dir.join(FILE);
        file.persist(&path)?;
        durable::sync_parent(&path)
    }

    /// Whether a node at `address` has been started from a copy. A new address alone shows nothing, since pods get one.
    pub fn shows_copy(&self, address: &Address) -> bool {
        self.is_copied_file || (self.cluster_addr != address.cluster_addr && self.machine_id != machine_id())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_told_from_a_restart_a_rename_and_a_new_address() {
        let at = |cluster_addr: &str| Address { cluster_addr: cluster_addr.to_owned(), ..Address::default() };
        let folders = tempfile::tempdir().unwrap();
        let [first, renamed, copy] = ["first", "renamed", "copy"].map(|name| folders.path().join(name));
        std::fs::create_dir(&first).unwrap();
        Stamp::save(&first, at("n1:8201")).unwrap();
        std::fs::rename(first, &renamed).unwrap();
        let mut stamp = Stamp::load(&renamed).unwrap();
        assert!(!stamp.shows_copy(&at("n1:8201")) && !stamp.shows_copy(&at("other:8201")));

        stamp.machine_id = "another machine".to_owned();
        assert!(!stamp.shows_copy(&at("n1:8201")) && stamp.shows_copy(&at("other:8201")));

        // File times are coarser than the clock.
        std::thread::sleep(std::time::Duration::from_millis(20));
        std::fs::create_dir(&copy).unwrap();
        std::fs::copy(renamed.join(FILE), copy.join(FILE)).unwrap();
        assert_eq!(Stamp::load(&copy).unwrap().shows_copy(&at("n1:8201")), stamp.created.is_some());
    }
}
