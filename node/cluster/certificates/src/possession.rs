//! Proves that a node holds the key of a member's certificate, also if that key was replaced long ago.
//!
//! Any copy of the member's disk can make this proof, so it must never admit a node by itself.

use rcgen::{KeyPair, SigningKey as _};
use serde::{Deserialize, Serialize};

use super::ca::{first_certificate, is_signed_by};
use super::{Identity, IdentityError, LiveTls, PeerIdentity};

/// The prefix of everything that is signed here, so that a proof cannot pass for any other signature by a
/// node's key.
const CONTEXT: &[u8] = b"conclave/possession/1\0";

#[derive(Serialize, Deserialize)]
pub struct Possession {
    certificate_pem: String,
    /// The signature of the subject, in hex.
    signature: String,
}

impl Possession {
    /// Signs `subject` with the key that `identity` has on disk.
    pub fn prove(identity: &Identity, subject: &[u8]) -> Result<Self, IdentityError> {
        let key = KeyPair::from_pem(identity.key().pem().expose()).map_err(|_| IdentityError::Key)?;
        let signature = key.sign(&[CONTEXT, subject].concat()).map_err(|_| IdentityError::Key)?;
        Ok(Self { certificate_pem: identity.certificate_pem().to_owned(), signature: hex::encode(signature) })
    }

    /// Returns the node that has signed `subject`, if a CA that `tls` trusts has certified its key.
    pub fn verify(&self, tls: &LiveTls, subject: &[u8]) -> Option<PeerIdentity> {
        let certificate = first_certificate(&self.certificate_pem).ok()?;
        let holder = tls.verify_holder(&certificate).ok()?;

        let signature = hex::decode(&self.signature).ok()?;
        let message = [CONTEXT, subject].concat();
        is_signed_by(&certificate, &conclave_tls::provider(), &message, &signature).then_some(holder)
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::*;
    use crate::ca::{NODE_VALIDITY, Terms, Usage};
    use crate::{ClusterCa, ClusterId, NodeKey};

    fn member(ca: &ClusterCa, node_id: u64, from: SystemTime, usage: Usage) -> Identity {
        let key = NodeKey::generate().unwrap();
        let terms = Terms { node_id, api_names: &[], from, validity: NODE_VALIDITY, origin: None };
        let certificate_pem = ca.issue_on(&key.csr_pem().unwrap(), terms, usage).unwrap();
        let peer = PeerIdentity { cluster_id: ca.cluster_id(), node_id };
        Identity::member("n", peer, key, certificate_pem, ca.certificate_pem()).unwrap()
    }

    #[test]
    fn only_the_key_of_a_trusted_certificate_proves_possession_and_only_for_its_subject() {
        let now = SystemTime::now();
        let long_ago = now - Duration::from_secs(90 * 86_400);
        let ca = ClusterCa::generate(ClusterId::random(), long_ago).unwrap();
        let tls = LiveTls::new(member(&ca, 1, now, Usage::ApiAndPeers)).unwrap();

        // This certificate has expired, and is of the kind that a disk has in strict mode.
        let older = member(&ca, 2, long_ago, Usage::Api);
        let proof = Possession::prove(&older, b"request").unwrap();
        assert_eq!(proof.verify(&tls, b"request"), older.peer());
        assert_eq!(proof.verify(&tls, b"another request"), None);

        let certificate_pem =
            member(&ca, 3, now, Usage::Api).certificate_pem().to_owned() + older.certificate_pem();
        assert_eq!(Possession { certificate_pem, ..proof }.verify(&tls, b"request"), None);

        let replaced_ca = ClusterCa::generate(ca.cluster_id(), now).unwrap();
        let untrusted = Possession::prove(&member(&replaced_ca, 2, now, Usage::Api), b"request").unwrap();
        assert_eq!(untrusted.verify(&tls, b"request"), None);
    }
}
