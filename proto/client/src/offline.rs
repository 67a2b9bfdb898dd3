//! The last answers to reads, for the time when no node responds.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use aws_lc_rs::hmac;
use conclave_proto::secret::Secret;

use crate::sealed_file::SealedFile;

/// Answers to reads, kept encrypted on disk: [`Builder::offline_cache`](crate::Builder::offline_cache).
///
/// An answer can be read only with the token that requested it or, after [`OfflineCache::for_owner`], with the owner's secret. It is
/// removed as soon as a node refuses the read. The files reveal neither secrets nor their paths.
#[derive(Clone)]
pub struct OfflineCache {
    folder: Arc<PathBuf>,
    age_max: Duration,
    owner: Option<Secret<String>>,
}

/// An answer from the cache.
pub struct Kept {
    pub content: Vec<u8>,
    /// The time since it was stored.
    pub age: Duration,
}

impl OfflineCache {
    /// Creates a cache in `folder`. Answers that are older than `age_max` are not used.
    pub fn new(folder: impl Into<PathBuf>, age_max: Duration) -> Self {
        Self { folder: Arc::new(folder.into()), age_max, owner: None }
    }

    /// Returns a cache in the same folder whose answers belong to the programs that know `secret`, whatever
    /// their tokens are.
    #[must_use]
    pub fn for_owner(&self, secret: Secret<String>) -> Self {
        Self { owner: Some(secret), ..self.clone() }
    }

    /// The same cache with another maximum age.
    #[must_use]
    pub fn with_age_max(&self, age_max: Duration) -> Self {
        Self { age_max, ..self.clone() }
    }

    /// Returns this cache if it has an owner, and otherwise the cache that `token` owns. Returns `None` if
    /// there is neither an owner nor a token.
    pub(crate) fn for_token(&self, token: Option<&str>) -> Option<Self> {
        if self.owner.is_some() {
            return Some(self.clone());
        }
        Some(self.for_owner(Secret::new(token?.to_owned())))
    }

    /// Stores an answer under `question`. Does nothing if the cache has no owner.
    pub fn keep(&self, question: &[u8], content: &[u8]) -> std::io::Result<()> {
        let Some(file) = self.file(question) else { return Ok(()) };
        file.write(&[&now_s().to_be_bytes()[..], content].concat())
    }

    /// Returns the answer that is stored under `question`, unless it is too old.
    pub fn find(&self, question: &[u8]) -> Option<Kept> {
        let stored = self.file(question)?.read()?;
        let (stored_at, content) = stored.split_first_chunk()?;
        let age = Duration::from_secs(now_s().saturating_sub(u64::from_be_bytes(*stored_at)));
        (age <= self.age_max).then(|| Kept { content: content.to_vec(), age })
    }

    /// Removes the answer that is stored under `question`.
    pub fn forget(&self, question: &[u8]) {
        if let Some(file) = self.file(question) {
            file.remove();
        }
    }

    /// Removes all answers of this owner.
    pub fn forget_all(&self) {
        if let Some((_, folder)) = self.owner() {
            // The folder may not exist.
            let _gone = std::fs::remove_dir_all(folder);
        }
    }

    /// Returns the owner's root key and folder. File names and the encryption key are derived from the root key.
    fn owner(&self) -> Option<(hmac::Key, PathBuf)> {
        let root = hmac::Key::new(hmac::HMAC_SHA256, self.owner.as_ref()?.expose().as_bytes());
        let name = hmac::sign(&root, b"conclave offline cache: owner");
        Some((root, self.folder.join(hex(&name.as_ref()[..16]))))
    }

    /// Returns the file for the answer to `question`, or `None` if the cache has no owner.
    fn file(&self, question: &[u8]) -> Option<SealedFile> {
        let (root, folder) = self.owner()?;
        let name = hmac::sign(&root, &[b"conclave offline cache: question ", question].concat());
        let name = hex(&name.as_ref()[..16]);
        let key = hmac::sign(&root, b"conclave offline cache: answers");
        let key = key.as_ref().try_into().expect("an HMAC has 32 bytes");
        Some(SealedFile::new(folder.join(&name), key, name))
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn now_s() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_secs())
}

/// Shows no secret.
impl std::fmt::Debug for OfflineCache {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OfflineCache").field("folder", &self.folder).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_for_its_owner_and_its_question() {
        let folder = tempfile::tempdir().unwrap();
        let cache = OfflineCache::new(folder.path(), Duration::from_secs(60));
        let [one, two] = ["one", "two"].map(|owner| cache.for_owner(Secret::new(owner.to_owned())));
        one.keep(b"a", b"answer").unwrap();
        one.keep(b"b", b"other").unwrap();
        assert_eq!(one.find(b"a").unwrap().content, b"answer");
        assert!(two.find(b"a").is_none() && cache.find(b"a").is_none());
        let file = |question: &[u8]| one.file(question).unwrap().path().to_owned();
        std::fs::rename(file(b"b"), file(b"a")).unwrap();
        assert!(one.find(b"a").is_none(), "the answer to another question");
        one.keep(b"a", b"answer").unwrap();
        one.forget(b"a");
        assert!(one.find(b"a").is_none());
        one.keep(b"a", b"answer").unwrap();
        one.forget_all();
        assert!(one.find(b"a").is_none());
    }

    #[test]
    fn an_answer_that_is_too_old_is_not_used() {
        let folder = tempfile::tempdir().unwrap();
        let cache =
            OfflineCache::new(folder.path(), Duration::from_secs(60)).for_owner(Secret::new("o".into()));
        let stored_at = now_s() - 30;
        cache.file(b"a").unwrap().write(&[&stored_at.to_be_bytes()[..], b"x"].concat()).unwrap();
        assert!(cache.find(b"a").unwrap().age >= Duration::from_secs(30));
        assert!(cache.with_age_max(Duration::from_secs(10)).find(b"a").is_none());
    }
}
