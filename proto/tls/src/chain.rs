//! Finds a path from a trusted authority to the peer's certificate. [`limits`] validates each path that is
//! found.
//!
//! webpki verifies signatures. Its own path search is not used: it follows the rules of the
//! public web, cannot be configured, and knows neither the limits of a trusted authority nor most kinds of
//! name constraints.
//!
//! One valid path is enough, so cross-signed, spare and expired certificates may come in any order. A trusted
//! certificate that is no authority vouches only for itself, and its own signature is not checked. Version 1 is
//! accepted for roots, for clients, and where no name is checked, but not for intermediates.
//!
//! Key usages, names, basic and name constraints, CRL locations and the extensions about policies may be critical. Any
//! other critical extension is refused.

use std::collections::VecDeque;

use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use webpki::{ALL_VERIFICATION_ALGS, RawPublicKeyEntity};

use crate::algorithm::recognize;
use crate::certificate::{Certificate, SUBJECT_ALT_NAME};
use crate::explain::{broken_limit, unverified_error};
use crate::limits::{self, Usage};
use crate::names::{Budget, Strictness};

/// Maximum number of intermediates that are considered, because the peer chooses how many it sends. Further
/// ones are ignored.
const INTERMEDIATES_MAX: usize = 32;
/// Maximum number of signatures that one search verifies. Each step of the search verifies one, so this
/// bounds the number of paths too.
const SIGNATURES_MAX: usize = 100;
/// The common prefix of the algorithm identifiers of all RSA signatures.
const PKCS_1: &[u8] = &[6, 9, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1];
/// The length of a signature by an RSA key of 2048 bits, the smallest key that is accepted.
const RSA_BYTES_MIN: usize = 256;

/// Accepts a certificate that is itself among the `trusted`, or has a valid path to one of them.
pub fn verify(
    leaf: &[u8],
    intermediates: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
    usage: Usage,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let is_trusted_itself = trusted.iter().any(|certificate| certificate.as_ref() == leaf);
    if is_trusted_itself {
        limits::check(&[], &Certificate::parse(leaf)?, usage, now, &mut Budget::new())?;
    } else {
        find_issuer(leaf, intermediates, trusted, usage, now)?;
    }
    Ok(())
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
    let roots = trusted.iter().filter(|certificate| certificate.is_authority());

    // Search breadth-first from the roots down, so that no key is used before a trusted key has vouched for
    // it.
    let mut paths: VecDeque<_> = roots.map(|root| vec![root]).collect();
    let mut signatures = 0;
    let mut budget = Budget::new();
    // `path_error` says why the first path with valid signatures was refused. If there is no such path,
    // `no_path_error` is reported.
    let mut path_error = None;
    let mut no_path_error = CertificateError::UnknownIssuer;
    while let Some(path) = paths.pop_front() {
        let issuer = path[path.len() - 1];
        // Try to extend the path: first by the leaf (`None`), then by each intermediate.
        for intermediate in [None].into_iter().chain(intermediates.iter().map(Some)) {
            let next = intermediate.unwrap_or(&leaf);
            if next.issuer != issuer.subject {
                continue;
            }

            // No holder may appear twice in a path, except a self-signed leaf that is its own trusted root.
            let is_trusted_itself = intermediate.is_none() && path.len() == 1 && leaf.der == issuer.der;
            let is_loop = path.iter().any(|authority| is_same_holder(authority, next));
            if is_loop && !is_trusted_itself {
                continue;
            }

            signatures += 1;
            if signatures > SIGNATURES_MAX {
                return Err(unverified_error(
                    "its chain has too many possible paths: send only the intermediates that it needs",
                ));
            }

            match (has_signed(issuer, next), intermediate) {
                (Ok(true), None) => match limits::check(&path, &leaf, usage, now, &mut budget) {
                    Ok(Strictness::Strict) if !is_first_choice(&path, &trusted, &intermediates, now) => {
                        let why = "its chain has two certificates of one authority: leave out the first";
                        path_error = path_error.or_else(|| Some(broken_limit(why)));
                    }
                    Ok(_) => return Ok(issuer.der),
                    Err(error) => path_error = path_error.or(Some(error)),
                },
                (Ok(true), Some(next)) => paths.push_back([&path[..], &[next]].concat()),
                (Ok(false), _) => {}
                (Err(error), _) => no_path_error = error,
            }
        }
    }

    Err(path_error.unwrap_or(no_path_error))
}

/// Whether the certificate and its extensions can be parsed. As in Go, a malformed certificate makes its
/// whole chain invalid, even if no path needs that certificate.
pub fn is_well_formed(certificate: &[u8]) -> bool {
    parse_whole(certificate).is_ok()
}

/// Parses a certificate, and refuses it if an extension is repeated or malformed.
fn parse_whole(der: &[u8]) -> Result<Certificate<'_>, CertificateError> {
    let certificate = Certificate::parse(der)?;
    certificate.check_extensions()?;
    Ok(certificate)
}

/// Whether the path uses, for each authority, the first of that authority's certificates that is valid now.
/// OpenSSL tries no other certificate, whereas Go tries all. A path whose names Go cannot validate is accepted
/// only on OpenSSL's terms, and so must pass this check.
fn is_first_choice(
    path: &[&Certificate<'_>],
    trusted: &[Certificate<'_>],
    intermediates: &[Certificate<'_>],
    now: UnixTime,
) -> bool {
    path.iter().all(|authority| {
        let first = trusted.iter().chain(intermediates).find(|candidate| {
            (candidate.subject, candidate.public_key) == (authority.subject, authority.public_key)
                && candidate.check_validity(now).is_ok()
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
        return Err(unverified_error(
            "its certificate is signed with an algorithm that is not accepted, such as SHA-1, or RSA-PSS with a salt that is not \
             as long as the hash: issue it again with SHA-256",
        ));
    }
    if algorithm.starts_with(PKCS_1) && signature.len() < RSA_BYTES_MIN {
        return Err(unverified_error(
            "its certificate, or one of its chain, is signed with an RSA key below 2048 bits",
        ));
    }

    Ok(is_signed_by(issuer.der, algorithm, certificate.tbs, signature))
}

/// Whether the certificate's key has made `signature` over `message`. `algorithm` is the content of the
/// signature's `AlgorithmIdentifier`.
pub fn is_signed_by(certificate: &[u8], algorithm: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let Ok(certificate) = Certificate::parse(certificate) else { return false };
    let public_key = SubjectPublicKeyInfoDer::from(certificate.public_key);
    let Ok(signer) = RawPublicKeyEntity::try_from(&public_key) else { return false };
    let Some(algorithm) = recognize(algorithm) else { return false };

    let mut matching = ALL_VERIFICATION_ALGS.iter().filter(|known| known.signature_alg_id() == algorithm);
    matching.any(|known| signer.verify_signature(*known, message, signature).is_ok())
}
