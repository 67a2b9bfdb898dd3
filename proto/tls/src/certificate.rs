//! Splits an X.509 certificate into its fields (RFC 5280, 4.1), and encodes it again in the form that webpki reads.
//!
//! A full parser would add a dozen crates to the client library. This one is strict about DER, and leaves the meaning of names,
//! keys and constraints to webpki.

use jiff::civil::DateTime;
use rustls::CertificateError;
use rustls::pki_types::{CertificateDer, UnixTime};

const BOOLEAN: u8 = 0x01;
const INTEGER: u8 = 0x02;
const OCTET_STRING: u8 = 0x04;
const OID: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const UNIQUE_IDS: [u8; 2] = [0x81, 0x82];
const EXTENSIONS: u8 = 0xa3;
const VERSION_3: &[u8] = &[VERSION, 3, INTEGER, 1, 2];

pub const SUBJECT_ALT_NAME: &[u8] = &[0x55, 0x1d, 17];
pub const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 19];
pub const CERTIFICATE_POLICIES: &[u8] = &[0x55, 0x1d, 32];
const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 37];

/// Each slice is DER with its tag and length.
pub struct Certificate<'a> {
    pub der: &'a [u8],
    /// What the issuer has signed.
    pub tbs: &'a [u8],
    pub issuer: &'a [u8],
    pub subject: &'a [u8],
    pub public_key: &'a [u8],
    validity: Reader<'a>,
    /// From the serial number to the public key: what all versions have.
    fields: &'a [u8],
    extensions: Vec<Extension<'a>>,
    /// The algorithm and the value.
    signature: &'a [u8],
}

struct Extension<'a> {
    der: &'a [u8],
    id: &'a [u8],
    value: Reader<'a>,
}

/// A certificate as version 3. Its signature is still that of the original.
#[derive(Debug)]
pub struct Normalized<'a> {
    pub der: CertificateDer<'static>,
    pub tbs: Vec<u8>,
    pub original_tbs: &'a [u8],
}

impl<'a> Certificate<'a> {
    pub fn parse(der: &'a [u8]) -> Result<Self, CertificateError> {
        Self::split(der).ok_or(CertificateError::BadEncoding)
    }

    fn split(der: &'a [u8]) -> Option<Self> {
        let mut outer = Reader(der).last(SEQUENCE)?;
        let tbs = outer.element(SEQUENCE)?;
        let mut reader = Reader(tbs).last(SEQUENCE)?;
        let is_version_3 = reader.element(VERSION) == Some(VERSION_3);
        let start = reader.0;
        let (_serial, _algorithm) = (reader.element(INTEGER)?, reader.element(SEQUENCE)?);
        let (issuer, validity) = (reader.element(SEQUENCE)?, reader.content(SEQUENCE)?);
        let (subject, public_key) = (reader.element(SEQUENCE)?, reader.element(SEQUENCE)?);
        let fields = &start[..start.len() - reader.0.len()];
        let _obsolete = UNIQUE_IDS.map(|tag| reader.element(tag));
        let mut extensions = Vec::new();
        if !reader.0.is_empty() {
            let mut list = reader.last(EXTENSIONS).filter(|_| is_version_3)?.last(SEQUENCE)?;
            while !list.0.is_empty() {
                let der = list.element(SEQUENCE)?;
                let mut parts = Reader(der).last(SEQUENCE)?;
                let (id, _critical) = (parts.content(OID)?.0, parts.element(BOOLEAN));
                extensions.push(Extension { der, id, value: parts.last(OCTET_STRING)? });
            }
        }
        Some(Self { der, tbs, issuer, subject, public_key, validity, fields, extensions, signature: outer.0 })
    }

    /// As version 3, with the extensions whose OID `keeps` accepts.
    pub fn normalize(&self, keeps: fn(&[u8]) -> bool) -> Normalized<'a> {
        let kept: Vec<_> = self.extensions.iter().filter(|one| keeps(one.id)).map(|one| one.der).collect();
        let extensions = encode(EXTENSIONS, &[&encode(SEQUENCE, &kept)]);
        let tbs = encode(SEQUENCE, &[VERSION_3, self.fields, &extensions]);
        Normalized { der: encode(SEQUENCE, &[&tbs, self.signature]).into(), tbs, original_tbs: self.tbs }
    }

    /// For checking what its holder has signed, where nothing but the key matters.
    pub fn without_extensions(&self) -> CertificateDer<'static> {
        self.normalize(|_| false).der
    }

    pub fn is_authority(&self) -> bool {
        match self.extension(BASIC_CONSTRAINTS) {
            Some(value) => value.last(SEQUENCE).is_some_and(|parts| parts.0.starts_with(&[BOOLEAN, 1, 0xff])),
            // Old roots have no extensions.
            None => self.extensions.is_empty() && self.issuer == self.subject,
        }
    }

    /// The OIDs of its extended key usage; `None`: it has no such extension.
    pub fn purposes(&self) -> Option<Vec<&'a [u8]>> {
        let mut list = self.extension(EXTENDED_KEY_USAGE)?.last(SEQUENCE);
        Some(std::iter::from_fn(|| Some(list.as_mut()?.content(OID)?.0)).collect())
    }

    pub fn not_before(&self) -> Result<UnixTime, CertificateError> {
        let mut validity = self.validity;
        validity.time().ok_or(CertificateError::BadEncoding)
    }

    pub fn check_validity(&self, time: UnixTime) -> Result<(), CertificateError> {
        let mut validity = self.validity;
        match validity.time().zip(validity.time()).ok_or(CertificateError::BadEncoding)? {
            (not_before, _) if time < not_before => {
                Err(CertificateError::NotValidYetContext { time, not_before })
            }
            (_, not_after) if time > not_after => Err(CertificateError::ExpiredContext { time, not_after }),
            _ => Ok(()),
        }
    }

    fn extension(&self, id: &[u8]) -> Option<Reader<'a>> {
        self.extensions.iter().find(|one| one.id == id).map(|one| one.value)
    }
}

/// DER elements that are not read yet. A read that fails takes nothing, so it also serves for optional elements.
#[derive(Clone, Copy)]
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn content(&mut self, tag: u8) -> Option<Self> {
        // Only the shortest form of a length, and no more than the 64 KiB that webpki reads.
        let (length, rest) = match self.0.strip_prefix(&[tag])? {
            [length @ 0..=0x7f, rest @ ..] | [0x81, length @ 0x80..=0xff, rest @ ..] => {
                (u16::from(*length), rest)
            }
            [0x82, high @ 1..=0xff, low, rest @ ..] => (u16::from_be_bytes([*high, *low]), rest),
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length.into())?;
        self.0 = rest;
        Some(Self(content))
    }

    /// With its tag and length.
    fn element(&mut self, tag: u8) -> Option<&'a [u8]> {
        let start = self.0;
        self.content(tag).map(|_| &start[..start.len() - self.0.len()])
    }

    /// The content of the next element, if nothing follows it.
    fn last(mut self, tag: u8) -> Option<Self> {
        self.content(tag).filter(|_| self.0.is_empty())
    }

    fn time(&mut self) -> Option<UnixTime> {
        let text = match self.content(UTC_TIME) {
            // Years of two digits run from 1950 to 2049.
            Some(Self(text)) => [if *text.first()? < b'5' { "20" } else { "19" }.as_bytes(), text].concat(),
            None => self.content(GENERALIZED_TIME)?.0.to_vec(),
        };
        // Not a `Timestamp`, which ends a day before 9999-12-31, the date that stands for "never".
        let time = DateTime::strptime("%Y%m%d%H%M%SZ", text).ok()?;
        let since_epoch = time.duration_since(DateTime::constant(1970, 1, 1, 0, 0, 0, 0));
        Some(UnixTime::since_unix_epoch(since_epoch.try_into().unwrap_or_default()))
    }
}

fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = content.len().to_be_bytes();
    let length = &length[length.iter().position(|byte| *byte != 0).unwrap_or(length.len() - 1)..];
    match content.len() {
        0..0x80 => [&[tag], length, &content].concat(),
        _ => [&[tag, 0x80 | length.len() as u8], length, &content].concat(),
    }
}
