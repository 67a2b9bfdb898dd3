//! The OCSP responder (RFC 6960, with the profile of RFC 5019).
//!
//! Anybody can query the responder, so a request is small, writes nothing and costs at most one signature.
//! The status is read anew for each request. Only signatures are cached, keyed by the content that they sign.
//! Times are rounded and nonces are not echoed, so that the same question gets the same bytes for a minute.

use conclave_kernel::{Context, Error, Reply};
use conclave_keys::hash::HashAlgorithm;
use quick_cache::sync::Cache;

use crate::catalog::{Authority, DEFAULT, Issuer, Usage};
use crate::records::{after_s, now_s};
use crate::revocation;
use crate::x509::der::{
    self, ENUMERATED, Element, OCTETS, OID, SEQUENCE, constructed, generalized_time, primitive, sequence, tlv,
};
use crate::x509::serial::Serial;
use crate::x509::signature::{self, Algorithm};

pub const REQUEST_BYTES_MAX: usize = 2_048;
const CONTENT_TYPE: &str = "application/ocsp-response";
const BASIC_RESPONSE: &[u8] = b"\x2b\x06\x01\x05\x05\x07\x30\x01\x01";
const ROUNDING_S_MAX: u64 = 60;
/// Maximum number of cached signatures per mount.
const SIGNATURES_MAX: usize = 4_096;

/// An `OCSPResponseStatus` other than success.
#[derive(Clone, Copy)]
pub enum Refusal {
    Malformed = 1,
    Unauthorized = 6,
}

impl Refusal {
    pub fn reply(self) -> Reply {
        let status = match self {
            Self::Malformed => 400,
            Self::Unauthorized => 401,
        };
        Reply { status, ..Reply::raw(CONTENT_TYPE, sequence(&[&[ENUMERATED, 1, self as u8]])) }
    }
}

/// The question about one certificate in a request, which RFC 6960 calls a `CertID`.
struct Question<'a> {
    der: &'a [u8],
    hash: HashAlgorithm,
    name_hash: &'a [u8],
    key_hash: &'a [u8],
    serial: Serial,
}

impl<'a> Question<'a> {
    fn parse_all(request: &'a [u8]) -> Option<Vec<Self>> {
        if request.len() > REQUEST_BYTES_MAX {
            return None;
        }

        // The list of questions is the first sequence in the `TBSRequest`.
        let content = der::sequence_in(request)?.first()?.children(SEQUENCE)?;
        let list = content.into_iter().find(|part| part.tag == SEQUENCE)?.children(SEQUENCE)?;
        list.into_iter().map(Self::parse).collect::<Option<Vec<_>>>().filter(|all| !all.is_empty())
    }

    fn parse(request: Element<'a>) -> Option<Self> {
        let id = *request.children(SEQUENCE)?.first()?;
        let [algorithm, name_hash, key_hash, serial] = id.children(SEQUENCE)?[..] else { return None };
        let hash = signature::hash_in(algorithm)?;
        let name_hash = name_hash.content_if(OCTETS)?;
        let key_hash = key_hash.content_if(OCTETS)?;

        // The signed response repeats the question, so the question must have no room for bytes that an
        // attacker chooses.
        let parameters = &algorithm.children(SEQUENCE)?[1..];
        let has_only_null = parameters.iter().all(|parameter| parameter.raw == der::NULL);
        let hash_bytes = hash.digest(&[]).len();
        if !has_only_null || name_hash.len() != hash_bytes || key_hash.len() != hash_bytes {
            return None;
        }

        Some(Self { der: id.raw, hash, name_hash, key_hash, serial: Serial::from_element(serial)? })
    }

    fn is_about(&self, issuer: &Issuer) -> bool {
        let certificate = &issuer.certificate;
        self.hash.digest(&certificate.public_key.bytes) == self.key_hash
            && self.hash.digest(&certificate.subject) == self.name_hash
    }
}

pub fn is_request(request: &[u8]) -> bool {
    Question::parse_all(request).is_some()
}

/// Answers an OCSP request in DER. The issuer that the first question names signs the response.
pub fn respond(ctx: &mut Context<'_>, authority: &Authority<'_>, request: &[u8]) -> Result<Reply, Error> {
    if authority.crl.ocsp_disable {
        return Ok(Refusal::Unauthorized.reply());
    }
    let Some(questions) = Question::parse_all(request) else { return Ok(Refusal::Malformed.reply()) };
    ctx.view.spend(authority.issuers.len())?;

    // As in Vault, a question about a foreign issuer is answered by the default issuer, with status
    // `unknown`.
    let asked = authority
        .issuers
        .iter()
        .find(|issuer| questions[0].is_about(issuer))
        .or_else(|| authority.issuer(DEFAULT).ok());
    let Some((issuer, key)) =
        asked.and_then(|asked| authority.signer_for_scope(&asked.scope, Usage::OcspSigning))
    else {
        return Ok(Refusal::Unauthorized.reply());
    };

    // Look up each status. The tags of `CertStatus` are 0 for good, 1 for revoked and 2 for unknown.
    let now_s = now_s(ctx);
    let expiry_s = authority.crl.ocsp_expiry_s();
    let rounding_s = (expiry_s / 10).clamp(1, ROUNDING_S_MAX).cast_signed();
    let mut this_update_s = now_s - now_s % rounding_s;
    let mut statuses = Vec::new();
    for question in &questions {
        let revocation = revocation::find(ctx, authority.mount_uuid, &question.serial)?;
        let status = if !question.is_about(issuer) {
            tlv(primitive(2), &[])
        } else if let Some(revocation) = revocation.filter(|revocation| revocation.scope == issuer.scope) {
            // Rounding must not date the response before a revocation that it reports.
            this_update_s = this_update_s.max(revocation.revoked_s());
            let reason =
                revocation.reason_der().map(|reason| tlv(constructed(0), &[&reason])).unwrap_or_default();
            tlv(constructed(1), &[&generalized_time(revocation.revoked_s()), &reason])
        } else {
            // An unknown serial number counts as good, because roles with `no_store` leave no record.
            tlv(primitive(0), &[])
        };
        statuses.push(status);
    }

    // Encode the `ResponseData`, which is the part that is signed.
    let this_update = generalized_time(this_update_s);
    let next_update = match expiry_s {
        0 => Vec::new(),
        _ => tlv(constructed(0), &[&generalized_time(after_s(this_update_s, expiry_s))]),
    };
    let responses = questions
        .iter()
        .zip(statuses)
        .map(|(question, status)| sequence(&[question.der, &status, &this_update, &next_update]));
    let responder = tlv(constructed(2), &[&tlv(OCTETS, &[&issuer.certificate.public_key.id()])]);
    let content = sequence(&[&responder, &this_update, &der::list(SEQUENCE, responses)]);

    // Go's clients cannot read a response with PSS.
    let algorithm = Algorithm::for_key(key.key_type, issuer.revocation_algorithm(key).hash_bits(), false);
    let signatures = authority.ocsp_signatures.get_or_init(|| Cache::new(SIGNATURES_MAX));
    let cache_key = [algorithm.name.as_bytes(), &HashAlgorithm::Sha2_256.digest(&content)].concat();
    let signature = match signatures.get(&cache_key) {
        Some(signature) => signature,
        None => {
            let signature = key.sign_detached(ctx, algorithm, &content)?;
            signatures.insert(cache_key, signature.clone());
            signature
        }
    };

    let basic_response = sequence(&[&content, &signature]);
    let response_bytes = sequence(&[&tlv(OID, &[BASIC_RESPONSE]), &tlv(OCTETS, &[&basic_response])]);
    let successful = [ENUMERATED, 1, 0];
    Ok(Reply::raw(CONTENT_TYPE, sequence(&[&successful, &tlv(constructed(0), &[&response_bytes])])))
}
