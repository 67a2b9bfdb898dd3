//! The cluster's CA, and its successor while it is being replaced: which CA issues which certificate, and
//! which CAs are trusted.
//!
//! | stage | issues for peers | peers trust | issues for the API | `ca.pem` |
//! |---|---|---|---|---|
//! | announced | old | both | old | both |
//! | issuing | new | both | old | both |
//! | overlap | new | new | old | both |
//! | done | new | new | new | new |
//!
//! Members in neighbouring stages accept each other, so the next stage may begin once all members have
//! entered the present one.

use conclave_proto::secret::Secret;
use serde::{Deserialize, Serialize};

use super::ca::{Terms, Usage};
use super::store::PeerCredential;
use super::{ClusterCa, ClusterId, Identity, IdentityError, NodeKey, PeerIdentity};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    Announced,
    Issuing,
    Overlap,
}

pub struct Authorities {
    /// The cluster's CA. During a replacement this is the old CA, until the replacement is done.
    pub current: ClusterCa,
    pub replacement: Option<Replacement>,
}

pub struct Replacement {
    pub next: ClusterCa,
    pub stage: Stage,
    /// The cluster's time until which the old CA issues the API's certificates.
    pub overlap_until_ms: u64,
}

/// The JSON form of [`Authorities`], with the certificates and private keys in PEM.
#[derive(Serialize, Deserialize)]
struct StoredAuthorities {
    certificate: String,
    key: String,
    /// The replacement in progress, if any. This field exists since storage format 9.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    replacement: Option<StoredReplacement>,
}

#[derive(Serialize, Deserialize)]
struct StoredReplacement {
    certificate: String,
    key: String,
    stage: Stage,
    overlap_until_ms: u64,
}

impl StoredReplacement {
    fn into_replacement(self, cluster_id: ClusterId) -> Result<Replacement, IdentityError> {
        let next = ClusterCa::from_pem(cluster_id, &self.certificate, &Secret::new(self.key))?;
        Ok(Replacement { next, stage: self.stage, overlap_until_ms: self.overlap_until_ms })
    }
}

impl Authorities {
    pub fn from_json(cluster_id: ClusterId, json: &[u8]) -> Result<Self, IdentityError> {
        let StoredAuthorities { certificate, key, replacement } =
            serde_json::from_slice(json).map_err(|_| IdentityError::Key)?;
        let replacement = replacement.map(|stored| stored.into_replacement(cluster_id));
        let current = ClusterCa::from_pem(cluster_id, &certificate, &Secret::new(key))?;
        Ok(Self { current, replacement: replacement.transpose()? })
    }

    pub fn stage(&self) -> Option<Stage> {
        self.replacement.as_ref().map(|replacement| replacement.stage)
    }

    /// Whether peers still trust a CA that is being replaced.
    pub fn trusts_both(&self) -> bool {
        matches!(self.stage(), Some(Stage::Announced | Stage::Issuing))
    }

    /// Moves a replacement to its next stage. After the last stage, the new CA becomes the current one.
    #[must_use]
    pub fn advanced(self) -> Self {
        let Some(replacement) = self.replacement else { return self };
        let stage = match replacement.stage {
            Stage::Announced => Stage::Issuing,
            Stage::Issuing => Stage::Overlap,
            Stage::Overlap => return Self { current: replacement.next, replacement: None },
        };
        Self { replacement: Some(Replacement { stage, ..replacement }), ..self }
    }

    /// Returns the CA that issues the certificates for the cluster port in the present stage.
    pub fn issuer_for_peers(&self) -> &ClusterCa {
        match &self.replacement {
            Some(replacement) if replacement.stage != Stage::Announced => &replacement.next,
            _ => &self.current,
        }
    }

    /// Returns the CA certificates that peers trust, in PEM. The issuer of the peers' certificates comes
    /// first.
    pub fn trusted_by_peers(&self) -> String {
        let issuer = self.issuer_for_peers().certificate_pem();
        match self.stage() {
            Some(Stage::Announced) => self.trusted_by_clients(),
            Some(Stage::Issuing) => [issuer, self.current.certificate_pem()].concat(),
            Some(Stage::Overlap) | None => issuer.to_owned(),
        }
    }

    /// Returns the CA certificates that API clients trust, in PEM. The issuer of the API's certificates comes
    /// first.
    pub fn trusted_by_clients(&self) -> String {
        let next = self.replacement.as_ref().map_or("", |replacement| replacement.next.certificate_pem());
        [self.current.certificate_pem(), next].concat()
    }

    /// Creates an identity with new keys. With `is_strict`, the key for peers is kept only in memory.
    pub fn new_identity(
        &self,
        name: &str,
        terms: Terms<'_>,
        is_strict: bool,
    ) -> Result<Identity, IdentityError> {
        // The cluster port needs a separate key if that key must stay off the disk, or if the CA is being
        // replaced, so that the two ports may have different issuers.
        let has_two_keys = is_strict || self.replacement.is_some();

        let key = NodeKey::generate()?;
        let usage = if has_two_keys { Usage::Api } else { Usage::ApiAndPeers };
        let certificate_pem = self.current.issue_on(&key.csr_pem()?, terms, usage)?;
        let peer = PeerIdentity { cluster_id: self.current.cluster_id(), node_id: terms.node_id };
        let identity = Identity::member(name, peer, key, certificate_pem, self.trusted_by_clients())?;

        if has_two_keys {
            return Ok(identity.with_peer_credential(self.peer_credential(terms, is_strict)?));
        }
        Ok(identity)
    }

    /// Creates a new key for the cluster port, with its certificate. With `is_ephemeral`, the key is kept
    /// only in memory.
    pub fn peer_credential(
        &self,
        terms: Terms<'_>,
        is_ephemeral: bool,
    ) -> Result<PeerCredential, IdentityError> {
        let key = NodeKey::generate()?;
        let certificate_pem = self.issuer_for_peers().issue_on(&key.csr_pem()?, terms, Usage::ApiAndPeers)?;
        Ok(PeerCredential { key, certificate_pem, ca_pem: self.trusted_by_peers(), is_ephemeral })
    }

    /// Whether `identity` is of the kind that [`Authorities::new_identity`] would create now. It must trust the
    /// same CAs. Its key for peers must be only in memory if `is_strict`, and on disk otherwise.
    pub fn fit(&self, identity: &Identity, is_strict: bool) -> bool {
        let fits =
            |own: PeerCredential| own.ca_pem == self.trusted_by_peers() && own.is_ephemeral == is_strict;
        identity.ca_pem() == self.trusted_by_clients() && identity.peer_credential().is_some_and(fits)
    }
}

/// Serializes the authorities with their private keys, in the form that [`Authorities::from_json`] reads.
pub fn to_json(current: &ClusterCa, replacement: Option<&Replacement>) -> Secret<String> {
    let key = |ca: &ClusterCa| ca.key_pem().expose().clone();
    let replacement = replacement.map(|Replacement { next, stage, overlap_until_ms }| StoredReplacement {
        certificate: next.certificate_pem().to_owned(),
        key: key(next),
        stage: *stage,
        overlap_until_ms: *overlap_until_ms,
    });
    let stored = StoredAuthorities {
        certificate: current.certificate_pem().to_owned(),
        key: key(current),
        replacement,
    };
    Secret::new(serde_json::to_string(&stored).expect("texts and numbers become JSON"))
}
