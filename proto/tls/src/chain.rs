//! Path validation: webpki's, widened to certificates that private authorities issue, and that Go and OpenSSL accept.
//!
//! webpki keeps to the rules of the public web, and has no switches. So it gets each certificate in a normalized form:
//!
//! - as version 3. One of version 1 has no extensions, so it still names no host and is no intermediate;
//! - without `certificatePolicies`, which may be critical, since any policy will do;
//! - the peer's own without `basicConstraints`, since an authority may use its certificate itself.
//!
//! Signatures are verified over the original bytes. So all that webpki reads follows from what the issuer has signed.

use std::sync::Arc;

use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName, SignatureVerificationAlgorithm,
    UnixTime,
};
use rustls::{CertificateError, OtherError};
use webpki::{
    ALL_VERIFICATION_ALGS, EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter,
};

use crate::certificate::{
    BASIC_CONSTRAINTS, CERTIFICATE_POLICIES, Certificate, Normalized, SUBJECT_ALT_NAME,
};

/// Further ones are ignored: the peer chooses how many it sends.
const INTERMEDIATES_MAX: usize = 32;
const ANY_EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37, 0];

/// What a certificate is used for. The number is the last of the purpose's OID.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Usage {
    Server = 1,
    Client = 2,
    OcspSigning = 9,
}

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
    let leaf = Certificate::parse(leaf)?;
    leaf.check_validity(now)?;
    // Refuses unknown critical extensions.
    EndEntityCert::try_from(&normalize_leaf(&leaf).der).map_err(convert)?;
    let purposes: Option<Vec<_>> =
        leaf.purposes().map(|ids| ids.into_iter().map(KeyPurposeId::new).collect());
    if usage.is_among(purposes.as_deref()) { Ok(()) } else { Err(CertificateError::InvalidPurpose) }
}

/// The certificate that has signed `leaf`, on a valid path to one of the `trusted`.
///
/// # Errors
/// There is no such path: the most specific reason.
pub fn find_issuer<'a>(
    leaf: &[u8],
    intermediates: &'a [CertificateDer<'_>],
    trusted: &'a [CertificateDer<'_>],
    usage: Usage,
    now: UnixTime,
) -> Result<&'a [u8], CertificateError> {
    let leaf = Certificate::parse(leaf)?;
    let intermediates: Vec<_> =
        intermediates.iter().take(INTERMEDIATES_MAX).flat_map(|der| Certificate::parse(der)).collect();

    // webpki takes any anchor for a valid authority. But a server whose own certificate is trusted must not vouch for others.
    let (mut roots, mut anchors, mut no_root) = (Vec::new(), Vec::new(), CertificateError::UnknownIssuer);
    for der in trusted {
        let Ok(root) = Certificate::parse(der) else { continue };
        if !root.is_authority() || intermediates.iter().chain([&leaf]).all(|one| one.issuer != root.subject) {
            continue;
        }
        match root.check_validity(now).and_then(|()| webpki::anchor_from_trusted_cert(der).map_err(convert)) {
            Ok(anchor) => {
                roots.push(root.der);
                anchors.push(anchor);
            }
            Err(error) => no_root = error,
        }
    }
    if anchors.is_empty() {
        return Err(no_root);
    }

    let mut chain = vec![normalize_leaf(&leaf)];
    chain.extend(intermediates.iter().map(|one| one.normalize(|id| id != CERTIFICATE_POLICIES)));
    let candidates: Vec<_> = chain[1..].iter().map(|one| CertificateDer::from(one.der.as_ref())).collect();
    let algorithms: Vec<_> =
        ALL_VERIFICATION_ALGS.iter().map(|&inner| OverOriginal { inner, chain: &chain }).collect();
    let algorithms: Vec<_> =
        algorithms.iter().map(|one| one as &dyn SignatureVerificationAlgorithm).collect();
    let leaf = EndEntityCert::try_from(&chain[0].der).map_err(convert)?;
    let path =
        leaf.verify_for_usage(&algorithms, &anchors, &candidates, now, usage, None, None).map_err(convert)?;
    let issuer = match path.intermediate_certificates().next() {
        Some(issuer) => {
            candidates.iter().position(|one| *one == issuer.der()).map(|at| intermediates[at].der)
        }
        None => anchors.iter().position(|one| one == path.anchor()).map(|at| roots[at]),
    };
    issuer.ok_or(CertificateError::UnknownIssuer)
}

/// # Errors
/// No subject alternative name of the certificate matches. As in Go, the common name does not count.
pub fn verify_name(certificate: &[u8], name: &ServerName<'_>) -> Result<(), CertificateError> {
    let names = Certificate::parse(certificate)?.normalize(|id| id == SUBJECT_ALT_NAME).der;
    EndEntityCert::try_from(&names)
        .and_then(|leaf| leaf.verify_is_valid_for_subject_name(name))
        .map_err(convert)
}

/// Whether the certificate's key has made the signature. `algorithm` is the content of its `AlgorithmIdentifier`.
pub fn is_signed_by(certificate: &[u8], algorithm: &[u8], message: &[u8], signature: &[u8]) -> bool {
    let Ok(signer) = Certificate::parse(certificate).map(|one| one.without_extensions()) else {
        return false;
    };
    let Ok(signer) = EndEntityCert::try_from(&signer) else { return false };
    let mut matching =
        ALL_VERIFICATION_ALGS.iter().filter(|one| one.signature_alg_id().as_ref() == algorithm);
    matching.any(|one| signer.verify_signature(*one, message, signature).is_ok())
}

fn normalize_leaf<'a>(leaf: &Certificate<'a>) -> Normalized<'a> {
    leaf.normalize(|id| id != CERTIFICATE_POLICIES && id != BASIC_CONSTRAINTS)
}

impl Usage {
    /// `None`: the certificate has no extended key usage.
    fn is_among(self, purposes: Option<&[KeyPurposeId<'_>]>) -> bool {
        let has = |id: &[u8]| purposes.is_some_and(|all| all.contains(&KeyPurposeId::new(id)));
        // A responder must be authorized expressly (RFC 6960, 4.2.2.2).
        let is_implied = self != Self::OcspSigning && (purposes.is_none() || has(ANY_EXTENDED_KEY_USAGE));
        is_implied || has(&[0x2b, 6, 1, 5, 5, 7, 3, self as u8])
    }
}

impl ExtendedKeyUsageValidator for Usage {
    fn validate(&self, purposes: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        // Empty only without the extension: webpki refuses an empty one itself.
        let purposes = purposes.collect::<Result<Vec<_>, _>>()?;
        let is_allowed = self.is_among((!purposes.is_empty()).then_some(purposes.as_slice()));
        if is_allowed { Ok(()) } else { Err(webpki::Error::EmptyEkuExtension) }
    }
}

/// Asked about a normalized certificate, it verifies the signature over the original.
#[derive(Debug)]
struct OverOriginal<'a> {
    inner: &'static dyn SignatureVerificationAlgorithm,
    chain: &'a [Normalized<'a>],
}

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(
        &self,
        public_key: &[u8],
        tbs: &[u8],
        signature: &[u8],
    ) -> Result<(), InvalidSignature> {
        // The leaf comes first, so no twin among the intermediates stands in for it: logins read what normalizing drops.
        let certificate = self.chain.iter().find(|one| one.tbs == tbs).ok_or(InvalidSignature)?;
        self.inner.verify_signature(public_key, certificate.original_tbs, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.inner.signature_alg_id()
    }
}

/// rustls chooses the alert for the peer by the variant.
fn convert(error: webpki::Error) -> CertificateError {
    use webpki::Error as Pki;
    match error {
        // A recreated authority with the same name shows as a wrong signature, or as a key of the wrong type.
        Pki::UnknownIssuer
        | Pki::InvalidSignatureForPublicKey
        | Pki::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => CertificateError::UnknownIssuer,
        Pki::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        Pki::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        Pki::CertNotValidForName(names) => {
            CertificateError::NotValidForNameContext { expected: names.expected, presented: names.presented }
        }
        Pki::EmptyEkuExtension => CertificateError::InvalidPurpose,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    }
}
