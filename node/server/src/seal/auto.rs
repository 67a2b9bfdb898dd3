//! The automatic seals of a node's configuration: static keys, and keys in a KMS.
//!
//! Each seal wraps and unwraps a key of 32 bytes. Nothing that a KMS returns is trusted: a newly wrapped slot
//! key is unwrapped again as a check, and an unwrapped slot key must open a root key that matches the
//! cluster's commitment.
//!
//! A key file is read anew for each use.

use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use conclave_faults::{Bug, planted};
use conclave_kernel::Barrier;
use conclave_kernel::crypto::Keyring;
use conclave_kernel::crypto::{
    ClusterId, KEY_BYTES, NONCE_BYTES, RootKey, cipher, decrypt_in_place, derive_key, encrypt_in_place,
    random_key,
};
use conclave_kernel::ignored_ca::IgnoredCa;
use conclave_kms::{Kms, Wrapped};
use conclave_proto::secret::Secret;
use conclave_proto::text_file;
use conclave_system::seal::slot::STATIC;
use conclave_system::seal::{NewSlot, SealConfig, Slot, StaticKey};
use conclave_vault_storage::{Blob, Bytes};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use zeroize::Zeroizing;

use crate::backup::Contents;

/// The most bytes that are read from a key file. Every encoding of a key is shorter.
const KEY_FILE_BYTES_MAX: usize = 4096;
/// How long before a seal's token expires the warnings about it begin.
const TOKEN_WARNING: Duration = Duration::from_secs(14 * 86_400);
pub const TOKEN_REMEDY: &str = "Give the seal an orphan token with a period and no explicit maximum. If an agent \
    replaces its token_file, set disable_renewal";

type Key = Secret<[u8; KEY_BYTES]>;

/// Why a seal does not work. Holds no secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SealError {
    #[error("it is not in this node's configuration: add its seal block or key file, and restart the node")]
    NotConfigured,
    /// The key file cannot be read, or the KMS fails or refuses.
    #[error("{0}")]
    Unavailable(String),
    #[error("{0}")]
    WrongKey(&'static str),
}

const WRONG_STATIC_KEY: SealError =
    SealError::WrongKey("the static key is wrong: this cluster is sealed by another one");
const WRONG_ANSWER: SealError = SealError::WrongKey(
    "the KMS returned a different key than the one that it wrapped: check the seal's address and key",
);

/// A static key or a key in a KMS.
#[derive(Debug, Clone)]
pub struct Seal {
    name: String,
    is_disabled: bool,
    keys: Arc<Keys>,
}

#[derive(Debug)]
enum Keys {
    /// The key of the setting `seal_key_file`. Its slot is direct: this key itself serves as the slot key.
    File(KeySource),
    Static {
        id: String,
        current: KeySource,
        previous: Option<KeySource>,
    },
    Kms(Box<Kms>),
}

/// Where a static key is.
#[derive(Debug)]
pub enum KeySource {
    Given(StaticKey),
    /// A key file. It is read for each use, so that it may be mounted late or replaced.
    File(PathBuf),
}

impl KeySource {
    /// Parses a key that is given in the configuration. Returns `None` unless `text` is 32 bytes, raw, in hex
    /// or in base64, and not all zero.
    pub fn given(text: &[u8]) -> Option<Self> {
        decode_key(text).map(Self::Given)
    }

    fn read(&self) -> Result<StaticKey, SealError> {
        let path = match self {
            Self::Given(key) => return Ok(key.clone()),
            Self::File(path) => path,
        };
        let fault =
            |why: &str| SealError::Unavailable(format!("the static seal key {} {why}", path.display()));

        // Reserve the full size, because a buffer that grows leaves copies of the key in memory.
        let mut content = Zeroizing::new(Vec::with_capacity(KEY_FILE_BYTES_MAX + 1));
        let read =
            File::open(path).and_then(|file| file.take(KEY_FILE_BYTES_MAX as u64).read_to_end(&mut content));
        read.map_err(|error| fault(&format!("cannot be read: {error}")))?;
        decode_key(&content).ok_or_else(|| fault("must be 32 bytes, raw, hex or base64, and not all zero"))
    }
}

/// Parses a static key that is raw, in hex, or in standard or URL-safe base64.
fn decode_key(content: &[u8]) -> Option<StaticKey> {
    if content.len() == KEY_BYTES {
        return StaticKey::new(STATIC, content).ok();
    }

    let decoded = text_file::decode(content).ok()?;
    let text = decoded.as_bytes().trim_ascii();
    let unpadded = text.trim_suffix(b"=");
    let base64 = || STANDARD_NO_PAD.decode(unpadded).or_else(|_| URL_SAFE_NO_PAD.decode(unpadded));
    StaticKey::new(STATIC, &Zeroizing::new(hex::decode(text).or_else(|_| base64()).ok()?)).ok()
}

impl Seal {
    /// The seal of the setting `seal_key_file`.
    pub fn key_file(path: PathBuf) -> Self {
        Self::new(STATIC, Keys::File(KeySource::File(path)))
    }

    /// Creates a seal from static keys. The `previous` key is used only to unwrap.
    pub fn static_key(name: &str, id: String, current: KeySource, previous: Option<KeySource>) -> Self {
        Self::new(name, Keys::Static { id, current, previous })
    }

    pub fn kms(name: &str, kms: Kms) -> Self {
        Self::new(name, Keys::Kms(Box::new(kms)))
    }

    fn new(name: &str, keys: Keys) -> Self {
        Self { name: name.to_owned(), is_disabled: false, keys: Arc::new(keys) }
    }

    /// Returns the file that has the seal's present key, if there is one.
    pub fn key_path(&self) -> Option<&Path> {
        match &*self.keys {
            Keys::File(KeySource::File(path)) | Keys::Static { current: KeySource::File(path), .. } => {
                Some(path)
            }
            _ => None,
        }
    }

    pub fn with_disabled(self, is_disabled: bool) -> Self {
        Self { is_disabled, ..self }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    pub fn kind(&self) -> &'static str {
        match &*self.keys {
            Keys::File(_) | Keys::Static { .. } => STATIC,
            Keys::Kms(kms) => kms.kind(),
        }
    }

    /// Whether the seal is being retired. A disabled seal still opens what it has wrapped, but gets no new
    /// slot.
    pub fn is_disabled(&self) -> bool {
        self.is_disabled
    }

    pub fn is_key_file(&self) -> bool {
        matches!(*self.keys, Keys::File(_))
    }

    /// The static keys, the current one first.
    fn sources(&self) -> Vec<&KeySource> {
        match &*self.keys {
            Keys::File(source) => vec![source],
            Keys::Static { current, previous, .. } => [current].into_iter().chain(previous).collect(),
            Keys::Kms(_) => Vec::new(),
        }
    }

    /// Returns the files of the seal's static keys, each with the result of an attempt to read its key.
    pub fn files(&self) -> Vec<(&Path, Result<(), SealError>)> {
        let files = self.sources().into_iter().filter_map(|source| match source {
            KeySource::File(path) => Some((path.as_path(), source.read().map(drop))),
            KeySource::Given(_) => None,
        });
        files.collect()
    }

    /// The key of `seal_key_file`, if this is that seal and the file can be read.
    pub fn key_of_file(&self) -> Option<StaticKey> {
        let Keys::File(source) = &*self.keys else { return None };
        source.read().ok()
    }

    /// Renews the KMS's token, and returns how long the renewal lasts.
    pub async fn renew(&self) -> Option<Duration> {
        let Keys::Kms(kms) = &*self.keys else { return None };
        kms.renew().await
    }

    /// Returns how long the KMS's token is sure to stay valid, or `None` if no expiry is known.
    pub fn token_time_left(&self) -> Option<Duration> {
        let Keys::Kms(kms) = &*self.keys else { return None };
        let end = kms.token_end()?;
        if planted::is(Bug::SealTokenEndUntold) {
            return None;
        }
        Some(end.duration_since(SystemTime::now()).unwrap_or_default())
    }

    /// Describes the CA that the seal's settings name and do not use. Such settings are not refused, because a
    /// node must start and unseal with the configuration of an earlier release.
    pub fn ignored_ca(&self) -> Option<IgnoredCa> {
        let Keys::Kms(kms) = &*self.keys else { return None };
        let (setting, remedy) = kms.ignored_ca()?;
        Some(IgnoredCa { setting, remedy, values: Default::default() })
    }

    /// Returns a warning if the KMS's token expires soon. The time is given coarsely, so that all nodes
    /// produce the same text.
    pub fn token_warning(&self) -> Option<String> {
        let when = match self.token_time_left().filter(|left| *left < TOKEN_WARNING)?.as_secs() {
            0 => "may have expired".to_owned(),
            1..3_600 => "may expire within an hour".to_owned(),
            3_600..86_400 => "may expire within a day".to_owned(),
            seconds => format!("may expire within {} days", seconds / 86_400 + 1),
        };
        Some(format!(
            "The token of the seal {} {when}: once it has expired, that seal unseals no node",
            self.name
        ))
    }

    /// Encrypts `key` with the seal's current key. A KMS's result is unwrapped again before it is returned,
    /// as a check.
    pub async fn wrap(&self, context: &[u8], key: &Key) -> Result<Wrapped, SealError> {
        let (id, source) = match &*self.keys {
            Keys::Kms(kms) => return kms.wrap(context, key).await.map_err(unavailable),
            Keys::File(source) => (STATIC, source),
            Keys::Static { id, current, .. } => (id.as_str(), current),
        };

        let wrapping_key = wrapping_key(&source.read()?);
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let mut ciphertext = Vec::with_capacity(NONCE_BYTES + 2 * KEY_BYTES);
        ciphertext.extend_from_slice(&nonce);
        ciphertext.extend_from_slice(key.expose());
        encrypt_in_place(&cipher(&wrapping_key), &nonce, context, &mut ciphertext, NONCE_BYTES);
        Ok(Wrapped { key_version: id.to_owned(), ciphertext })
    }

    /// Decrypts a wrapped key. All static keys are tried, whatever their ids, so that a key may move between
    /// `seal_key_file` and a `seal` block.
    pub async fn unwrap(&self, context: &[u8], wrapped: &Wrapped) -> Result<Key, SealError> {
        match &*self.keys {
            Keys::Kms(kms) => kms.unwrap(context, wrapped).await.map_err(unavailable),
            _ => self.try_static_keys(|key| unwrap_static(key, context, &wrapped.ciphertext)),
        }
    }

    /// Returns the result of `attempt` for the first static key with which it succeeds. If there is none, an
    /// unreadable key file is reported in preference to a wrong key.
    fn try_static_keys<T>(&self, attempt: impl Fn(&StaticKey) -> Option<T>) -> Result<T, SealError> {
        let mut unreadable = None;
        for source in self.sources() {
            match source.read().map(|key| attempt(&key)) {
                Ok(Some(opened)) => return Ok(opened),
                Ok(None) => {}
                Err(error) => unreadable = unreadable.or(Some(error)),
            }
        }
        Err(unreadable.unwrap_or(WRONG_STATIC_KEY))
    }

    /// Generates a slot key and returns it with its wrapped form. For `seal_key_file`, the file's key is the
    /// slot key.
    pub async fn new_slot(&self, cluster_id: &ClusterId) -> Result<NewSlot, SealError> {
        let key_name = match &*self.keys {
            Keys::File(source) => return Ok(source.read()?.into()),
            Keys::Static { .. } => String::new(),
            Keys::Kms(kms) => kms.key_name(),
        };

        let context = context(cluster_id);
        let key = random_key(&mut rand::rng());
        let Wrapped { key_version, ciphertext } = self.wrap(&context, &key).await?;
        let slot = Slot {
            name: self.name.clone(),
            kind: self.kind().to_owned(),
            key_name,
            key_version,
            ciphertext,
            ..Slot::default()
        };
        slot.check().map_err(unavailable)?;
        Ok(NewSlot { slot, key })
    }

    /// Decrypts the root key in `slot`.
    pub async fn open(&self, config: &SealConfig, slot: &Slot) -> Result<RootKey, SealError> {
        let Keys::Kms(_) = &*self.keys else {
            return self.try_static_keys(|key| open_static(key, config, slot));
        };
        let wrapped = Wrapped { key_version: slot.key_version.clone(), ciphertext: slot.ciphertext.clone() };
        let key = self.unwrap(&context(&config.cluster_id), &wrapped).await?;
        config.open_slot(slot, &key).ok_or(WRONG_ANSWER)
    }

    /// Returns a replacement for `slot` if it was wrapped with an older version of this seal's key.
    pub async fn newer_slot(&self, config: &SealConfig, slot: &Slot) -> Result<Option<NewSlot>, SealError> {
        let is_current = match &*self.keys {
            Keys::File(_) => true,
            Keys::Static { current, .. } => open_static(&current.read()?, config, slot).is_some(),
            // Only wrapping shows the current version: the seal's rights need not include reading the key's description.
            Keys::Kms(_) => {
                let probe = random_key(&mut rand::rng());
                self.wrap(&context(&config.cluster_id), &probe).await?.key_version == slot.key_version
            }
        };
        if is_current {
            return Ok(None);
        }

        // The seal must prove that it opens the old slot. Otherwise an operator who edits the configuration
        // could put in a key of their own, without the key shares.
        self.open(config, slot).await?;
        self.new_slot(&config.cluster_id).await.map(Some)
    }
}

/// Decrypts the root key in `slot`, and returns it with the seal that opened it.
///
/// The candidates are the seal with the slot's name, and all seals of the slot's type that have no slot of
/// their own, because a slot in another cluster's backup has the name that was given there. They are tried
/// concurrently, so that a slow seal holds up no other.
pub async fn open_slot<'s>(
    seals: &'s [Seal],
    config: &SealConfig,
    slot: &Slot,
) -> Result<(&'s Seal, RootKey), SealError> {
    let is_candidate = |seal: &&Seal| {
        seal.kind() == slot.kind && (seal.name == slot.name || config.slot(&seal.name).is_none())
    };
    let mut attempts: FuturesUnordered<_> = seals
        .iter()
        .filter(is_candidate)
        .map(|seal| async move { (seal, seal.open(config, slot).await) })
        .collect();

    let mut failure = SealError::NotConfigured;
    while let Some((seal, opened)) = attempts.next().await {
        match opened {
            Ok(root_key) => return Ok((seal, root_key)),
            Err(error) if seal.name == slot.name => failure = error,
            Err(_) => {}
        }
    }
    Err(failure)
}

/// Tries all slots concurrently. Returns the name of the first slot that opens, and the root key.
///
/// # Errors
/// No slot opens. The message gives the reason for each.
pub async fn open_any(seals: &[Seal], config: &SealConfig) -> Result<(String, RootKey), String> {
    let attempt = |slot: Slot| async move { (open_slot(seals, config, &slot).await, slot.name) };
    let mut attempts: FuturesUnordered<_> = config.slots().into_iter().map(attempt).collect();

    let mut reasons = Vec::new();
    while let Some((opened, name)) = attempts.next().await {
        match opened {
            Ok((_, root_key)) => return Ok((name, root_key)),
            Err(error) => reasons.push(format!("the seal {name}: {error}")),
        }
    }

    reasons.sort();
    Err(if reasons.is_empty() { "only key shares open it".to_owned() } else { reasons.join("; ") })
}

/// Returns the associated data that binds a wrapped slot key to its cluster.
fn context(cluster_id: &ClusterId) -> Vec<u8> {
    format!("conclave/slot-key/{}", hex::encode(cluster_id)).into_bytes()
}

fn unavailable(error: impl std::fmt::Display) -> SealError {
    SealError::Unavailable(error.to_string())
}

fn wrapping_key(key: &StaticKey) -> Zeroizing<[u8; KEY_BYTES]> {
    derive_key(key.key().expose(), "static-seal-wrap", b"")
}

fn unwrap_static(key: &StaticKey, context: &[u8], ciphertext: &[u8]) -> Option<Key> {
    let (nonce, text) = ciphertext.split_first_chunk::<NONCE_BYTES>()?;
    let mut plain = Zeroizing::new(text.to_vec());
    decrypt_in_place(&cipher(&wrapping_key(key)), nonce, context, &mut plain).ok()?;
    plain.as_slice().try_into().ok().map(Secret::new)
}

fn open_static(key: &StaticKey, config: &SealConfig, slot: &Slot) -> Option<RootKey> {
    if slot.is_direct() {
        return config.open_slot(slot, key.key());
    }
    config.open_slot(slot, &unwrap_static(key, &context(&config.cluster_id), &slot.ciphertext)?)
}

/// Opens a backup with `seals`, and returns the name of the backup's automatic seal that opened.
///
/// # Errors
/// No seal opens the backup, or the backup was modified.
pub async fn open_backup(seals: &[Seal], backup: &Contents) -> Result<String, String> {
    let (Some(config), Some(keyring)) = (&backup.seal, &backup.keyring) else {
        return Err("it lacks the keyring and the seal".to_owned());
    };
    let (name, root_key) = open_any(seals, config).await?;
    let keyring = Keyring::unwrap(&root_key, &config.cluster_id, keyring);
    match keyring.map(|keyring| Barrier::new(config.cluster_id, keyring)) {
        Ok(barrier) if backup.is_by(&barrier) => Ok(name),
        _ => Err("it was modified after its cluster created it".to_owned()),
    }
}

impl Seal {
    /// Decrypts a blob from the storage of Vault or OpenBao.
    pub async fn open_blob(&self, blob: &Blob) -> Result<Bytes, SealError> {
        let Keys::Kms(kms) = &*self.keys else {
            let wrong = SealError::WrongKey("the static key is wrong: the storage is sealed by another one");
            let opened = self.try_static_keys(|key| blob.decrypt(key.key().expose()));
            return opened.map_err(|error| if error == WRONG_STATIC_KEY { wrong } else { error });
        };

        // Without a data key, the KMS has encrypted the content directly.
        let key = blob.key.clone().unwrap_or_default();
        if key.data_key.is_empty() {
            return kms.decrypt_for_vault(&key.id, &blob.nonce_and_ciphertext()).await.map_err(unavailable);
        }

        let data_key = kms.decrypt_for_vault(&key.id, &key.data_key).await.map_err(unavailable)?;
        blob.decrypt(&data_key).ok_or(WRONG_ANSWER)
    }
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use conclave_system::seal::{Initialized, Parameters, initialize};

    use super::*;

    const CLUSTER: ClusterId = [1; 16];

    fn block(name: &str, current: u8, previous: Option<u8>) -> Seal {
        let source = |byte: u8| KeySource::given(&[byte; 32]).unwrap();
        Seal::static_key(name, format!("key-{current}"), source(current), previous.map(source))
    }

    async fn sealed_by(seal: &Seal) -> Initialized {
        let parameters =
            Parameters { shares: 0, threshold: 0, slots: vec![seal.new_slot(&CLUSTER).await.unwrap()] };
        initialize(&parameters, CLUSTER, 0, &mut rand::rng()).unwrap()
    }

    #[test]
    fn a_static_key_may_be_raw_hex_or_base64() {
        let key = [0xfb; 32];
        let spellings =
            [format!("{}\r\n", hex::encode(key)), STANDARD.encode(key), URL_SAFE_NO_PAD.encode(key)];
        for text in spellings.iter().map(String::as_bytes).chain([&key[..]]) {
            assert!(decode_key(text).unwrap().key().matches(&key));
        }
        assert!(decode_key(b"short").is_none() && decode_key(&[0; 32]).is_none());
    }

    #[tokio::test]
    async fn a_static_key_unwraps_only_in_the_context_in_which_it_wrapped() {
        let seal = block("a", 1, None);
        let wrapped = seal.wrap(b"one", &Secret::new([5; 32])).await.unwrap();
        assert!(seal.unwrap(b"one", &wrapped).await.unwrap().matches(&[5; 32]));
        assert_eq!(seal.unwrap(b"two", &wrapped).await.unwrap_err(), WRONG_STATIC_KEY);
    }

    #[tokio::test]
    async fn a_key_opens_its_slot_as_a_file_and_as_a_block_of_any_name() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), [1; 32]).unwrap();
        let forms =
            [Seal::key_file(file.path().to_owned()), block("static", 1, None), block("other", 1, None)];
        for maker in &forms {
            let made = sealed_by(maker).await;
            assert_eq!(made.config.static_key_id().is_some(), maker.is_key_file());
            for opener in &forms {
                let (_, root_key) = open_any(std::slice::from_ref(opener), &made.config).await.unwrap();
                assert_eq!(root_key.expose(), made.root_key.expose());
            }
            let wrong = open_any(&[block(maker.name(), 2, None)], &made.config).await.unwrap_err();
            assert!(wrong.contains("static key is wrong"), "{wrong}");
        }
    }

    #[tokio::test]
    async fn a_slot_is_replaced_only_by_a_seal_that_has_its_key_as_the_previous_one() {
        let config = sealed_by(&block("a", 1, None)).await.config;
        let slot = config.slot("a").unwrap();
        assert!(block("a", 1, Some(2)).newer_slot(&config, &slot).await.unwrap().is_none());
        assert!(block("a", 2, None).newer_slot(&config, &slot).await.is_err());
        let newer = block("a", 2, Some(1)).newer_slot(&config, &slot).await.unwrap().unwrap();
        assert_eq!(newer.slot.key_version, "key-2");
    }
}
