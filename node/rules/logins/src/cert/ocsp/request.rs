//! Builds the request to a responder (RFC 6960, 4.1).

use sha1::{Digest as _, Sha1};
use x509_parser::asn1_rs::{Integer, Null, Sequence, ToDer};
use x509_parser::oid_registry::OID_HASH_SHA1;

/// Identifies a certificate by its issuer and serial number. The hash is SHA-1, which all
/// responders support; security does not depend on it.
#[derive(PartialEq, Eq)]
pub struct CertId {
    pub issuer_name_hash: Vec<u8>,
    pub issuer_key_hash: Vec<u8>,
    /// The bytes of the serial number in the certificate.
    pub serial: Vec<u8>,
}

impl CertId {
    /// Builds the ID from a certificate and its issuer, both in DER. Returns `None` if either cannot be
    /// parsed.
    pub fn new(leaf: &[u8], issuer: &[u8]) -> Option<Self> {
        let (_, leaf) = x509_parser::parse_x509_certificate(leaf).ok()?;
        let (_, issuer) = x509_parser::parse_x509_certificate(issuer).ok()?;
        Some(Self {
            issuer_name_hash: Sha1::digest(leaf.issuer().as_raw()).to_vec(),
            issuer_key_hash: Sha1::digest(&issuer.public_key().subject_public_key.data).to_vec(),
            serial: leaf.raw_serial().to_vec(),
        })
    }

    /// Encodes the ID as the `CertID` of RFC 6960.
    pub(super) fn to_sequence(&self) -> Sequence<'static> {
        sequence(&[
            &sequence(&[&OID_HASH_SHA1, &Null::new()]),
            &self.issuer_name_hash.as_slice(),
            &self.issuer_key_hash.as_slice(),
            &Integer::new(&self.serial),
        ])
    }

    /// Returns the OCSP request for this certificate, in DER. The request has no nonce, so that the response
    /// can be cached until it is out of date.
    pub fn to_request(&self) -> Vec<u8> {
        let request = sequence(&[&self.to_sequence()]);
        let list = sequence(&[&request]);
        der(&sequence(&[&sequence(&[&list])]))
    }
}

pub(super) fn sequence(parts: &[&dyn ToDer]) -> Sequence<'static> {
    Sequence::new(parts.iter().flat_map(|part| der(*part)).collect::<Vec<u8>>().into())
}

pub(super) fn der(value: &dyn ToDer) -> Vec<u8> {
    value.to_der_vec().expect("writing to memory cannot fail")
}
