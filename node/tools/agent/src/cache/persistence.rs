//! Where a login and its answers are kept for the next start.

use std::collections::BTreeMap;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use conclave_client::{Kept, OfflineCache};
use tokio::sync::watch;

use super::answer::Answer;

/// Records in memory, which another task copies to durable storage.
pub type Mirror = watch::Sender<BTreeMap<String, Mirrored>>;

pub struct Mirrored {
    pub content: Vec<u8>,
    /// Whether the record was read or written since the agent started.
    pub is_used: bool,
}

/// The records of one owner.
#[derive(Clone)]
pub enum Partition {
    Disk(OfflineCache),
    Mirror { mirror: Mirror, owner: String },
}

impl Partition {
    pub fn keep(&self, name: &[u8], content: &[u8]) -> std::io::Result<()> {
        match self {
            Self::Disk(disk) => disk.keep(name, content),
            Self::Mirror { mirror, owner } => {
                mirror.send_modify(|records| {
                    records.insert(key(owner, name), Mirrored { content: content.to_vec(), is_used: true });
                });
                Ok(())
            }
        }
    }

    pub fn find(&self, name: &[u8]) -> Option<Kept> {
        match self {
            Self::Disk(disk) => disk.with_age_max(Duration::MAX).find(name),
            Self::Mirror { mirror, owner } => {
                let mut found = None;
                mirror.send_if_modified(|records| {
                    if let Some(record) = records.get_mut(&key(owner, name)) {
                        record.is_used = true;
                        found = Some(Kept { content: record.content.clone(), age: Duration::ZERO });
                    }
                    false
                });
                found
            }
        }
    }

    pub fn forget(&self, name: &[u8]) {
        match self {
            Self::Disk(disk) => disk.forget(name),
            Self::Mirror { mirror, owner } => {
                mirror.send_if_modified(|records| records.remove(&key(owner, name)).is_some());
            }
        }
    }

    pub fn forget_all(&self) {
        match self {
            Self::Disk(disk) => disk.forget_all(),
            Self::Mirror { mirror, owner } => {
                let prefix = fingerprint(owner.as_bytes());
                mirror.send_modify(|records| records.retain(|key, _| !key.starts_with(&prefix)));
            }
        }
    }
}

/// Returns the key of a record in a mirror. All keys of one owner have the same prefix.
fn key(owner: &str, name: &[u8]) -> String {
    format!("{}.{}", fingerprint(owner.as_bytes()), fingerprint(name))
}

/// Returns the first 16 bytes of the SHA-256 hash, in hex.
pub fn fingerprint(bytes: &[u8]) -> String {
    hex::encode(&digest(&SHA256, bytes).as_ref()[..16])
}

/// The stores for a login and its answers. Data whose store is `None` is kept in memory only.
#[derive(Clone, Default)]
pub struct Persistence {
    pub login: Option<Partition>,
    /// Credentials that were issued to the owner of this cache.
    pub issued: Option<Partition>,
    /// Answers that can be read again, and are needed only during an outage.
    pub reads: Option<OfflineCache>,
}

impl Persistence {
    /// Stores all answers in one partition, and stores no login.
    pub fn of_answers(disk: Option<OfflineCache>) -> Self {
        Self { login: None, issued: disk.clone().map(Partition::Disk), reads: disk }
    }

    /// Returns the store for this answer, or `None` if the answer is kept in memory only.
    pub(super) fn partition(&self, answer: &Answer) -> Option<Partition> {
        if !answer.is_read() {
            return self.issued.clone();
        }

        match &self.reads {
            Some(reads) => Some(Partition::Disk(reads.clone())),
            // An answer with countdown fields must be stored somewhere. After a restart it shows that only the
            // countdown has changed, and not the secret.
            None if answer.counts_down => self.issued.clone(),
            None => None,
        }
    }

    fn partitions(&self) -> impl Iterator<Item = Partition> {
        self.issued.clone().into_iter().chain(self.reads.clone().map(Partition::Disk))
    }

    pub fn find(&self, name: &[u8]) -> Option<Kept> {
        self.partitions().find_map(|partition| partition.find(name))
    }

    pub fn forget(&self, name: &[u8]) {
        self.partitions().for_each(|partition| partition.forget(name));
    }

    pub fn forget_answers(&self) {
        self.partitions().for_each(|partition| partition.forget_all());
    }
}
