//! Recognizes a signature algorithm in each encoding that Go accepts. webpki compares bytes, and so knows only
//! the encoding that the public web prescribes.

use rustls::pki_types::{AlgorithmIdentifier, alg_id};

use crate::certificate::{INTEGER, OID, Reader, SEQUENCE};

const NULL: &[u8] = &[0x05, 0];
const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
const MGF1: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 8];
/// The common prefix of the OIDs of SHA-256, SHA-384 and SHA-512.
const SHA_2: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2];
/// The tags of the fields of `RSASSA-PSS-params` (RFC 4055, 3.1).
const HASH: u8 = 0xa0;
const MASK: u8 = 0xa1;
const SALT_LENGTH: u8 = 0xa2;
/// The encoded `trailerField` with its only defined value, which is also its default.
const TRAILER: &[u8] = &[0xa3, 3, INTEGER, 1, 1];

/// The algorithms that their OID identifies, whatever parameters follow it.
const WITHOUT_PARAMETERS: [AlgorithmIdentifier; 6] = [
    alg_id::ECDSA_SHA256,
    alg_id::ECDSA_SHA384,
    alg_id::ECDSA_SHA512,
    alg_id::RSA_PKCS1_SHA256,
    alg_id::RSA_PKCS1_SHA384,
    alg_id::RSA_PKCS1_SHA512,
];

/// Returns webpki's encoding of a signature algorithm, or `None` if the algorithm is not accepted.
/// `identifier` is the content of an `AlgorithmIdentifier`.
pub fn recognize(identifier: &[u8]) -> Option<AlgorithmIdentifier> {
    // Ed25519 must have no parameters (RFC 8410, 3).
    if identifier == alg_id::ED25519.as_ref() {
        return Some(alg_id::ED25519);
    }

    let mut parts = Reader(identifier);
    let id = parts.content(OID)?.0;
    if id == RSA_PSS {
        return recognize_pss(parts.last(SEQUENCE)?);
    }

    let has_id = |known: &AlgorithmIdentifier| Reader(known.as_ref()).content(OID) == Some(Reader(id));
    WITHOUT_PARAMETERS.into_iter().find(has_id)
}

/// Accepts RSA-PSS if the message and the mask use the same hash, and the salt is as long as that hash.
fn recognize_pss(mut parameters: Reader<'_>) -> Option<AlgorithmIdentifier> {
    let hash = hash_id(parameters.content(HASH)?)?;
    let mut mask = parameters.content(MASK)?.last(SEQUENCE)?;
    let salt_length = parameters.content(SALT_LENGTH)?.last(INTEGER)?.0;

    let is_usual_mask = mask.content(OID)?.0 == MGF1 && hash_id(mask)? == hash;
    let is_usual_trailer = parameters.0.is_empty() || parameters.0 == TRAILER;
    if !is_usual_mask || !is_usual_trailer {
        return None;
    }

    // The last byte of the OID selects the hash. The salt's length is in bytes.
    match (hash.strip_prefix(SHA_2)?, salt_length) {
        ([1], [32]) => Some(alg_id::RSA_PSS_SHA256),
        ([2], [48]) => Some(alg_id::RSA_PSS_SHA384),
        ([3], [64]) => Some(alg_id::RSA_PSS_SHA512),
        _ => None,
    }
}

/// Returns the OID in a hash's `AlgorithmIdentifier`. Its parameters may be absent or NULL (RFC 4055, 2.1).
fn hash_id(identifier: Reader<'_>) -> Option<&[u8]> {
    let mut parts = identifier.last(SEQUENCE)?;
    let id = parts.content(OID)?.0;
    (parts.0.is_empty() || parts.0 == NULL).then_some(id)
}
