//! Clients that get certificates from one issuer and revoke them, at all nodes. Each judges the answers itself: an
//! acknowledged revocation appears in OCSP at once and in the CRL soon, and stays in both, even after a restore. The CRL's
//! number never falls, and no two different CRLs have the same number.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use aws_lc_rs::digest::{SHA256, digest};
use conclave_faults::Checker;
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use reqwest::Method;
use serde_json::json;
use x509_parser::prelude::{CertificateRevocationList, FromDer as _, X509Certificate};

use super::Shared;
use super::witness::{Connection, Witness};
use crate::cluster::Api;
use crate::node::name;

/// The first number of the subscribers' random streams. No other client uses these numbers.
const FIRST_SUBSCRIBER: u64 = 9_000_000;
const KEPT_MAX: usize = 200;
/// How long a client asks about a certificate at most, because a soak's certificates expire and leave the
/// CRL.
pub const CERTIFICATES_KEPT: Duration = Duration::from_secs(600);
/// How many CRLs in a row may lack a revocation. The limit counts answers, because time also passes while no
/// node can publish.
const UNLISTED_MAX: u32 = 30;
/// The `AlgorithmIdentifier` of SHA-256.
const HASH: &[u8] = b"\x30\x0b\x06\x09\x60\x86\x48\x01\x65\x03\x04\x02\x01";
/// The tags of an OCSP status.
const GOOD: u8 = 0x80;
const REVOKED: u8 = 0xa1;

pub struct Subscriber {
    connection: Connection,
    known: Known,
    known_since: Instant,
}

#[derive(Default)]
struct Known {
    /// The hashes of the issuer's name and key, encoded as in an OCSP request.
    issuer: Vec<u8>,
    certificates: VecDeque<Certificate>,
    /// The number and the bytes of the newest CRL.
    crl: (u64, Vec<u8>),
}

struct Certificate {
    serial: Vec<u8>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Good,
    /// A revocation was sent, but not acknowledged.
    MaybeRevoked,
    /// The certificate is revoked, and has been missing from this many CRLs since.
    Revoked(u32),
    /// The certificate has appeared in a CRL.
    Listed,
}

/// Mounts the PKI engine with an issuer and a role. The issuer and its certificates outlast all clock jumps.
pub async fn create_issuer(api: &Api) -> anyhow::Result<()> {
    for (path, body) in [
        ("sys/mounts/pki", json!({"type": "pki", "config": {"max_lease_ttl": "175200h"}})),
        ("pki/root/generate/internal", json!({"common_name": "Chaos", "key_type": "ec", "ttl": "175200h"})),
        ("pki/roles/any", json!({"allow_any_name": true, "key_type": "ec", "ttl": "17520h"})),
    ] {
        api.call(Method::POST, path, Some(&body)).await?;
    }
    Ok(())
}

/// Encodes a DER element whose content is shorter than 128 bytes.
fn element(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag, content.len() as u8], content].concat()
}

impl Certificate {
    /// Returns the violation in this OCSP status, if any.
    fn judge(&mut self, status: Option<u8>) -> Option<&'static str> {
        match (status, self.state) {
            (Some(GOOD), State::Revoked(_) | State::Listed) => {
                Some("OCSP says good for a revoked certificate")
            }
            (Some(REVOKED), State::Good) => {
                Some("OCSP says revoked for a certificate that nobody has revoked")
            }
            (Some(REVOKED), State::MaybeRevoked) => {
                self.state = State::Revoked(0);
                None
            }
            (Some(GOOD | REVOKED), _) => None,
            _ => Some("OCSP does not know a certificate of its issuer"),
        }
    }
}

impl Known {
    /// Records this CRL as the newest, and returns the violation in it, if any.
    fn judge(&mut self, number: u64, der: &[u8], listed: &BTreeSet<&[u8]>) -> Option<&'static str> {
        if number < self.crl.0 {
            return Some("the CRL's number has fallen");
        }
        if number == self.crl.0 && der != self.crl.1 {
            return Some("two CRLs have one number");
        }

        self.crl = (number, der.to_vec());
        for certificate in &mut self.certificates {
            certificate.state = match (listed.contains(&certificate.serial[..]), certificate.state) {
                (true, State::Good) => return Some("the CRL has a certificate that nobody has revoked"),
                (true, _) => State::Listed,
                (false, State::Listed) => return Some("a revocation has left the CRL"),
                (false, State::Revoked(UNLISTED_MAX)) => return Some("a revocation does not reach the CRL"),
                (false, State::Revoked(missed)) => State::Revoked(missed + 1),
                (false, state) => state,
            };
        }
        None
    }
}

impl Subscriber {
    pub fn new(id: u32, shared: Arc<Shared>, seed: u64) -> anyhow::Result<Self> {
        let connection = Connection::new(id, shared, seed, FIRST_SUBSCRIBER + u64::from(id))?;
        Ok(Self { connection, known: Known::default(), known_since: Instant::now() })
    }

    async fn get(&self, node: usize, path: &str) -> Option<Vec<u8>> {
        let response =
            self.connection.get(&format!("{}/v1/pki/{path}", self.connection.shared.urls[node])).await?;
        if response.status() != 200 {
            return None;
        }
        Some(response.bytes().await.ok()?.to_vec())
    }

    async fn learn_issuer(&mut self, node: usize) -> Option<()> {
        let der = self.get(node, "ca").await?;
        let (_, issuer) = X509Certificate::from_der(&der).ok()?;
        let parts = [issuer.subject().as_raw(), &issuer.public_key().subject_public_key.data];
        self.known.issuer = parts.map(|part| element(4, digest(&SHA256, part).as_ref())).concat();
        Some(())
    }

    async fn issue(&mut self, node: usize) -> Option<()> {
        let body = json!({ "common_name": "a.example.com" });
        let (_, answer) = self.connection.ask(node, Method::POST, "pki/issue/any", Some(body)).await?;
        let digits = answer["data"]["serial_number"].as_str()?.replace(':', "");
        let serial = HEXLOWER.decode(digits.as_bytes()).ok()?;

        self.known.certificates.push_back(Certificate { serial, state: State::Good });
        if self.known.certificates.len() > KEPT_MAX {
            self.known.certificates.pop_front();
        }
        Some(())
    }

    async fn revoke(&mut self, node: usize) -> Option<()> {
        let is_open = |one: &&mut Certificate| matches!(one.state, State::Good | State::MaybeRevoked);
        let certificate = self.known.certificates.iter_mut().rfind(is_open)?;
        certificate.state = State::MaybeRevoked;
        let body = json!({ "serial_number": HEXLOWER.encode(&certificate.serial) });
        let (_, answer) = self.connection.ask(node, Method::POST, "pki/revoke", Some(body)).await?;
        if answer["data"]["state"] == "revoked" {
            certificate.state = State::Revoked(0);
        }
        Some(())
    }

    /// Asks OCSP for the status of a certificate, and returns the violation in the response, if any.
    async fn ask_ocsp(&mut self, node: usize) -> Option<&'static str> {
        let newest = self.known.certificates.len().checked_sub(1)?;
        let random = &mut self.connection.random;
        let place = if random.chance(50) { newest } else { random.index(newest + 1) };

        let serial = element(2, &self.known.certificates[place].serial);
        let id = element(0x30, &[HASH, &self.known.issuer, &serial].concat());
        // The ID is nested in four sequences: Request, the list of requests, TBSRequest and OCSPRequest.
        let request = (0..4).fold(id.clone(), |inner, _| element(0x30, &inner));
        let response = self.get(node, &format!("ocsp/{}", BASE64URL_NOPAD.encode(&request))).await?;

        // The response repeats the certificate's ID from the request, and the tag of the status follows the ID.
        let status =
            response.windows(id.len() + 1).find(|part| part.starts_with(&id)).map(|part| part[id.len()]);
        if status == Some(REVOKED) {
            self.connection.shared.revocations_seen.fetch_add(1, Ordering::Relaxed);
        }
        self.known.certificates[place].judge(status)
    }

    /// Fetches the CRL, and returns the violation in it, if any.
    async fn read_crl(&mut self, node: usize) -> Option<&'static str> {
        let der = self.get(node, "crl").await?;
        let Ok((_, crl)) = CertificateRevocationList::from_der(&der) else {
            return Some("the CRL is malformed");
        };
        let number = crl.crl_number().and_then(|number| u64::try_from(number).ok()).unwrap_or_default();
        let listed = crl.iter_revoked_certificates().map(|entry| entry.raw_serial()).collect();
        self.known.judge(number, &der, &listed)
    }
}

impl Witness for Subscriber {
    const THINK_MAX: Duration = Duration::from_millis(150);

    fn connection(&mut self) -> &mut Connection {
        &mut self.connection
    }

    /// Forgets the certificates only if the cluster was lost. A restore into the same cluster undoes no
    /// revocation.
    fn forget(&mut self) {
        if self.connection.notice_loss() {
            self.known = Known::default();
        }
    }

    async fn act(&mut self) {
        if self.known_since.elapsed() > CERTIFICATES_KEPT {
            self.known.certificates.clear();
            self.known_since = Instant::now();
        }

        let node = self.connection.node();
        let finding = match self.connection.random.index(10) {
            _ if self.known.issuer.is_empty() => self.learn_issuer(node).await.and(None),
            0..=2 => self.issue(node).await.and(None),
            3..=4 => self.revoke(node).await.and(None),
            5..=7 => self.ask_ocsp(node).await,
            _ => self.read_crl(node).await,
        };

        if let Some(finding) = finding {
            self.connection.shared.accuse_unless_lost(format!(
                "{}: {finding}, at {}",
                Checker::Certificates.name(),
                name(node)
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_is_in_ocsp_at_once_and_stays_in_the_crl() {
        let of = |state| Certificate { serial: vec![1], state };
        for (state, status, is_wrong) in [
            (State::Good, GOOD, false),
            (State::Good, REVOKED, true),
            (State::MaybeRevoked, GOOD, false),
            (State::Revoked(0), GOOD, true),
            (State::Listed, REVOKED, false),
            (State::Good, 0x82, true),
        ] {
            assert_eq!(of(state).judge(Some(status)).is_some(), is_wrong, "{status}");
        }
        let mut known = Known { certificates: [of(State::Revoked(0))].into(), ..Known::default() };
        let (without, with) = (BTreeSet::new(), BTreeSet::from([&[1][..]]));
        assert_eq!([known.judge(5, b"a", &without), known.judge(6, b"b", &with)], [None, None]);
        assert_eq!(known.judge(5, b"a", &with), Some("the CRL's number has fallen"));
        assert_eq!(known.judge(6, b"c", &with), Some("two CRLs have one number"));
        assert_eq!(known.judge(7, b"d", &without), Some("a revocation has left the CRL"));
    }
}
