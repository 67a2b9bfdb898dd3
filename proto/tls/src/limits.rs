//! Checks the limits that the certificates of a path impose (RFC 5280, 6.1). The limits in the trusted
//! authority's certificate apply like those of an intermediate.
//!
//! Where Go and OpenSSL disagree, `proto/tls/tests/chains/main.rs` has the choice and its reason.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;

use crate::certificate::{Certificate, POLICY_CONSTRAINTS, SEQUENCE};
use crate::explain::broken_limit;
use crate::names::{self, Budget, Strictness};

const ANY_EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37, 0];
const REQUIRE_EXPLICIT_POLICY: u8 = 0x80;

const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_ENCIPHERMENT: u8 = 0x20;
const KEY_AGREEMENT: u8 = 0x08;
const KEY_CERT_SIGN: u8 = 0x04;

/// What a certificate is used for. The discriminant is the last arc of the OID of that extended key usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    Server = 1,
    Client = 2,
    OcspSigning = 9,
}

impl Usage {
    /// Whether the certificate's extended key usage allows this use.
    fn is_allowed_by(self, certificate: &Certificate<'_>, strictness: Strictness) -> bool {
        let oid = [0x2b, 6, 1, 5, 5, 7, 3, self as u8];
        match certificate.has_purpose(&oid) {
            Some(true) => true,
            // An OCSP responder must be authorized explicitly (RFC 6960, 4.2.2.2).
            _ if self == Self::OcspSigning => false,
            // A certificate without the extension may be used for any other purpose.
            None => true,
            Some(false) => {
                strictness == Strictness::Lenient
                    && certificate.has_purpose(ANY_EXTENDED_KEY_USAGE) == Some(true)
            }
        }
    }
}

/// Validates a path whose signatures are already verified, and returns how strictly it was validated.
///
/// `authorities` begins with the trusted certificate, and each has signed the next. It is empty if the leaf
/// itself is trusted.
pub fn check(
    authorities: &[&Certificate<'_>],
    leaf: &Certificate<'_>,
    usage: Usage,
    now: UnixTime,
    budget: &mut Budget,
) -> Result<Strictness, CertificateError> {
    let path = [authorities, &[leaf]].concat();
    for certificate in path.iter().rev() {
        certificate.check_validity(now)?;
        let knows_critical_extensions = certificate.check_extensions()?;
        if !knows_critical_extensions {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
    }
    if path[1..].iter().any(|certificate| demands_policy(certificate)) {
        return Err(broken_limit("its chain has a critical requireExplicitPolicy, which is not supported"));
    }

    let strictness = names::check(&path, budget)?;

    // Each authority must be allowed to issue the certificates below it.
    for (at, authority) in authorities.iter().enumerate() {
        // Only the trusted certificate may lack basic constraints, as one of version 1 does.
        let (is_authority, path_length) = authority.basic_constraints().unwrap_or((at == 0, usize::MAX));
        let fault = if !is_authority {
            "is not an authority"
        } else if !authority.allows_key_usage(KEY_CERT_SIGN) {
            "may not sign certificates: its key usage lacks keyCertSign"
        } else if authorities[at + 1..].len() > path_length {
            "has more intermediates below it than its path length allows"
        } else if usage != Usage::OcspSigning && !usage.is_allowed_by(authority, strictness) {
            "has the wrong extended key usage: servers need serverAuth, and clients clientAuth"
        } else {
            continue;
        };
        return Err(broken_limit(format!(
            "its certificate was issued under {}, which {fault}",
            names::subject(authority)
        )));
    }

    // The leaf must allow this use. Its key usage counts only in a strict validation.
    let mut key_usage = DIGITAL_SIGNATURE | KEY_AGREEMENT;
    if usage == Usage::Server {
        key_usage |= KEY_ENCIPHERMENT;
    }
    if strictness == Strictness::Strict && !leaf.allows_key_usage(key_usage) {
        return Err(broken_limit("its certificate has a key usage without digitalSignature"));
    }
    if !usage.is_allowed_by(leaf, strictness) {
        return Err(CertificateError::InvalidPurpose);
    }
    Ok(strictness)
}

/// Whether the certificate has a critical `requireExplicitPolicy`. Without that constraint, policies and
/// their mappings cannot make a path invalid (RFC 5280, 6.1.5).
fn demands_policy(certificate: &Certificate<'_>) -> bool {
    let constraints = certificate.extension(POLICY_CONSTRAINTS).and_then(|value| value.last(SEQUENCE));
    certificate.is_critical(POLICY_CONSTRAINTS)
        && constraints.is_some_and(|parts| parts.0.starts_with(&[REQUIRE_EXPLICIT_POLICY]))
}
