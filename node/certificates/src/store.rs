//! A node's identity on disk, under `DATA_DIR/tls`: replaced as a whole or not at all.
//!
//! ```text
//! tls/current -> identity-<random>/     the only thing that ever changes, by one rename
//! tls/identity-<random>/                identity.json, node-key.pem (0600), node.pem, ca.pem; while the CA is replaced, peer-key.json
//! tls/ca.pem -> current/ca.pem          fixed paths for clients and operators
//! ```
//!
//! Before a cluster exists a node speaks TLS with a provisional identity, signed by an authority whose key is
//! thrown away at once. A crash while a new identity is adopted leaves either the old or the new one. The private
//! key never leaves its file except into memory as a [`Secret`].

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use conclave_faults::failpoint::{Point, hit};
use conclave_proto::secret::Secret;
use conclave_runtime::blocking::run_blocking;
use rcgen::{CertificateParams, KeyPair, PublicKeyData as _};
use rustls::client::verify_server_name;
use rustls::server::ParsedCertificate;
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, ServerName};
use serde::{Deserialize, Serialize};

use super::ca::is_for_peers;
use super::ca::{CA_VALIDITY, first_certificate, public_key_of, validity_of};
use super::{ClusterCa, ClusterId, IdentityError, PeerIdentity};

const TLS_DIR: &str = "tls";
const CURRENT: &str = "current";
const CURRENT_NEXT: &str = "current.next";
const GENERATION_PREFIX: &str = "identity-";
const IDENTITY_FILE: &str = "identity.json";
const KEY_FILE: &str = "node-key.pem";
const CERTIFICATE_FILE: &str = "node.pem";
const CA_FILE: &str = "ca.pem";
const PEER_KEY_FILE: &str = "peer-key.json";
const DIR_MODE: u32 = 0o700;
const SECRET_FILE_MODE: u32 = 0o600;
const PUBLIC_FILE_MODE: u32 = 0o644;
/// A provisional identity lives as long as its authority and is replaced when less than this is left.
const PROVISIONAL_REMAINING_MIN: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Largest identity file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// A private key that this node generated itself. It never leaves the node.
pub struct NodeKey(Secret<String>);

impl NodeKey {
    /// # Errors
    /// [`IdentityError::Key`] if the system's random source fails.
    pub fn generate() -> Result<Self, IdentityError> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(|_| IdentityError::Key)?;
        Ok(Self(Secret::new(key.serialize_pem())))
    }

    /// Creates a certificate request that proves possession of the key and asks for no names.
    ///
    /// # Errors
    /// [`IdentityError::Key`] if the key cannot sign.
    pub fn csr_pem(&self) -> Result<String, IdentityError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        let request = params.serialize_request(&self.pair()?).map_err(|_| IdentityError::Key)?;
        request.pem().map_err(|_| IdentityError::Key)
    }

    /// The private key as PKCS#8 PEM.
    pub fn pem(&self) -> &Secret<String> {
        &self.0
    }

    fn pair(&self) -> Result<KeyPair, IdentityError> {
        KeyPair::from_pem(self.0.expose()).map_err(|_| IdentityError::Key)
    }
}

impl Clone for NodeKey {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

/// The key and certificate that a member presents at the cluster port, and the CAs that it trusts there.
#[derive(Clone)]
pub struct PeerCredential {
    pub key: NodeKey,
    pub certificate_pem: String,
    pub ca_pem: String,
    /// Whether the credential is kept only in memory, and never written to disk.
    pub is_ephemeral: bool,
}

/// A node's name, key and certificate, checked to belong together.
#[derive(Clone)]
pub struct Identity {
    name: String,
    /// `None` for a provisional identity, which belongs to no cluster yet.
    member: Option<PeerIdentity>,
    key: NodeKey,
    certificate_pem: String,
    ca_pem: String,
    /// The separate credential for the cluster port, if `key` is only for the API.
    for_peers: Option<PeerCredential>,
}

impl Identity {
    /// The identity of a member: `certificate_pem` was issued by the cluster for `key`.
    ///
    /// `ca_pem` may hold several authorities while one replaces another; the issuer comes first.
    ///
    /// # Errors
    /// [`IdentityError::KeyMismatch`] if the certificate is for another key, [`IdentityError::WrongHolder`] if it
    /// names another node, [`IdentityError::Certificate`] if it does not parse.
    pub fn member(
        name: impl Into<String>,
        peer: PeerIdentity,
        key: NodeKey,
        certificate_pem: impl Into<String>,
        ca_pem: impl Into<String>,
    ) -> Result<Self, IdentityError> {
        let identity = Self {
            name: name.into(),
            member: Some(peer),
            key,
            certificate_pem: certificate_pem.into(),
            ca_pem: ca_pem.into(),
            for_peers: None,
        };
        identity.check()?;
        Ok(identity)
    }

    /// Creates an identity that a throwaway authority has signed, so that TLS works before the cluster
    /// exists.
    pub fn provisional(
        name: impl Into<String>,
        api_names: &[String],
        now: SystemTime,
    ) -> Result<Self, IdentityError> {
        // The ID belongs to no cluster: no peer trusts this authority, and its key is dropped on return.
        let ca = ClusterCa::generate(ClusterId::random(), now)?;
        let key = NodeKey::generate()?;
        let certificate_pem = ca.issue_for(&key.csr_pem()?, 0, api_names, now, CA_VALIDITY)?;
        let ca_pem = ca.certificate_pem().to_owned();
        Ok(Self { name: name.into(), member: None, key, certificate_pem, ca_pem, for_peers: None })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The cluster and node id; `None` before init or join.
    pub fn peer(&self) -> Option<PeerIdentity> {
        self.member
    }

    pub fn key(&self) -> &NodeKey {
        &self.key
    }

    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    pub fn ca_pem(&self) -> &str {
        &self.ca_pem
    }

    #[must_use]
    pub fn with_peer_credential(self, credential: PeerCredential) -> Self {
        Self { for_peers: Some(credential), ..self }
    }

    /// Whether the node's main key serves both the API and the cluster port.
    pub fn has_one_key(&self) -> bool {
        self.certificate().is_ok_and(|certificate| is_for_peers(&certificate))
    }

    /// Returns the credential for the cluster port. A node in strict mode has none until it is unsealed after
    /// its start.
    pub fn peer_credential(&self) -> Option<PeerCredential> {
        let Self { key, certificate_pem, ca_pem, for_peers, .. } = self.clone();
        for_peers.or_else(|| {
            self.has_one_key().then_some(PeerCredential { key, certificate_pem, ca_pem, is_ephemeral: false })
        })
    }

    /// The same node with a renewed certificate.
    ///
    /// # Errors
    /// As [`Identity::member`]; [`IdentityError::NotMember`] for a provisional identity.
    pub fn renewed(
        &self,
        certificate_pem: impl Into<String>,
        ca_pem: impl Into<String>,
    ) -> Result<Self, IdentityError> {
        let peer = self.member.ok_or(IdentityError::NotMember)?;
        Self::member(self.name.clone(), peer, self.key.clone(), certificate_pem, ca_pem)
    }

    /// Returns when the certificate is due for renewal: after two thirds of its lifetime.
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] if it does not parse.
    pub fn renew_at(&self) -> Result<SystemTime, IdentityError> {
        let (from, until) = self.validity()?;
        let life = until.duration_since(from).unwrap_or_default();
        Ok(from + life * 2 / 3)
    }

    /// Whether the certificate is valid for all of `names`, under which API clients reach the node.
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] if it does not parse.
    pub fn covers(&self, names: &[String]) -> Result<bool, IdentityError> {
        let certificate = self.certificate()?;
        let parsed = ParsedCertificate::try_from(&certificate)?;
        // Check the names as clients do. An invalid name is skipped, because no certificate can cover it.
        let mut names = names.iter().filter_map(|name| ServerName::try_from(name.as_str()).ok());
        Ok(names.all(|name| verify_server_name(&parsed, &name).is_ok()))
    }

    /// Returns the start and the end of the certificate's validity.
    ///
    /// # Errors
    /// [`IdentityError::Certificate`] if it does not parse.
    pub fn validity(&self) -> Result<(SystemTime, SystemTime), IdentityError> {
        validity_of(&self.certificate_pem)
    }

    /// The node's certificate (DER).
    pub(super) fn certificate(&self) -> Result<CertificateDer<'static>, IdentityError> {
        first_certificate(&self.certificate_pem)
    }

    /// The trusted authorities (DER), the issuer first.
    pub(super) fn authorities(&self) -> Result<Vec<CertificateDer<'static>>, IdentityError> {
        CertificateDer::pem_slice_iter(self.ca_pem.as_bytes())
            .collect::<Result<Vec<_>, _>>()
            .map_err(|_| IdentityError::Certificate("the authority is not PEM".into()))
    }

    fn check(&self) -> Result<(), IdentityError> {
        let certificate = self.certificate()?;
        if public_key_of(&certificate)? != self.key.pair()?.subject_public_key_info() {
            return Err(IdentityError::KeyMismatch);
        }
        if let Some(expected) = self.member {
            let found = PeerIdentity::from_certificate(&certificate)?;
            if found != expected {
                return Err(IdentityError::WrongHolder {
                    expected: expected.to_string(),
                    found: found.to_string(),
                });
            }
        }
        if self.authorities()?.is_empty() {
            return Err(IdentityError::Certificate("there is no authority".into()));
        }
        Ok(())
    }
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.member {
            Some(peer) => write!(f, "Identity({peer})"),
            None => f.write_str("Identity(provisional)"),
        }
    }
}

/// The content of `identity.json`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct IdentityRecord {
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<ClusterId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    node_id: Option<u64>,
}

/// The identity files of one data directory. The storage lock ensures that one process at a time uses them.
pub struct IdentityStore {
    dir: PathBuf,
}

impl IdentityStore {
    /// Opens `data_dir/tls`, creates it if need be, and removes the files that an interrupted change left behind.
    pub fn open(data_dir: &Path) -> Result<Self, IdentityError> {
        let dir = data_dir.join(TLS_DIR);
        DirBuilder::new()
            .recursive(true)
            .mode(DIR_MODE)
            .create(&dir)
            .map_err(|error| io("create", &dir, error))?;
        fs::set_permissions(&dir, fs::Permissions::from_mode(DIR_MODE))
            .map_err(|error| io("restrict", &dir, error))?;
        // Make the folder's own entry durable. Without that, even its synced files could be lost.
        sync_dir(data_dir)?;

        let store = Self { dir };
        store.repair_links()?;
        store.remove_leftovers()?;
        Ok(store)
    }

    /// The identity in `data_dir`, read without changing any file.
    pub fn peek(data_dir: &Path) -> Result<Option<Identity>, IdentityError> {
        let store = Self { dir: data_dir.join(TLS_DIR) };
        // Try twice, because a running node may replace the identity during the read.
        store.load().or_else(|_| store.load())
    }

    /// The path of the trusted authority's certificate, for clients on this machine.
    pub fn ca_path(&self) -> PathBuf {
        self.dir.join(CA_FILE)
    }

    /// The identity on disk, if there is one.
    ///
    /// # Errors
    /// [`IdentityError::Io`], or [`IdentityError::Damaged`] if the parts do not belong together.
    pub fn load(&self) -> Result<Option<Identity>, IdentityError> {
        let current = self.dir.join(CURRENT);
        if !current.try_exists().map_err(|error| io("find", &current, error))? {
            return Ok(None);
        }

        let read = |name: &str| read_text(&current.join(name));
        let damaged = |reason: String| IdentityError::Damaged { path: current.clone(), reason };
        let record: IdentityRecord = serde_json::from_str(&read(IDENTITY_FILE)?)
            .map_err(|error| damaged(format!("{IDENTITY_FILE}: {error}")))?;
        let member = match (record.cluster_id, record.node_id) {
            (Some(cluster_id), Some(node_id)) => Some(PeerIdentity { cluster_id, node_id }),
            (None, None) => None,
            _ => return Err(damaged("only one of cluster_id and node_id is set".into())),
        };

        let identity = Identity {
            name: record.name,
            member,
            key: NodeKey(Secret::new(read(KEY_FILE)?)),
            certificate_pem: read(CERTIFICATE_FILE)?,
            ca_pem: read(CA_FILE)?,
            // If this file is missing or unusable, the node makes a new key for peers when it is unsealed.
            for_peers: read(PEER_KEY_FILE).ok().and_then(|json| {
                let (key, certificate_pem, ca_pem) = serde_json::from_str(Secret::new(json).expose()).ok()?;
                Some(PeerCredential {
                    key: NodeKey(Secret::new(key)),
                    certificate_pem,
                    ca_pem,
                    is_ephemeral: false,
                })
            }),
        };
        identity.check().map_err(|error| damaged(error.to_string()))?;
        Ok(Some(identity))
    }

    /// The identity on disk, or a new provisional one.
    pub fn load_or_create_provisional(
        &self,
        name: &str,
        api_names: &[String],
        now: SystemTime,
    ) -> Result<Identity, IdentityError> {
        if let Some(identity) = self.load()? {
            let remaining = identity.validity()?.1.duration_since(now).unwrap_or_default();
            // A member's certificate is renewed by the cluster; only the node itself renews a provisional one.
            if identity.member.is_some() || remaining > PROVISIONAL_REMAINING_MIN {
                return Ok(identity);
            }
        }
        let identity = Identity::provisional(name, api_names, now)?;
        self.adopt(&identity)?;
        Ok(identity)
    }

    /// Makes `identity` this node's, durably. After a crash in between, the node has the old one or the new one.
    ///
    /// # Errors
    /// [`IdentityError::Io`]. The old identity stays, unless the error comes after the switch.
    pub fn adopt(&self, identity: &Identity) -> Result<(), IdentityError> {
        let generation = format!("{GENERATION_PREFIX}{}", hex::encode(rand::random::<[u8; 8]>()));
        let adopted = self.switch_to(&generation, identity);
        if adopted.is_err() && self.dir.join(CURRENT).is_dir() {
            // Clean up now: on a full disk, each attempt would leave one more folder.
            let _same_cause = self.remove_leftovers();
        }
        adopted
    }

    /// Writes `identity` into the new folder `generation`, and then points `current` at that folder.
    fn switch_to(&self, generation: &str, identity: &Identity) -> Result<(), IdentityError> {
        let dir = self.dir.join(generation);
        DirBuilder::new()
            .recursive(true)
            .mode(DIR_MODE)
            .create(&dir)
            .map_err(|error| io("create", &dir, error))?;
        hit(Point::IdentityAdopt);

        let record = IdentityRecord {
            name: identity.name.clone(),
            cluster_id: identity.member.map(|peer| peer.cluster_id),
            node_id: identity.member.map(|peer| peer.node_id),
        };
        let record = serde_json::to_string_pretty(&record).expect("the record has string keys only");
        write_synced(&dir.join(IDENTITY_FILE), record.as_bytes(), PUBLIC_FILE_MODE)?;
        write_synced(&dir.join(KEY_FILE), identity.key.0.expose().as_bytes(), SECRET_FILE_MODE)?;
        hit(Point::IdentityKeyWritten);
        write_synced(&dir.join(CERTIFICATE_FILE), identity.certificate_pem.as_bytes(), PUBLIC_FILE_MODE)?;
        write_synced(&dir.join(CA_FILE), identity.ca_pem.as_bytes(), PUBLIC_FILE_MODE)?;
        if let Some(kept) = identity.for_peers.as_ref().filter(|credential| !credential.is_ephemeral) {
            let json = serde_json::to_vec(&(kept.key.0.expose(), &kept.certificate_pem, &kept.ca_pem));
            write_synced(
                &dir.join(PEER_KEY_FILE),
                Secret::new(json.expect("texts become JSON")).expose(),
                SECRET_FILE_MODE,
            )?;
        }
        sync_dir(&dir)?;
        hit(Point::IdentityWritten);

        // All files are durable, so one rename of a link can switch to them atomically.
        self.link_fixed_names()?;
        let next = self.dir.join(CURRENT_NEXT);
        remove_if_present(&next)?;
        std::os::unix::fs::symlink(generation, &next).map_err(|error| io("link", &next, error))?;
        let current = self.dir.join(CURRENT);
        hit(Point::IdentitySwitch);
        fs::rename(&next, &current).map_err(|error| io("switch", &current, error))?;
        hit(Point::IdentitySwitched);
        sync_dir(&self.dir)?;
        hit(Point::IdentityAdopted);

        self.remove_leftovers()
    }

    /// Forgets the identity: the node is no longer a member. The caller must repeat it after a crash.
    pub fn wipe(&self) -> Result<(), IdentityError> {
        hit(Point::IdentityWipe);
        for name in [CURRENT, CA_FILE, CERTIFICATE_FILE] {
            remove_if_present(&self.dir.join(name))?;
        }
        sync_dir(&self.dir)?;
        hit(Point::IdentityUnlinked);
        self.remove_leftovers()
    }

    /// Whether no file or link of the identity is missing or empty.
    pub fn is_complete(&self) -> bool {
        let look = || has_all_files(&self.dir.join(CURRENT)) && self.ca_path().exists();
        // Check twice, because the first check may coincide with a renewal.
        look() || look()
    }

    /// Restores the links if `current` is missing and exactly one complete identity exists. Some ways to copy
    /// a directory lose its links, and the only key must not be removed as a leftover then.
    fn repair_links(&self) -> Result<(), IdentityError> {
        if self.dir.join(CURRENT).is_dir() {
            return Ok(());
        }
        let entries = fs::read_dir(&self.dir).map_err(|error| io("list", &self.dir, error))?;
        let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
        let complete: Vec<_> = names
            .filter(|name| name.starts_with(GENERATION_PREFIX) && has_all_files(&self.dir.join(name)))
            .collect();
        let [generation] = complete.as_slice() else { return Ok(()) };
        self.link_fixed_names()?;
        self.link(CURRENT, generation)
    }

    fn link_fixed_names(&self) -> Result<(), IdentityError> {
        [CERTIFICATE_FILE, CA_FILE]
            .iter()
            .try_for_each(|fixed| self.link(fixed, &format!("{CURRENT}/{fixed}")))
    }

    fn link(&self, name: &str, target: &str) -> Result<(), IdentityError> {
        let path = self.dir.join(name);
        if fs::read_link(&path).is_ok_and(|found| found == Path::new(target)) {
            return Ok(());
        }
        remove_if_present(&path)?;
        std::os::unix::fs::symlink(target, &path).map_err(|error| io("link", &path, error))
    }

    fn remove_leftovers(&self) -> Result<(), IdentityError> {
        remove_if_present(&self.dir.join(CURRENT_NEXT))?;
        let current = fs::read_link(self.dir.join(CURRENT)).ok();
        let entries = fs::read_dir(&self.dir).map_err(|error| io("list", &self.dir, error))?;
        for entry in entries {
            let entry = entry.map_err(|error| io("list", &self.dir, error))?;
            let name = entry.file_name();
            let is_generation = name.to_str().is_some_and(|name| name.starts_with(GENERATION_PREFIX));
            if is_generation && current.as_deref() != Some(Path::new(&name)) {
                fs::remove_dir_all(entry.path()).map_err(|error| io("remove", &entry.path(), error))?;
            }
        }
        sync_dir(&self.dir)
    }
}

fn has_all_files(generation: &Path) -> bool {
    let has = |name: &&str| fs::metadata(generation.join(name)).is_ok_and(|file| file.len() > 0);
    [IDENTITY_FILE, KEY_FILE, CERTIFICATE_FILE, CA_FILE].iter().all(has)
}

fn read_text(path: &Path) -> Result<String, IdentityError> {
    let bytes = fs::metadata(path).map_err(|error| io("read", path, error))?.len();
    if bytes > FILE_BYTES_MAX {
        return Err(IdentityError::Damaged { path: path.to_owned(), reason: "it is too large".into() });
    }
    fs::read_to_string(path).map_err(|error| io("read", path, error))
}

fn write_synced(path: &Path, content: &[u8], mode: u32) -> Result<(), IdentityError> {
    let write = || -> std::io::Result<()> {
        let mut file = OpenOptions::new().write(true).create_new(true).mode(mode).open(path)?;
        file.write_all(content)?;
        run_blocking(|| file.sync_all())
    };
    write().map_err(|error| io("write", path, error))
}

fn sync_dir(path: &Path) -> Result<(), IdentityError> {
    File::open(path).and_then(|dir| run_blocking(|| dir.sync_all())).map_err(|error| io("sync", path, error))
}

fn remove_if_present(path: &Path) -> Result<(), IdentityError> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(io("remove", path, error)),
        _ => Ok(()),
    }
}

fn io(action: &'static str, path: &Path, source: std::io::Error) -> IdentityError {
    IdentityError::Io { action, path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node_id: u64) -> Identity {
        let now = SystemTime::now();
        let ca = ClusterCa::generate(ClusterId::random(), now).unwrap();
        let key = NodeKey::generate().unwrap();
        let pem = ca.issue(&key.csr_pem().unwrap(), node_id, &[], now).unwrap();
        let peer = PeerIdentity { cluster_id: ca.cluster_id(), node_id };
        Identity::member("n", peer, key, pem, ca.certificate_pem()).unwrap()
    }

    #[test]
    fn a_provisional_identity_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let names = ["localhost".to_owned()];
        let first = IdentityStore::open(dir.path()).unwrap();
        let made = first.load_or_create_provisional("a", &names, SystemTime::now()).unwrap();
        let second = IdentityStore::open(dir.path()).unwrap();
        let found = second.load_or_create_provisional("a", &names, SystemTime::now()).unwrap();
        assert_eq!(made.certificate_pem(), found.certificate_pem());
        assert_eq!(found.peer(), None);
        assert_eq!(fs::read_to_string(second.ca_path()).unwrap(), made.ca_pem());
    }

    #[test]
    fn an_adopted_identity_replaces_the_old_one_and_its_files() {
        let dir = tempfile::tempdir().unwrap();
        let store = IdentityStore::open(dir.path()).unwrap();
        store.load_or_create_provisional("a", &[], SystemTime::now()).unwrap();
        let adopted = member(3);
        store.adopt(&adopted).unwrap();
        let found = IdentityStore::open(dir.path()).unwrap().load().unwrap().unwrap();
        assert_eq!(found.peer(), adopted.peer());
        assert_eq!(fs::read_to_string(store.ca_path()).unwrap(), adopted.ca_pem());
        let keys = walk(dir.path()).into_iter().filter(|path| path.ends_with(KEY_FILE)).count();
        assert_eq!(keys, 1, "an old private key was left behind");
    }

    #[test]
    fn an_interrupted_adoption_leaves_the_old_identity() {
        let dir = tempfile::tempdir().unwrap();
        let store = IdentityStore::open(dir.path()).unwrap();
        let old = member(1);
        store.adopt(&old).unwrap();
        // The state that a crash just before the rename leaves: a whole new generation and a link that is not in place yet.
        let half = dir.path().join("tls/identity-half");
        fs::create_dir(&half).unwrap();
        fs::write(half.join(KEY_FILE), "half").unwrap();
        std::os::unix::fs::symlink("identity-half", dir.path().join("tls/current.next")).unwrap();
        let again = IdentityStore::open(dir.path()).unwrap();
        assert_eq!(again.load().unwrap().unwrap().peer(), old.peer());
        assert!(!half.exists());
    }

    #[test]
    fn keys_and_their_directories_are_for_the_owner_only() {
        let dir = tempfile::tempdir().unwrap();
        IdentityStore::open(dir.path()).unwrap().adopt(&member(1)).unwrap();
        for path in walk(dir.path()) {
            let mode = fs::metadata(&path).unwrap().permissions().mode() & 0o777;
            if path.ends_with(KEY_FILE) {
                assert_eq!(mode, 0o600);
            } else if path.is_dir() {
                assert_eq!(mode, 0o700, "{path:?}");
            }
        }
    }

    #[test]
    fn a_wiped_node_is_nobody() {
        let dir = tempfile::tempdir().unwrap();
        let store = IdentityStore::open(dir.path()).unwrap();
        store.adopt(&member(1)).unwrap();
        store.wipe().unwrap();
        assert!(store.load().unwrap().is_none());
        assert!(walk(dir.path()).iter().all(|path| !path.ends_with(KEY_FILE)));
    }

    #[test]
    fn a_key_of_another_certificate_is_found_at_load() {
        let dir = tempfile::tempdir().unwrap();
        let store = IdentityStore::open(dir.path()).unwrap();
        store.adopt(&member(1)).unwrap();
        let path = dir.path().join("tls/current").join(KEY_FILE);
        fs::write(&path, NodeKey::generate().unwrap().pem().expose()).unwrap();
        assert!(matches!(store.load(), Err(IdentityError::Damaged { .. })));
    }

    #[test]
    fn a_certificate_for_another_node_is_not_taken() {
        let other = member(2);
        let wrong = PeerIdentity { node_id: 1, ..other.peer().unwrap() };
        let taken =
            Identity::member("n", wrong, other.key().clone(), other.certificate_pem(), other.ca_pem());
        assert!(matches!(taken, Err(IdentityError::WrongHolder { .. })));
    }

    #[test]
    fn a_member_certificate_is_renewed_after_two_thirds_of_its_life() {
        let identity = member(1);
        let (from, until) = identity.validity().unwrap();
        let third = until.duration_since(from).unwrap() / 3;
        assert_eq!(identity.renew_at().unwrap(), from + third * 2);
    }

    #[test]
    fn a_certificate_covers_the_names_that_it_was_issued_for() {
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>();
        let identity =
            Identity::provisional("n", &names(&["n1.example", "10.0.0.1", "::1"]), SystemTime::now())
                .unwrap();
        assert!(identity.covers(&names(&["N1.example", "10.0.0.1", "0:0:0:0:0:0:0:1"])).unwrap());
        for moved in ["10.0.0.2", "n2.example", "::2"] {
            assert!(!identity.covers(&names(&["n1.example", moved])).unwrap(), "{moved}");
        }
    }

    #[test]
    fn debug_shows_no_key() {
        assert!(!format!("{:?}", member(1)).contains("PRIVATE"));
    }

    fn walk(dir: &Path) -> Vec<PathBuf> {
        let mut found = Vec::new();
        for entry in fs::read_dir(dir).unwrap() {
            let entry = entry.unwrap();
            // Links would show a file twice.
            if entry.file_type().unwrap().is_symlink() {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                found.push(entry.path());
                found.extend(walk(&entry.path()));
            } else {
                found.push(entry.path());
            }
        }
        found.retain(|path| path != dir);
        found
    }
}
