//! Finds a path from a trusted authority to the peer's certificate. [`limits`] validates each path that is
//! found.
//!
//! webpki verifies signatures. Its own path search is not used: it follows the rules of the
//! public web, cannot be configured, and knows neither the limits of a trusted authority nor most kinds of
//! name constraints.

use std::collections::VecDeque;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use webpki::{ALL_VERIFICATION_ALGS, RawPublicKeyEntity};

use crate::algorithm::recognize;
use crate::certificate::{Certificate, SUBJECT_ALT_NAME};
use crate::explain::{broken_limit, unverified};
use crate::limits::{self, Usage};
use crate::names::{Budget, Reading};

/// Maximum number of intermediates that are considered, because the peer chooses how many it sends. Further
/// ones are ignored.
const INTERMEDIATES_MAX: usize = 32;
/// Maximum number of signatures that one search verifies. Each step of the search verifies one, so this
/// bounds the number of paths too.
const SIGNATURES_MAX: usize = 100;
/// The common prefix of the algorithm identifiers of all RSA signatures.
const PKCS_1: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
const RSA_BYTES_MIN: usize = 256;

/// Accepts a certificate that is itself among the `trusted`, or has a valid path to one of them.
pub fn verify(
    leaf: &[u8],
    intermediates: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
    usage: Usage,
    now: UnixTime,
) -> Result<(), CertificateError> {
    if !trusted.iter().any(|one| one.as_ref() == leaf) {
        return find_issuer(leaf, intermediates, trusted, usage, now).map(drop);
    }
    limits::check(&[], &Certificate::parse(leaf)?, usage, now, &mut Budget::new()).map(drop)
}

/// Returns the certificate that has signed `leaf`, on a valid path to one of the `trusted` certificates.
///
/// # Errors
/// There is no such path. If there are paths with valid signatures, the error is that of the shortest one.
pub fn find_issuer<'a>(
    leaf: &[u8],
    intermediates: &'a [CertificateDer<'_>],
    trusted: &'a [CertificateDer<'_>],
    usage: Usage,
    now: UnixTime,
) -> Result<&'a [u8], CertificateError> {
    let leaf = Certificate::parse(leaf)?;
    let intermediates: Vec<_> =
        intermediates.iter().take(INTERMEDIATES_MAX).map(|der| parse_whole(der)).collect::<Result<_, _>>()?;
    let trusted: Vec<_> = trusted.iter().flat_map(|der| Certificate::parse(der)).collect();
    // A server whose own certificate is trusted must not vouch for others.
    let roots = trusted.iter().filter(|one| one.is_authority());

    // Search breadth-first from the roots down, so that no key is used before a trusted key has vouched for
    // it.
    let mut paths: VecDeque<_> = roots.map(|root| vec![root]).collect();
    let (mut signatures, mut budget) = (0, Budget::new());
    let (mut fault, mut no_path) = (None, CertificateError::UnknownIssuer);
    while let Some(path) = paths.pop_front() {
        let issuer = path[path.len() - 1];
        // Try to extend the path: first by the leaf (`None`), then by each intermediate.
        for intermediate in [None].into_iter().chain(intermediates.iter().map(Some)) {
            let next = intermediate.unwrap_or(&leaf);
            let is_trusted_itself = intermediate.is_none() && path.len() == 1 && leaf.der == issuer.der;
            if next.issuer != issuer.subject
                || !is_trusted_itself && path.iter().any(|one| is_same_holder(one, next))
            {
                continue;
            }

            signatures += 1;
            if signatures > SIGNATURES_MAX {
                return Err(unverified(
                    "its chain has too many possible paths: send only the intermediates that it needs",
                ));
            }

            match (has_signed(issuer, next), intermediate) {
                (Ok(true), None) => match limits::check(&path, &leaf, usage, now, &mut budget) {
                    Ok(Reading::Strict) if !is_first_choice(&path, &trusted, &intermediates, now) => {
                        let why = "its chain has two certificates of one authority: leave out the first";
                        fault = fault.or_else(|| Some(broken_limit(why)));
                    }
                    Ok(_) => return Ok(issuer.der),
                    Err(error) => fault = fault.or(Some(error)),
                },
                (Ok(true), Some(next)) => paths.push_back([&path[..], &[next]].concat()),
                (Ok(false), _) => {}
                (Err(error), _) => no_path = error,
            }
        }
    }

    Err(fault.unwrap_or(no_path))
}

/// Whether the certificate and its extensions can be parsed. As in Go, a malformed certificate makes its
/// whole chain invalid, even if no path needs that certificate.
pub fn is_well_formed(certificate: &[u8]) -> bool {
    parse_whole(certificate).is_ok()
}

fn parse_whole(der: &[u8]) -> Result<Certificate<'_>, CertificateError> {
    let certificate = Certificate::parse(der)?;
    certificate.check_extensions().map(|_| certificate)
}

/// Whether the path uses, for each authority, the first of that authority's certificates that is valid now.
/// OpenSSL tries no other, so a path that Go cannot validate must not be accepted thanks to Go's wider
/// search.
fn is_first_choice(
    path: &[&Certificate<'_>],
    trusted: &[Certificate<'_>],
    intermediates: &[Certificate<'_>],
    now: UnixTime,
) -> bool {
    path.iter().all(|authority| {
        let first = trusted.iter().chain(intermediates).find(|one| {
            (one.subject, one.public_key) == (authority.subject, authority.public_key)
                && one.check_validity(now).is_ok()
        });
        first.is_some_and(|first| first.der == authority.der)
    })
}

/// Whether two certificates have the same subject, key and alternative names. A path with two such
/// certificates has a loop (RFC 4158, 5.2).
fn is_same_holder(one: &Certificate<'_>, other: &Certificate<'_>) -> bool {
    (one.subject, one.public_key) == (other.subject, other.public_key)
        && one.extension(SUBJECT_ALT_NAME) == other.extension(SUBJECT_ALT_NAME)
}

/// Whether `issuer`'s key has signed `certificate`. Fails if the signature is malformed, or if its algorithm
/// or key size is not accepted.
fn has_signed(issuer: &Certificate<'_>, certificate: &Certificate<'_>) -> Result<bool, CertificateError> {
    let (algorithm, signature) = certificate.signature().ok_or(CertificateError::BadEncoding)?;
    if recognize(algorithm).is_none() {
        return Err(unverified(
            "its certificate is signed with an algorithm that is not accepted, such as SHA-1, or RSA-PSS with a salt that is not \
             as long as the hash: issue it again with SHA-256",
        ));
    }
    if algorithm.starts_with(PKCS_1) && signature.len() < RSA_BYTES_MIN {
        return Err(unverified(
            "its certificate, or one of its chain, is signed with an RSA key below 2048 bits",
        ));
    }

    Ok(is_signed_by(issuer.der, algorithm, certificate.tbs, signature))
}

/// Whether the certificate's key has made `signature` over `message`. `algorithm` is the content of the
/// signature's `AlgorithmIdentifier`.
pub fn is_signed_by(certificate: &[u8], algorithm: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let Ok(signer) = Certificate::parse(certificate).map(|one| SubjectPublicKeyInfoDer::from(one.public_key))
    else {
        return false;
    };
    let Ok(signer) = RawPublicKeyEntity::try_from(&signer) else { return false };
    let Some(algorithm) = recognize(algorithm) else { return false };

    let mut matching = ALL_VERIFICATION_ALGS.iter().filter(|one| one.signature_alg_id() == algorithm);
    matching.any(|one| signer.verify_signature(*one, message, signature).is_ok())
}
