//! The encoding of a CRL (RFC 5280, 5). The entries are kept apart from the *frame*, which is the rest of the CRL. So
//! the complete CRL and the delta CRL can share one stored copy of the entries.

use conclave_kernel::{Context, Error};
use serde::{Deserialize, Serialize};

use crate::x509::certificate::Certificate;
use crate::x509::der::{self, Element, SEQUENCE, constructed, sequence, tlv};
use crate::x509::extension::{self, Extension};
use crate::x509::serial::Serial;
use crate::x509::signature::{Algorithm, Envelope, PrivateKey};

pub const LABEL: &str = "X509 CRL";

/// Encodes the entry of one revoked certificate.
pub fn entry(serial: &Serial, revoked_s: i64, extensions: &[Extension]) -> Result<Vec<u8>, Error> {
    let extensions = if extensions.is_empty() { Vec::new() } else { extension::encode_all(extensions) };
    Ok(sequence(&[&serial.der(), &der::time(revoked_s)?, &extensions]))
}

/// Everything that is needed to sign a CRL, except its entries.
pub struct Header<'a> {
    pub issuer: &'a Certificate,
    pub key: &'a PrivateKey,
    pub algorithm: Algorithm,
    pub number: u64,
    /// For a delta CRL: the number of the complete CRL that it adds to.
    pub base_number: Option<u64>,
    pub this_update_s: i64,
    pub next_update_s: i64,
    pub extensions: Vec<Extension>,
}

impl Header<'_> {
    pub fn sign(&self, ctx: &mut Context<'_>, entries: &[u8]) -> Result<Frame, Error> {
        let this_update = der::time(self.this_update_s)?;
        let next_update = der::time(self.next_update_s)?;

        let mut extensions = vec![
            extension::authority_key_id(&self.issuer.key_id()),
            Extension::new(extension::CRL_NUMBER, false, der::integer(self.number)),
        ];
        if let Some(base_number) = self.base_number {
            extensions.push(Extension::new(extension::DELTA_CRL, true, der::integer(base_number)));
        }
        extensions.extend_from_slice(&self.extensions);

        // The integer 1 stands for version 2.
        let before =
            [der::integer(1), self.algorithm.der(), self.issuer.subject.clone(), this_update, next_update];
        let mut frame = Frame {
            before: before.concat(),
            after: tlv(constructed(0), &[&extension::encode_all(&extensions)]),
            seal: Vec::new(),
        };
        frame.seal = self.key.sign_detached(ctx, self.algorithm, &frame.content(entries))?;
        Ok(frame)
    }
}

/// The signed bytes before and after the entries, and the signature.
#[derive(Clone, Serialize, Deserialize)]
pub struct Frame {
    #[serde(with = "hex")]
    before: Vec<u8>,
    #[serde(with = "hex")]
    after: Vec<u8>,
    /// The encoded algorithm and signature.
    #[serde(with = "hex")]
    seal: Vec<u8>,
}

impl Frame {
    /// Returns the part of the CRL that is signed, the `TBSCertList`.
    fn content(&self, entries: &[u8]) -> Vec<u8> {
        // RFC 5280 requires an empty list of entries to be omitted.
        let entries = if entries.is_empty() { Vec::new() } else { sequence(&[entries]) };
        sequence(&[&self.before, &entries, &self.after])
    }

    /// Assembles the CRL in DER. `entries` must be the entries that were signed.
    pub fn around(&self, entries: &[u8]) -> Vec<u8> {
        sequence(&[&self.content(entries), &self.seal])
    }
}

/// An entry of a CRL that a client has sent.
pub struct ForeignEntry<'a> {
    pub serial: Serial,
    pub revoked_s: i64,
    pub der: &'a [u8],
}

/// Parses a CRL into its signed envelope and its entries. Does not verify the signature.
pub fn parse(crl: &[u8]) -> Option<(Envelope<'_>, Vec<ForeignEntry<'_>>)> {
    let envelope = Envelope::parse(crl)?;
    // The entries are the third sequence, after the algorithm and the issuer.
    let list = envelope.content.children(SEQUENCE)?.into_iter().filter(|part| part.tag == SEQUENCE).nth(2);
    let elements = match list {
        Some(list) => list.children(SEQUENCE)?,
        None => Vec::new(),
    };
    let entries = elements.into_iter().map(foreign_entry).collect::<Option<_>>()?;
    Some((envelope, entries))
}

fn foreign_entry(entry: Element<'_>) -> Option<ForeignEntry<'_>> {
    let [serial, time, ..] = entry.children(SEQUENCE)?[..] else { return None };
    Some(ForeignEntry { serial: Serial::from_element(serial)?, revoked_s: time.time_s()?, der: entry.raw })
}
