//! Parses an OCSP response (RFC 6960, 4.2). A response is accepted only if it is about the certificate in
//! question, and is signed by that certificate's issuer or by a responder that the issuer or the role has
//! authorized (CVE-2024-2660).

use std::time::Duration;

use conclave_tls::{Usage, find_issuer, is_signed_by};
use rustls_pki_types::{CertificateDer, UnixTime};
use x509_parser::asn1_rs::{Any, BitString, Enumerated, FromDer, GeneralizedTime, Oid, Tag, oid};
use x509_parser::extensions::X509Extension;
use x509_parser::oid_registry::OID_HASH_SHA1;

use super::request::CertId;
use crate::cert::parsed::Certificate;

/// `id-pkix-ocsp-basic`.
const BASIC: Oid<'static> = oid!(1.3.6.1.5.5.7.48.1.1);
/// The response status `successful`.
const SUCCESSFUL: u32 = 0;
/// Maximum number of certificates in a response that are tried.
const CERTIFICATES_MAX: usize = 4;
/// Maximum difference between the clocks of a responder and of this cluster.
const SKEW_MS: i64 = 5 * 60 * 1_000;
/// How long a response without `nextUpdate` is valid.
const DEFAULT_VALIDITY_MS: i64 = 10 * 1_000;
const MS_PER_S: i64 = 1_000;

const UNREADABLE: &str = "its OCSP responder's answer cannot be read";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Good,
    Revoked,
    /// The responder does not know the certificate.
    Unknown,
}

/// A response with a valid signature.
pub struct Answer {
    pub status: Status,
    this_update_ms: i64,
    valid_until_ms: i64,
}

/// The authorities that may sign responses about a certificate.
pub struct Signers<'a> {
    pub issuer: &'a CertificateDer<'a>,
    /// Further signers that the role trusts (`ocsp_ca_certificates`).
    pub trusted: &'a [Certificate],
    pub now_ms: u64,
}

impl Answer {
    /// Parses a response, verifies its signature, and returns its status for the certificate `asked`.
    ///
    /// # Errors
    /// An error message: why the response is refused.
    pub fn read(body: &[u8], asked: &CertId, signers: &Signers<'_>) -> Result<Self, &'static str> {
        let mut all = DerReader(body);
        let mut response = all.sequence().ok_or(UNREADABLE)?;
        if !all.0.is_empty() {
            return Err(UNREADABLE);
        }

        let Enumerated(status) = response.next().ok_or(UNREADABLE)?;
        if status != SUCCESSFUL {
            return Err("its OCSP responder cannot answer");
        }

        let basic = response.next_if_tagged(0).and_then(|mut bytes| basic(&mut bytes)).ok_or(UNREADABLE)?;
        let signed = Signed::read(basic).ok_or(UNREADABLE)?;
        if !signed.is_by_any(signers) {
            return Err("its OCSP responder's answer is not signed by its issuer or an authorized responder");
        }

        let answers = answers(signed.data, asked).ok_or(UNREADABLE)?;
        match <[Self; 1]>::try_from(answers) {
            Ok([answer]) => Ok(answer),
            Err(_) => Err("its OCSP responder's answer does not have exactly one status for it"),
        }
    }

    /// Whether the response is valid at `now_ms`. With `is_strict`, an expired response gets no tolerance for clock
    /// differences. Set `is_strict` as long as a newer response can still be requested.
    pub fn is_current(&self, now_ms: u64, is_strict: bool) -> bool {
        let now_ms = i64::try_from(now_ms).unwrap_or(i64::MAX);
        let skew_ms = if is_strict { 0 } else { SKEW_MS };
        self.this_update_ms <= now_ms.saturating_add(SKEW_MS)
            && now_ms <= self.valid_until_ms.saturating_add(skew_ms)
    }

    pub fn age_s(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(u64::try_from(self.this_update_ms).unwrap_or_default()) / 1_000
    }
}

/// Reads the elements of a DER structure one after another.
#[derive(Clone, Copy)]
struct DerReader<'a>(&'a [u8]);

impl<'a> DerReader<'a> {
    fn next<T: FromDer<'a>>(&mut self) -> Option<T> {
        let (rest, part) = T::from_der(self.0).ok()?;
        self.0 = rest;
        Some(part)
    }

    fn sequence(&mut self) -> Option<Self> {
        let part: Any<'_> = self.next()?;
        (part.header.is_universal() && part.tag() == Tag::Sequence).then_some(Self(part.data))
    }

    /// Consumes the next element and returns its content, if the element has this context-specific tag.
    /// Otherwise consumes nothing.
    fn next_if_tagged(&mut self, number: u32) -> Option<Self> {
        let mut after = *self;
        let part: Any<'_> = after.next()?;
        if !part.header.is_contextspecific() || part.tag() != Tag(number) {
            return None;
        }
        *self = after;
        Some(Self(part.data))
    }

    fn time_ms(&mut self) -> Option<i64> {
        let time = self.next::<GeneralizedTime>()?.utc_datetime().ok()?;
        time.unix_timestamp().checked_mul(MS_PER_S)
    }

    /// Whether the structure ends here, after optional extensions. None of them may be critical.
    fn ends_after_extensions(mut self) -> bool {
        if let Some(mut extensions) = self.next_if_tagged(1) {
            let Some(mut list) = extensions.sequence() else { return false };
            while !list.0.is_empty() {
                match X509Extension::from_der(list.0) {
                    Ok((rest, extension)) if !extension.critical => list.0 = rest,
                    _ => return false,
                }
            }
        }
        self.0.is_empty()
    }
}

/// Returns the content of a basic OCSP response, which is the only supported type.
fn basic<'a>(bytes: &mut DerReader<'a>) -> Option<&'a [u8]> {
    let mut bytes = bytes.sequence()?;
    if bytes.next::<Oid<'_>>()? != BASIC {
        return None;
    }
    bytes.next()
}

/// Signed data, and its signature.
struct Signed<'a> {
    data: &'a [u8],
    /// The content of the algorithm's identifier.
    algorithm: &'a [u8],
    signature: BitString<'a>,
    certificates: Vec<CertificateDer<'a>>,
}

impl<'a> Signed<'a> {
    fn read(basic: &'a [u8]) -> Option<Self> {
        let mut parts = DerReader(basic).sequence()?;
        // The signature covers the whole first element, including its tag and length.
        let all = parts.0;
        parts.sequence()?;
        let data = &all[..all.len() - parts.0.len()];

        let algorithm = parts.sequence()?.0;
        let signature = parts.next()?;

        let mut certificates = Vec::new();
        if let Some(mut list) = parts.next_if_tagged(0) {
            let mut list = list.sequence()?;
            while !list.0.is_empty() && certificates.len() < CERTIFICATES_MAX {
                let before = list.0;
                list.sequence()?;
                certificates.push(CertificateDer::from(&before[..before.len() - list.0.len()]));
            }
        }
        Some(Self { data, algorithm, signature, certificates })
    }

    /// Whether the signature is that of the issuer, of a signer that the role trusts, or of a responder that the
    /// issuer has authorized.
    fn is_by_any(&self, signers: &Signers<'_>) -> bool {
        let mut trusted = signers.trusted.iter().filter(|signer| signer.is_valid_at(signers.now_ms));
        self.is_by(signers.issuer)
            || trusted.any(|signer| self.is_by(&CertificateDer::from(signer.der.as_slice())))
            || self
                .certificates
                .iter()
                .any(|delegate| signers.have_authorized(delegate) && self.is_by(delegate))
    }

    fn is_by(&self, signer: &CertificateDer<'_>) -> bool {
        self.signature.unused_bits == 0
            && is_signed_by(signer, self.algorithm, self.data, self.signature.as_ref())
    }
}

impl Signers<'_> {
    /// Whether the issuer has signed this certificate to authorize an OCSP responder.
    fn have_authorized(&self, delegate: &CertificateDer<'_>) -> bool {
        let now = UnixTime::since_unix_epoch(Duration::from_millis(self.now_ms));
        find_issuer(delegate, &[], std::slice::from_ref(self.issuer), Usage::OcspSigning, now).is_ok()
    }
}

/// Parses the signed data of a response, and returns all of its statuses for the certificate `asked`.
fn answers(data: &[u8], asked: &CertId) -> Option<Vec<Answer>> {
    let mut data = DerReader(data).sequence()?;
    // There is only one version, which some responders write explicitly.
    let _version = data.next_if_tagged(0);
    let _responder: Any<'_> = data.next()?;
    let produced_at_ms = data.time_ms()?;

    let mut responses = data.sequence()?;
    let mut found = Vec::new();
    while !responses.0.is_empty() {
        let mut response = responses.sequence()?;
        let is_asked = cert_id(response.sequence()?).is_some_and(|id| id == *asked);
        let status: Any<'_> = response.next()?;
        let status = match (status.header.is_contextspecific(), status.tag()) {
            (true, Tag(0)) => Status::Good,
            (true, Tag(1)) => Status::Revoked,
            (true, Tag(2)) => Status::Unknown,
            _ => return None,
        };

        let this_update_ms = response.time_ms()?;
        let next_update_ms = match response.next_if_tagged(0) {
            Some(mut next) => Some(next.time_ms()?),
            None => None,
        };
        let valid_until_ms = next_update_ms.unwrap_or(produced_at_ms.saturating_add(DEFAULT_VALIDITY_MS));

        if !response.ends_after_extensions() {
            return None;
        }
        if is_asked {
            found.push(Answer { status, this_update_ms, valid_until_ms });
        }
    }
    data.ends_after_extensions().then_some(found)
}

/// Parses a certificate ID. Returns `None` if it is malformed, or uses another hash than SHA-1, which is the
/// hash in all requests from this server.
fn cert_id(mut parts: DerReader<'_>) -> Option<CertId> {
    if parts.sequence()?.next::<Oid<'_>>()? != OID_HASH_SHA1 {
        return None;
    }
    Some(CertId {
        issuer_name_hash: parts.next::<&[u8]>()?.to_vec(),
        issuer_key_hash: parts.next::<&[u8]>()?.to_vec(),
        serial: parts.next::<Any<'_>>().filter(|serial| serial.tag() == Tag::Integer)?.data.to_vec(),
    })
}
