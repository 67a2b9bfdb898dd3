//! An encrypted and authenticated file:
//!
//! ```text
//! [format: 1][nonce: 12][AES-256-GCM of the content]
//! ```

use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::rand::{SecureRandom as _, SystemRandom};
use tempfile::NamedTempFile;

const FORMAT: u8 = 1;

/// An encrypted file, which is replaced atomically and readable only by its owner.
pub struct SealedFile {
    path: PathBuf,
    key: LessSafeKey,
    /// Binds the content to its use: with other associated data it cannot be decrypted.
    associated_data: Vec<u8>,
}

impl SealedFile {
    /// Describes the file at `path`. Its content can be read only with the same `key` and `place` that it was
    /// written with. `place` is the associated data of the encryption.
    pub fn new(path: impl Into<PathBuf>, key: &[u8; 32], place: impl Into<Vec<u8>>) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, key).expect("the key has 32 bytes");
        Self { path: path.into(), key: LessSafeKey::new(key), associated_data: place.into() }
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Writes the content, and creates the folder if needed.
    ///
    /// # Errors
    /// The file cannot be written. Its earlier content then stays.
    pub fn write(&self, content: &[u8]) -> io::Result<()> {
        let failed = |_| io::Error::other("it cannot be encrypted");
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(failed)?;
        let mut sealed = content.to_vec();
        let nonce_used = Nonce::assume_unique_for_key(nonce);
        self.key
            .seal_in_place_append_tag(nonce_used, Aad::from(&self.associated_data), &mut sealed)
            .map_err(failed)?;

        let folder = self.path.parent().unwrap_or(Path::new("."));
        fs::create_dir_all(folder)?;
        let mut draft = NamedTempFile::new_in(folder)?;
        draft.write_all(&[&[FORMAT], &nonce[..], &sealed].concat())?;
        draft.persist(&self.path)?;
        Ok(())
    }

    /// Returns the decrypted content, or `None` if the file is missing, damaged, or was written with another
    /// key or place.
    pub fn read(&self) -> Option<Vec<u8>> {
        let mut content = fs::read(&self.path).ok()?;
        let (header, sealed) = content.split_at_mut_checked(1 + NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(header.strip_prefix(&[FORMAT])?).ok()?;
        Some(self.key.open_in_place(nonce, Aad::from(&self.associated_data), sealed).ok()?.to_vec())
    }

    pub fn remove(&self) {
        // The file may not exist.
        let _gone = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_opens_with_its_key_in_its_place_alone() {
        let folder = tempfile::tempdir().unwrap();
        let file = |key: u8, associated_data: &str| {
            SealedFile::new(folder.path().join("a/b"), &[key; 32], associated_data)
        };
        file(1, "x").write(b"canary").unwrap();
        assert_eq!(file(1, "x").read().as_deref(), Some(&b"canary"[..]));
        assert!(file(2, "x").read().is_none() && file(1, "y").read().is_none());
        let content = fs::read(folder.path().join("a/b")).unwrap();
        assert!(!content.windows(6).any(|part| part == b"canary"));
        for length in [0, 1, 12, 13, content.len() - 1] {
            fs::write(folder.path().join("a/b"), &content[..length]).unwrap();
            assert!(file(1, "x").read().is_none(), "cut to {length}");
        }
        file(1, "x").remove();
        file(1, "x").remove();
        assert!(file(1, "x").read().is_none());
    }
}
