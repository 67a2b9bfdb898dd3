//! Encodes certificates and keys for responses, in the format that the request asks for.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_api::pki::{CertificateFormat, Encoding, ExportedKey, KeyEncoding, SignedCertificate};
use conclave_kernel::Error;
use conclave_schema::Invalid;
use zeroize::Zeroizing;

use crate::x509::certificate::{self, Certificate};
use crate::x509::signature::{PrivateKey, key_algorithm, trimmed_pem};

pub const NO_URLS: &str = "This mount hasn't configured any authority information access (AIA) fields, so verifiers cannot find \
                           its chain, CRL or OCSP responder. Consider updating config/urls.";

/// The output format that the fields `format` and `private_key_format` select.
#[derive(Clone, Copy)]
pub struct Output {
    format: CertificateFormat,
    as_pkcs8: bool,
}

impl Output {
    pub fn new(given: &Encoding) -> Result<Self, Invalid> {
        let format = given.format.known_or(CertificateFormat::Pem).ok_or_else(|| {
            Invalid::new("the \"format\" path parameter must be \"pem\", \"der\", or \"pem_bundle\"")
        })?;
        Ok(Self { format, as_pkcs8: false })
    }

    /// Like [`Output::new`], for a response that may contain a private key.
    pub fn with_key(given: &KeyEncoding) -> Result<Self, Invalid> {
        Ok(Self { as_pkcs8: given.private_key_format == "pkcs8", ..Self::new(&given.encoding)? })
    }

    pub fn is_der(self) -> bool {
        self.format == CertificateFormat::Der
    }

    fn encode(self, label: &str, der: &[u8]) -> String {
        if self.is_der() { BASE64.encode(der) } else { trimmed_pem(label, der) }
    }

    pub fn certificate(self, certificate: &Certificate) -> String {
        self.encode(certificate::LABEL, &certificate.der)
    }

    pub fn private_key(self, key: &PrivateKey) -> Result<Zeroizing<String>, Error> {
        let (label, der) = key.export(self.as_pkcs8)?;
        Ok(self.encode(label, &der).into())
    }

    pub fn exported_key(self, key: &PrivateKey) -> Result<ExportedKey, Error> {
        Ok(ExportedKey {
            private_key: self.private_key(key)?,
            private_key_type: key_algorithm(key.key_type.family()).to_string(),
        })
    }

    /// Encodes a certificate or a CSR. In the format `pem_bundle`, `key` comes before it and `chain` after
    /// it.
    pub fn document(
        self,
        label: &str,
        der: &[u8],
        chain: &[&Certificate],
        key: Option<&ExportedKey>,
    ) -> Zeroizing<String> {
        let main = self.encode(label, der);
        if self.format != CertificateFormat::PemBundle {
            return main.into();
        }

        let chain: Vec<String> = chain.iter().map(|link| link.pem()).collect();
        let mut parts = Vec::from_iter(key.map(|key| key.private_key.as_str()));
        parts.push(&main);
        parts.extend(chain.iter().map(String::as_str));
        parts.join("\n").into()
    }

    pub fn signed_certificate(
        self,
        certificate: &Certificate,
        issuer: &Certificate,
        chain: &[&Certificate],
        key: Option<&ExportedKey>,
    ) -> SignedCertificate {
        SignedCertificate {
            certificate: self.document(certificate::LABEL, &certificate.der, chain, key),
            serial_number: certificate.serial.text(),
            expiration: certificate.not_after_s,
            issuing_ca: self.certificate(issuer),
        }
    }
}
