//! Certificate signing requests (RFC 2986).

use conclave_kernel::{Context, Error};
use conclave_keys::key_type::Family;
use conclave_keys::pem;

use super::certificate::BYTES_MAX;
use super::der::{self, OID, SEQUENCE, SET, constructed, sequence, tlv};
use super::extension::{self, Extension};
use super::name::{COMMON_NAME, GeneralName, SERIAL_NUMBER, USER_ID};
use super::signature::{Algorithm, Envelope, PrivateKey, PublicKey};

const EXTENSION_REQUEST: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x0e";
const RSA_BITS_MIN: u64 = 2_048;
pub const LABEL: &str = "CERTIFICATE REQUEST";

/// A CSR whose signature has been verified, which proves that its creator has the private key.
pub struct Csr {
    pub subject: Vec<u8>,
    /// The subject's last common name and last serial number, as Vault reads them. Each is empty if there is
    /// none.
    pub common_name: String,
    pub serial_number: String,
    pub user_ids: Vec<String>,
    pub public_key: PublicKey,
    pub names: Vec<GeneralName>,
    pub extensions: Vec<Extension>,
}

impl Csr {
    pub fn from_pem(ctx: &Context<'_>, text: &str) -> Result<Self, Error> {
        if text.trim().is_empty() {
            return Err(Error::invalid("\"csr\" is empty"));
        }
        if text.len() > 2 * BYTES_MAX {
            return Err(too_large());
        }

        // Windows and Java use the older label.
        let der = pem::request(&text.replace("NEW CERTIFICATE REQUEST", LABEL));
        Self::from_der(ctx, &der.ok_or_else(|| Error::invalid("csr contains no data: it must be PEM"))?)
    }

    /// Parses a CSR, and verifies its signature.
    pub fn from_der(ctx: &Context<'_>, der: &[u8]) -> Result<Self, Error> {
        if der.len() > BYTES_MAX {
            return Err(too_large());
        }

        let parsed = Envelope::parse(der).and_then(|envelope| Some((Self::parse(&envelope)?, envelope)));
        let (csr, envelope) = parsed.ok_or_else(|| {
            Error::invalid(
                "certificate request could not be parsed: it is malformed, or its key is not RSA of up to 8192 bits, \
                 P-256, P-384, P-521 or Ed25519",
            )
        })?;

        if csr.public_key.family() == Family::Rsa && csr.public_key.bits < RSA_BITS_MIN {
            return Err(Error::invalid("RSA keys < 2048 bits are unsafe and not supported"));
        }
        if !envelope.is_signed_by(ctx, &csr.public_key)? {
            return Err(Error::invalid("request signature invalid"));
        }
        Ok(csr)
    }

    fn parse(envelope: &Envelope<'_>) -> Option<Self> {
        let [_, subject, key, attributes] = envelope.content.children(SEQUENCE)?[..] else { return None };
        let mut extensions = None;
        for attribute in attributes.children(constructed(0))? {
            let [oid, values] = attribute.children(SEQUENCE)?[..] else { return None };
            if oid.content_if(OID)? == EXTENSION_REQUEST {
                // Refuse a CSR with more than one list of extensions.
                let [all] = &values.children(SET)?[..] else { return None };
                if extensions.is_some() {
                    return None;
                }
                extensions = Some(Extension::parse_all(*all)?);
            }
        }

        let extensions = extensions.unwrap_or_default();
        let names = extension::find(&extensions, extension::ALTERNATIVE_NAMES);
        Some(Self {
            subject: subject.raw.to_vec(),
            common_name: COMMON_NAME.values_in(subject.raw)?.pop().unwrap_or_default(),
            serial_number: SERIAL_NUMBER.values_in(subject.raw)?.pop().unwrap_or_default(),
            user_ids: USER_ID.values_in(subject.raw)?,
            public_key: PublicKey::parse(key.raw)?,
            names: names.map_or(Some(Vec::new()), GeneralName::parse_all)?,
            extensions,
        })
    }
}

fn too_large() -> Error {
    Error::invalid(format!("a certificate request has at most {BYTES_MAX} bytes"))
}

/// Creates and signs a CSR, and returns it in DER.
pub fn create(
    ctx: &mut Context<'_>,
    key: &PrivateKey,
    algorithm: Algorithm,
    subject: &[u8],
    extensions: &[Extension],
) -> Result<Vec<u8>, Error> {
    let attribute = match extensions {
        [] => Vec::new(),
        _ => sequence(&[&tlv(OID, &[EXTENSION_REQUEST]), &tlv(SET, &[&extension::encode_all(extensions)])]),
    };
    let content =
        sequence(&[&der::integer(0), subject, &key.public()?.der, &tlv(constructed(0), &[&attribute])]);
    key.sign(ctx, algorithm, &content)
}
