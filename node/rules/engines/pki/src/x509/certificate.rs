//! A certificate, as far as the engine reads it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use conclave_access::certificate_status;
use conclave_kernel::{Context, Error};
use conclave_keys::pem;
use serde::{Deserialize, Serialize};

use super::der::{self, BOOLEAN, Element, OCTETS, SEQUENCE, constructed};
use super::extension::{self, Extension, KeyUsage};
use super::name::{COMMON_NAME, GeneralName};
use super::serial::Serial;
use super::signature::{Algorithm, Envelope, PublicKey, trimmed_pem};

/// Maximum size of a certificate or a CSR in DER.
pub const BYTES_MAX: usize = 64 * 1024;
pub const LABEL: &str = "CERTIFICATE";

/// A parsed X.509 certificate. It is stored as its DER in base64.
#[derive(Clone, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Certificate {
    pub der: Vec<u8>,
    pub serial: Serial,
    /// The distinguished names of the issuer and the subject, in DER.
    pub issuer: Vec<u8>,
    pub subject: Vec<u8>,
    /// Unix seconds.
    pub not_before_s: i64,
    pub not_after_s: i64,
    pub public_key: PublicKey,
    /// The algorithm of the signature, or `None` if it is not supported.
    pub algorithm: Option<Algorithm>,
    pub extensions: Vec<Extension>,
}

impl Certificate {
    /// Parses a certificate without verifying its signature. Returns `None` if it is malformed or too large,
    /// or if its type of key is not supported.
    pub fn parse(der: &[u8]) -> Option<Self> {
        if der.len() > BYTES_MAX {
            return None;
        }

        let envelope = Envelope::parse(der)?;
        let parts = envelope.content.children(SEQUENCE)?;
        let has_version = parts.first()?.tag == constructed(0);
        let [serial, _, issuer, validity, subject, key, rest @ ..] = &parts[usize::from(has_version)..]
        else {
            return None;
        };
        let [not_before, not_after] = validity.children(SEQUENCE)?[..] else { return None };
        let extensions = match rest.iter().find(|part| part.tag == constructed(3)) {
            Some(part) => Extension::parse_all(Element::whole(part.content)?)?,
            None => Vec::new(),
        };

        Some(Self {
            der: der.to_vec(),
            serial: Serial::from_element(*serial)?,
            issuer: issuer.content_if(SEQUENCE).map(|_| issuer.raw.to_vec())?,
            subject: subject.content_if(SEQUENCE).map(|_| subject.raw.to_vec())?,
            not_before_s: not_before.time_s()?,
            not_after_s: not_after.time_s()?,
            public_key: PublicKey::parse(key.raw)?,
            algorithm: envelope.algorithm,
            extensions,
        })
    }

    /// Like [`Certificate::parse`], for a certificate in a request: returns an error for the client.
    pub fn from_der(der: &[u8]) -> Result<Self, Error> {
        Self::parse(der).ok_or_else(|| {
            Error::invalid("error parsing certificate: it is malformed, or its type of key is not supported")
        })
    }

    /// Parses a request's field that must have exactly one certificate in PEM.
    pub fn from_pem(text: &str) -> Result<Self, Error> {
        match &pem::certificates(text)[..] {
            [der] => Self::from_der(der),
            _ => Err(Error::invalid("certificate must be one certificate in PEM")),
        }
    }

    /// Like [`Certificate::from_pem`], but CA certificates may follow the first certificate.
    pub fn first_of_chain(text: &str) -> Result<Self, Error> {
        let is_authority = |der: &Vec<u8>| Self::parse(der).is_some_and(|link| link.is_authority());
        match pem::certificates(text).split_first() {
            Some((der, chain)) if chain.iter().all(is_authority) => Self::from_der(der),
            _ => {
                Err(Error::invalid("certificate must be one certificate in PEM, which its chain may follow"))
            }
        }
    }

    pub fn pem(&self) -> String {
        trimmed_pem(LABEL, &self.der)
    }

    pub fn extension(&self, oid: &[u8]) -> Option<&[u8]> {
        extension::find(&self.extensions, oid)
    }

    fn basic_constraints(&self) -> Vec<Element<'_>> {
        self.extension(extension::BASIC_CONSTRAINTS).and_then(der::sequence_in).unwrap_or_default()
    }

    /// Whether the basic constraints say that this is the certificate of a CA.
    pub fn is_authority(&self) -> bool {
        self.basic_constraints()
            .first()
            .and_then(|flag| flag.content_if(BOOLEAN))
            .is_some_and(|flag| flag != [0])
    }

    /// Returns how many CAs may follow this one in a chain, or `None` if there is no limit.
    pub fn path_length(&self) -> Option<u64> {
        self.basic_constraints().get(1)?.number()
    }

    /// Returns the key usage, or `None` if the certificate does not restrict its key.
    pub fn key_usage(&self) -> Option<KeyUsage> {
        KeyUsage::parse(self.extension(extension::KEY_USAGE)?)
    }

    /// Returns the subject key identifier. It is derived from the key if the certificate has none.
    pub fn key_id(&self) -> Vec<u8> {
        let given = self
            .extension(extension::SUBJECT_KEY_ID)
            .and_then(|value| Element::whole(value)?.content_if(OCTETS));
        given.map_or_else(|| self.public_key.id(), <[u8]>::to_vec)
    }

    pub fn common_name(&self) -> String {
        COMMON_NAME.values_in(&self.subject).and_then(|mut names| names.pop()).unwrap_or_default()
    }

    pub fn names(&self) -> Vec<GeneralName> {
        self.extension(extension::ALTERNATIVE_NAMES).and_then(GeneralName::parse_all).unwrap_or_default()
    }

    /// Returns an ID for the subject and key. To verifiers, all certificates with the same subject and key
    /// are one issuer, so they share a CRL.
    pub fn scope(&self) -> String {
        certificate_status::scope(&self.subject, &self.public_key.der)
    }

    pub fn fingerprint(&self) -> String {
        let envelope = Envelope::parse(&self.der);
        envelope
            .map(|envelope| certificate_status::fingerprint(envelope.content.raw, envelope.signature))
            .unwrap_or_default()
    }

    pub fn is_issued_by(&self, ctx: &Context<'_>, parent: &Self) -> Result<bool, Error> {
        match Envelope::parse(&self.der) {
            Some(envelope) if self.issuer == parent.subject => envelope.is_signed_by(ctx, &parent.public_key),
            _ => Ok(false),
        }
    }
}

impl From<Certificate> for String {
    fn from(certificate: Certificate) -> Self {
        BASE64.encode(certificate.der)
    }
}

impl TryFrom<String> for Certificate {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        BASE64.decode(text).ok().and_then(|der| Self::parse(&der)).ok_or("it is not a certificate")
    }
}
