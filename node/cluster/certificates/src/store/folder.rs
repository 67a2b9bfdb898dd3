//! The files of one identity's folder, and their formats.
//!
//! `whole.json` holds all of the identity. The other files hold one part each. Releases before 0.6.0 read and
//! write only those other files.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use conclave_proto::secret::Secret;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Identity, NodeKey, PeerCredential, io_error};
use crate::{ClusterId, IdentityError, PeerIdentity};

pub const WHOLE_FILE: &str = "whole.json";
const HOLDER_FILE: &str = "identity.json";
pub const KEY_FILE: &str = "node-key.pem";
pub const CERTIFICATE_FILE: &str = "node.pem";
pub const CA_FILE: &str = "ca.pem";
pub const PEER_KEY_FILE: &str = "peer-key.json";
/// Largest identity file that is read, in bytes.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// The content of `identity.json`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Holder {
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<ClusterId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    node_id: Option<u64>,
}

/// The content of `whole.json`. `Text` is borrowed for writing, and owned for reading.
#[derive(Serialize, Deserialize)]
struct Whole<Text> {
    holder: Holder,
    key: Text,
    certificate: Text,
    ca: Text,
    /// The key, certificate and CAs for the cluster port. This is also the content of `peer-key.json`.
    for_peers: Option<(Text, Text, Text)>,
}

impl<'a> Whole<&'a str> {
    fn from_identity(identity: &'a Identity) -> Self {
        // An ephemeral credential must never reach the disk.
        let stored = identity.for_peers.as_ref().filter(|credential| !credential.is_ephemeral);
        let for_peers = stored.map(|PeerCredential { key, certificate_pem, ca_pem, .. }| {
            (key.0.expose().as_str(), certificate_pem.as_str(), ca_pem.as_str())
        });

        Self {
            holder: Holder {
                name: identity.name.clone(),
                cluster_id: identity.member.map(|peer| peer.cluster_id),
                node_id: identity.member.map(|peer| peer.node_id),
            },
            key: identity.key.0.expose(),
            certificate: &identity.certificate_pem,
            ca: &identity.ca_pem,
            for_peers,
        }
    }
}

impl Whole<String> {
    /// Checks that the parts belong together. `source` is the path that an error names.
    fn into_identity(self, source: &Path) -> Result<Identity, IdentityError> {
        let key = NodeKey(Secret::new(self.key));
        let for_peers = self.for_peers.map(|(key, certificate_pem, ca_pem)| PeerCredential {
            key: NodeKey(Secret::new(key)),
            certificate_pem,
            ca_pem,
            is_ephemeral: false,
        });
        let member = match (self.holder.cluster_id, self.holder.node_id) {
            (Some(cluster_id), Some(node_id)) => Some(PeerIdentity { cluster_id, node_id }),
            (None, None) => None,
            _ => return Err(damage_error(source, "only one of cluster_id and node_id is set")),
        };

        let identity = Identity {
            name: self.holder.name,
            member,
            key,
            certificate_pem: self.certificate,
            ca_pem: self.ca,
            for_peers,
        };
        identity.check().map_err(|error| damage_error(source, error.to_string()))?;
        Ok(identity)
    }
}

/// Returns the content of `whole.json`.
pub fn whole(identity: &Identity) -> Secret<String> {
    to_json(&Whole::from_identity(identity))
}

/// Returns the names and contents of the files with the identity's parts.
pub fn parts(identity: &Identity) -> Vec<(&'static str, Secret<String>)> {
    let whole = Whole::from_identity(identity);
    let mut parts = vec![
        (HOLDER_FILE, to_json(&whole.holder)),
        (KEY_FILE, Secret::new(whole.key.to_owned())),
        (CERTIFICATE_FILE, Secret::new(whole.certificate.to_owned())),
        (CA_FILE, Secret::new(whole.ca.to_owned())),
    ];
    if let Some(for_peers) = &whole.for_peers {
        parts.push((PEER_KEY_FILE, to_json(for_peers)));
    }
    parts
}

/// Loads the identity from the folder's `whole.json`. Returns `None` if there is no such file.
pub fn load_whole(folder: &Path) -> Result<Option<Identity>, IdentityError> {
    let path = folder.join(WHOLE_FILE);
    let Some(json) = read(&path)? else { return Ok(None) };
    parse::<Whole<String>>(&path, &json)?.into_identity(&path).map(Some)
}

/// Loads the identity from the files of its parts. Returns `None` if the folder has none of them, or is no folder.
pub fn load_parts(folder: &Path) -> Result<Option<Identity>, IdentityError> {
    if [HOLDER_FILE, KEY_FILE, CERTIFICATE_FILE, CA_FILE].iter().all(|name| !folder.join(name).exists()) {
        return Ok(None);
    }

    let require = |name: &str| {
        let path = folder.join(name);
        read(&path)?.ok_or_else(|| damage_error(&path, "it is missing"))
    };

    // If this file is missing or unusable, the node makes a new key for peers when it is unsealed.
    let for_peers = require(PEER_KEY_FILE).and_then(|json| parse(folder, &json)).ok();
    let whole = Whole {
        holder: parse(&folder.join(HOLDER_FILE), &require(HOLDER_FILE)?)?,
        certificate: require(CERTIFICATE_FILE)?.expose().clone(),
        ca: require(CA_FILE)?.expose().clone(),
        key: require(KEY_FILE)?.expose().clone(),
        for_peers,
    };
    whole.into_identity(folder).map(Some)
}

/// Reads a small text file. Returns `None` if there is no such file.
pub fn read(path: &Path) -> Result<Option<Secret<String>>, IdentityError> {
    if fs::metadata(path).is_ok_and(|file| file.len() > FILE_BYTES_MAX) {
        return Err(damage_error(path, "it is too large"));
    }
    match fs::read_to_string(path) {
        Ok(text) => Ok(Some(Secret::new(text))),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        Err(error) if error.kind() == ErrorKind::InvalidData => Err(damage_error(path, "it is not text")),
        Err(error) => Err(io_error("read", path, error)),
    }
}

fn to_json(value: &impl Serialize) -> Secret<String> {
    Secret::new(serde_json::to_string_pretty(value).expect("the records have string keys only"))
}

fn parse<T: DeserializeOwned>(path: &Path, json: &Secret<String>) -> Result<T, IdentityError> {
    // The parser's own message may quote a private key.
    serde_json::from_str(json.expose())
        .map_err(|error| damage_error(path, format!("it cannot be parsed at line {}", error.line())))
}

fn damage_error(path: &Path, reason: impl Into<String>) -> IdentityError {
    IdentityError::Damaged { path: path.to_owned(), reason: reason.into() }
}
