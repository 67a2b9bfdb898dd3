//! What a decision asks an LDAP directory (RFC 4511). The request's URL lists the directory's servers, with commas between them.

use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The operations of one connection. The body of the response is a list of [`Outcome`]s in JSON, which ends with the first bind
/// that has failed.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Session {
    pub start_tls: bool,
    pub skips_verification: bool,
    pub needs_tls13: bool,
    /// The client's certificate and key, in PEM; empty: none.
    pub identity: Zeroizing<String>,
    /// For each server; 0: the default.
    pub connect_timeout_s: u64,
    pub request_timeout_s: u64,
    /// `derefAliases` of all searches.
    pub dereference: u8,
    pub operations: Vec<Operation>,
    /// The first operation is a user's bind. Each may count towards a lockout or ring a phone, so it is sent only once.
    pub tries_password: bool,
}

/// The code of a user's bind that was sent in a session which then broke off.
pub const BROKEN_OFF: u32 = u32::MAX;

#[derive(Clone, PartialEq, Eq)]
pub enum Operation {
    Bind { name: String, password: Zeroizing<String> },
    Search(Search),
}

#[derive(Clone, Default, PartialEq, Eq)]
pub struct Search {
    pub base: String,
    /// `false`: only the base itself.
    pub is_subtree: bool,
    /// In BER.
    pub filter: Vec<u8>,
    pub attributes: Vec<String>,
    /// 0: no paging (RFC 2696).
    pub page_size: u32,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Outcome {
    /// 0: success.
    pub code: u32,
    pub entries: Vec<Entry>,
    /// Of [`BROKEN_OFF`].
    #[serde(default)]
    pub reason: String,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Entry {
    pub dn: String,
    pub attributes: Vec<(String, Vec<Vec<u8>>)>,
}

impl Entry {
    pub fn values(&self, attribute: &str) -> &[Vec<u8>] {
        let found = self.attributes.iter().find(|(name, _)| name.eq_ignore_ascii_case(attribute));
        found.map_or(&[], |(_, values)| values)
    }

    pub fn texts(&self, attribute: &str) -> Vec<&str> {
        self.values(attribute).iter().filter_map(|value| std::str::from_utf8(value).ok()).collect()
    }
}

pub const OCTET_STRING: u8 = 0x04;
pub const SEQUENCE: u8 = 0x30;

/// An element of BER whose content is all `parts`.
pub fn element(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let length: usize = parts.iter().map(|part| part.len()).sum();
    let digits = length.to_be_bytes();
    // It never grows, which would leave a copy of a password behind.
    let mut encoded = Vec::with_capacity(2 + digits.len() + length);
    match u8::try_from(length) {
        Ok(short) if short < 0x80 => encoded.extend([tag, short]),
        _ => {
            encoded.extend([tag, 0x84]);
            encoded.extend(&digits[digits.len() - 4..]);
        }
    }
    for part in parts {
        encoded.extend_from_slice(part);
    }
    encoded
}
