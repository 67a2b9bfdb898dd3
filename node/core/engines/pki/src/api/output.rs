//! The formats in which answers have certificates and keys.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_kernel::{Error, Reply, Request};
use serde::Serialize;
use serde_json::Value;
use zeroize::Zeroizing;

use super::request::text;
use crate::x509::certificate::{self, Certificate};
use crate::x509::signature::{PrivateKey, family_name, trimmed_pem};

pub const NO_URLS: &str = "This mount hasn't configured any authority information access (AIA) fields, so verifiers cannot find \
                           its chain, CRL or OCSP responder. Consider updating config/urls.";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Format {
    Pem,
    Der,
    Bundle,
}

/// The fields `format` and `private_key_format`.
#[derive(Clone, Copy)]
pub struct Output {
    format: Format,
    as_pkcs8: bool,
}

/// What an answer is about: a certificate or a CSR.
pub struct Document<'a> {
    pub field: &'static str,
    pub label: &'static str,
    pub der: &'a [u8],
    /// Follows it in a bundle.
    pub chain: &'a [&'a Certificate],
    /// `None`: the client does not get it.
    pub key: Option<&'a PrivateKey>,
}

impl<'a> Document<'a> {
    pub fn of_certificate(
        certificate: &'a Certificate,
        chain: &'a [&'a Certificate],
        key: Option<&'a PrivateKey>,
    ) -> Self {
        Self { field: "certificate", label: certificate::LABEL, der: &certificate.der, chain, key }
    }
}

/// Keeps the texts that may have a private key out of JSON values, which are not wiped.
#[derive(Serialize)]
pub struct WithSecrets {
    #[serde(flatten)]
    pub public: Value,
    #[serde(flatten)]
    pub secret: BTreeMap<&'static str, Zeroizing<String>>,
}

impl Output {
    pub fn of(request: &Request<'_>) -> Result<Self, Error> {
        let format = match text(request, "format")?.as_str() {
            "" | "pem" => Format::Pem,
            "der" => Format::Der,
            "pem_bundle" => Format::Bundle,
            _ => {
                return Err(Error::invalid(
                    "the \"format\" path parameter must be \"pem\", \"der\", or \"pem_bundle\"",
                ));
            }
        };
        Ok(Self { format, as_pkcs8: text(request, "private_key_format")? == "pkcs8" })
    }

    pub fn is_der(self) -> bool {
        self.format == Format::Der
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

    /// `public`, with the document and its key.
    pub fn reply(
        self,
        mut public: Value,
        document: &Document<'_>,
        warnings: Vec<String>,
    ) -> Result<Reply, Error> {
        let (mut main, mut secret) =
            (Zeroizing::new(self.encode(document.label, document.der)), BTreeMap::new());
        let private_key = document.key.map(|key| self.private_key(key)).transpose()?;
        if self.format == Format::Bundle {
            let chain: Vec<String> = document.chain.iter().map(|link| link.pem()).collect();
            let parts = private_key
                .iter()
                .map(|key| key.as_str())
                .chain([main.as_str()])
                .chain(chain.iter().map(String::as_str));
            main = parts.collect::<Vec<_>>().join("\n").into();
        }
        if let Some((key, text)) = document.key.zip(private_key) {
            public["private_key_type"] = family_name(key.key_type.family()).into();
            secret.insert("private_key", text);
        }
        secret.insert(document.field, main);
        Ok(Reply { warnings, ..Reply::json(&WithSecrets { public, secret }) })
    }
}
