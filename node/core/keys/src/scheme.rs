//! The parameters of a signature.

use std::borrow::Cow;

use crate::hash::HashAlgorithm;

/// How a signature is made. Each type of key takes the parts that apply to it.
#[derive(Debug, Clone, Copy)]
pub struct Scheme {
    pub hash: HashAlgorithm,
    /// The input is a hash already.
    pub prehashed: bool,
    pub padding: Padding,
    pub marshaling: Marshaling,
}

impl Scheme {
    /// As certificates and JWTs are signed: the message is hashed here, and RSA pads by PKCS#1 v1.5.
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
    AsHash,
    Bytes(usize),
}

/// How the two numbers of a signature are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Marshaling {
    /// As OpenSSL and X.509 do, in base64.
    Asn1,
    /// One behind the other, in base64 for URLs, as in JWS.
    Jws,
}
