//! Checks the certificates of a handshake against the authorities and the conditions of a role.

use std::time::Duration;

use bytes::Bytes;
use conclave_kernel::Error;
use conclave_proto::glob::matches_glob;
use conclave_tls::{Usage, explain_to_holder, find_issuer};
use rustls_pki_types::{CertificateDer, UnixTime};
use subtle::ConstantTimeEq as _;

use super::parsed::Certificate;
use super::role::Role;

/// Maximum number of certificates that a client can present.
const SHOWN_MAX: usize = 8;

/// The certificates that a client presented. The TLS handshake has proven that the client has the key of
/// `leaf`.
pub struct PeerChain {
    pub leaf: Certificate,
    pub others: Vec<Certificate>,
    now_ms: u64,
}

impl PeerChain {
    /// Parses the certificates of a handshake, and checks that the client's own is valid at `now_ms`.
    ///
    /// # Errors
    /// [`Error::Invalid`]: there is no usable certificate.
    pub fn read(certificates: Option<&[Bytes]>, now_ms: u64) -> Result<Self, Error> {
        let shown = certificates.ok_or_else(|| Error::invalid("tls connection required"))?;
        let (leaf, others) =
            shown.split_first().ok_or_else(|| Error::invalid("client certificate must be supplied"))?;
        if shown.len() > SHOWN_MAX {
            return Err(Error::invalid(format!("a client can present at most {SHOWN_MAX} certificates")));
        }

        let leaf = Certificate::parse(leaf).ok_or_else(untrusted)?;
        if !leaf.is_valid_at(now_ms) {
            return Err(Error::invalid(
                "failed to verify client's certificate: it has expired or is not yet valid",
            ));
        }

        if !others.iter().all(|der| conclave_tls::is_well_formed(der)) {
            return Err(Error::invalid("a certificate of the client's chain is malformed: leave it out"));
        }
        Ok(Self { leaf, others: others.iter().filter_map(|der| Certificate::parse(der)).collect(), now_ms })
    }

    /// Whether one of these authorities is the named issuer of a presented certificate. If not, no
    /// signature needs to be checked.
    pub fn names_one_of(&self, authorities: &[Certificate]) -> bool {
        let mut shown = std::iter::once(&self.leaf).chain(&self.others);
        shown.any(|one| authorities.iter().any(|authority| authority.subject == one.issuer))
    }

    /// Returns the issuer of the client's certificate, if a valid chain leads through `others` to one of
    /// `authorities`. If a genuine chain is invalid, the reason is stored in `fault`, unless that already has
    /// one.
    pub fn issuer(
        &self,
        authorities: &[Certificate],
        others: &[&Certificate],
        fault: &mut Option<String>,
    ) -> Option<Certificate> {
        fn der(certificate: &Certificate) -> CertificateDer<'_> {
            CertificateDer::from(certificate.der.as_slice())
        }

        let trusted: Vec<_> = authorities.iter().filter(|one| one.is_ca).map(der).collect();
        let intermediates: Vec<_> = others.iter().copied().map(der).collect();
        let now = UnixTime::since_unix_epoch(Duration::from_millis(self.now_ms));
        let issuer = find_issuer(&self.leaf.der, &intermediates, &trusted, Usage::Client, now);
        let issuer =
            issuer.inspect_err(|error| *fault = fault.take().or_else(|| explain_to_holder(error))).ok()?;
        authorities.iter().chain(others.iter().copied()).find(|one| one.der == issuer).cloned()
    }

    /// Whether the client's certificate is identical to this one, and not another one with the same
    /// names or serial number (CVE-2024-2048).
    pub fn is(&self, pinned: &Certificate) -> bool {
        self.leaf.is_for_clients && bool::from(self.leaf.der.ct_eq(&pinned.der))
    }

    /// Whether the certificate satisfies the role's restrictions on names and extensions.
    pub fn satisfies(&self, role: &Role) -> bool {
        let leaf = &self.leaf;
        let names = || [&leaf.common_name].into_iter();
        let any_name = names().chain(&leaf.dns_names).chain(&leaf.emails);
        allows(&role.allowed_names, any_name)
            && allows(&role.common_names, names())
            && allows(&role.dns_names, leaf.dns_names.iter())
            && allows(&role.emails, leaf.emails.iter())
            && allows(&role.uris, leaf.uris.iter())
            && allows(&role.units, leaf.units.iter())
            && allows(&role.organizations, leaf.organizations.iter())
            && role.required_extensions.iter().all(|required| {
                let (oid, pattern) = required.split_once(':').unwrap_or((required, ""));
                leaf.extensions.get(oid).is_some_and(|text| matches_glob(pattern, text))
            })
    }
}

/// Whether one of the names matches one of the patterns. An empty list of patterns allows all
/// names.
fn allows<'n>(patterns: &[String], mut names: impl Iterator<Item = &'n String>) -> bool {
    patterns.is_empty() || names.any(|name| patterns.iter().any(|pattern| matches_glob(pattern, name)))
}

/// Returns the error for a certificate that no role trusts.
pub fn untrusted() -> Error {
    Error::invalid("invalid certificate or no client certificate supplied")
}
