//! The parameters of a signature.

use std::borrow::Cow;

use crate::hash::HashAlgorithm;

/// How a signature is made. Each type of key uses only the fields that apply to it.
#[derive(Debug, Clone, Copy)]
pub struct Scheme {
    pub hash: HashAlgorithm,
    /// Whether the input is already a hash.
    pub prehashed: bool,
    pub padding: Padding,
    pub marshaling: Marshaling,
}

impl Scheme {
    /// Returns the scheme of certificates and JWTs: the input is the unhashed message, and RSA uses PKCS#1
    /// v1.5 padding.
    pub fn of_message(hash: HashAlgorithm, marshaling: Marshaling) -> Self {
        Self { hash, prehashed: false, padding: Padding::Pkcs1v15, marshaling }
    }

    pub(crate) fn digest(self, input: &[u8]) -> Cow<'_, [u8]> {
        if self.prehashed { Cow::Borrowed(input) } else { Cow::Owned(self.hash.digest(input)) }
    }
}

/// How a hash is padded before it is signed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Padding {
    Pss(Salt),
    Pkcs1v15,
}

/// How long the salt of PSS is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Salt {
    /// The longest possible salt; verification accepts any length.
    Auto,
    /// The salt is as long as the hash.
    AsHash,
    Bytes(usize),
}

/// How the two numbers of an ECDSA signature are encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, conclave_schema::Choice)]
pub enum Marshaling {
    /// ASN.1, as in OpenSSL and X.509. The text form is standard base64.
    Asn1,
    /// Concatenated at a fixed width, as in JWS. The text form is base64url.
    Jws,
}
