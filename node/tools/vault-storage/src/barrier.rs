//! Decrypts the entries that Vault's barrier has encrypted. An entry consists of the term of its key (4
//! bytes), a version (1 byte), and AES-GCM ciphertext, which version 2 binds to the storage key.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::aead::LessSafeKey;
use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::seal::{ROOT_KEY, Seal, cipher, decrypt};
use crate::{Bytes, Error};

pub const KEYRING: &str = "core/keyring";
/// The folders with the data of mounts. An entry here that does not have the barrier's form is damaged.
/// Elsewhere, servers also write in clear: seals, locks, Raft's non-voters and chunks, and probes.
const MOUNT_FOLDERS: [&str; 3] = ["auth/", "logical/", "sys/"];
/// The one entry in these folders that is in clear: a copy of the UI's headers, which a sealed server sends.
const UI_HEADERS_COPY: &str = "sys/uiconfig_plaintext";
/// Maximum number of slashes in a path that are tried as a double slash, if the entry cannot be decrypted under
/// the path as it is.
const SLASHES_MAX: usize = 16;
const WRONG_SHARES: &str = "the key shares do not open it: at least one is wrong, is of another server, or was \
                            replaced by a rekey. Use those that unsealed the server when this copy was made";

pub struct Keyring {
    /// The encryption keys, by their terms.
    keys: BTreeMap<u32, LessSafeKey>,
    /// The parent's keyring, if this is the keyring of a namespace with its own seal. The parent's keys
    /// encrypt that seal's configuration, which must be readable while the namespace is sealed.
    parent: Option<Arc<Keyring>>,
    /// A secret derived from the oldest key. It is the same in all copies of a server's storage, because
    /// rotations and rekeys keep that key.
    pub fingerprint_key: Zeroizing<[u8; 32]>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredKeyring {
    keys: Vec<StoredKey>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StoredKey {
    term: u32,
    value: Zeroizing<String>,
}

fn decoded(text: &str) -> Option<Bytes> {
    STANDARD.decode(text).ok().map(Bytes::new)
}

impl Keyring {
    /// Builds a keyring that has only `key`, at term 1. The root key encrypts the stored keyring in this way.
    pub fn of_one(key: &[u8]) -> Self {
        let mut fingerprint_key = Zeroizing::new([0; 32]);
        fingerprint_key.copy_from_slice(
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), b"conclave/import-fingerprint").as_ref(),
        );
        Self {
            keys: cipher(key).map(|cipher| (1, cipher)).into_iter().collect(),
            parent: None,
            fingerprint_key,
        }
    }

    pub fn with_parent(self, parent: Arc<Self>) -> Self {
        Self { parent: Some(parent), ..self }
    }

    /// Recovers the root key with the seal, and decrypts the stored keyring with it. `keyring` is the value
    /// stored at `path`, and `root_key` is the value stored at [`ROOT_KEY`].
    pub fn unseal(seal: &Seal, path: &str, keyring: &[u8], root_key: Option<&[u8]>) -> Result<Self, Error> {
        let open = |key: &[u8]| Self::of_one(key).decrypt(path, keyring);
        let opened = match (seal, root_key.map(|bytes| seal.open(bytes))) {
            (_, Some(Ok(list))) => {
                let list: Vec<Zeroizing<String>> = serde_json::from_slice(&list).unwrap_or_default();
                list.first().and_then(|key| open(&decoded(key)?))
            }
            // Key shares from before Vault 1.3 combine directly to the root key. They stay in use until a rekey
            // replaces them.
            (Seal::Shares(key), _) => Some(open(key).ok_or_else(|| Error(WRONG_SHARES.to_owned()))?),
            (_, Some(Err(why))) => return Err(Error(format!("the seal does not open it: {why}"))),
            (_, None) => return Err(Error::missing(ROOT_KEY)),
        };

        let parse = |json: Bytes| {
            let keys = serde_json::from_slice::<StoredKeyring>(&json).ok()?.keys;
            let oldest = decoded(&keys.iter().min_by_key(|key| key.term)?.value)?;
            let keys = keys.iter().map(|key| Some((key.term, cipher(&decoded(&key.value)?)?)));
            Some(Self { keys: keys.collect::<Option<_>>()?, ..Self::of_one(&oldest) })
        };
        opened.and_then(parse).ok_or_else(|| Error::of_entry(path, "is damaged: use another copy"))
    }

    /// Decrypts the value stored at `path`. `key` is the same path, relative to its namespace. Returns an
    /// empty value for the keyring, and for entries that the barrier does not encrypt.
    pub fn open(&self, path: &str, key: &str, value: &[u8]) -> Result<Bytes, Error> {
        let is_encrypted = matches!(value, [0, _, _, _, 1 | 2, ..]);
        let may_be_clear =
            key == UI_HEADERS_COPY || !MOUNT_FOLDERS.iter().any(|folder| key.starts_with(folder));
        if key == KEYRING || (may_be_clear && !is_encrypted) {
            return Ok(Bytes::default());
        }

        // A file's name does not show that its key had a slash at the end, or two in a row. The ciphertext is
        // bound to the exact key, so those spellings are tried too.
        let respelled = || {
            let mut places = path.match_indices('/').map(|(at, _)| at).take(SLASHES_MAX).chain([path.len()]);
            places.find_map(|at| self.decrypt(&format!("{}/{}", &path[..at], &path[at..]), value))
        };

        let by_parent = || {
            if !key.starts_with("core/") {
                return None;
            }
            self.parent.as_ref()?.decrypt(path, value)
        };

        self.decrypt(path, value).or_else(by_parent).or_else(respelled).ok_or_else(|| {
            Error::of_entry(
                path,
                "cannot be decrypted, so it is damaged or was altered: use another copy, or remove the entry if \
                 the old server cannot read it either",
            )
        })
    }

    fn decrypt(&self, path: &str, value: &[u8]) -> Option<Bytes> {
        let (term, rest) = value.split_first_chunk()?;
        let cipher = self.keys.get(&u32::from_be_bytes(*term))?;
        match rest.split_first()? {
            (1, sealed) => decrypt(cipher, b"", sealed),
            (2, sealed) => decrypt(cipher, path.as_bytes(), sealed),
            _ => None,
        }
    }
}
