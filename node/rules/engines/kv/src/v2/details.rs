//! The part of a secret's metadata that serves the clouds' APIs. It is stored encoded, because Vault's reads of a value
//! do not need it.
//!
//! Missing details are derived, so a secret has an ARN, version IDs and labels even if these APIs have never
//! written it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use conclave_kernel::base62::ALPHABET;
use prost::Message;

use super::Meta;

/// The label of the version that every API returns unless it is asked for another.
pub(crate) const CURRENT: &str = "AWSCURRENT";
/// The label of the version that was current before.
pub(crate) const PREVIOUS: &str = "AWSPREVIOUS";
/// The label of the version that a rotation is making. The label may stay on that version after it has become
/// current.
pub(crate) const PENDING: &str = "AWSPENDING";
/// Length of an ARN's suffix.
pub(crate) const SUFFIX_CHARS: usize = 6;
/// Stands for the empty path segment if an AWS name begins or ends with a slash. AWS allows no name with this
/// character.
const EMPTY_SEGMENT: &str = "~";

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Details {
    /// The suffix of the secret's ARN. If empty, the suffix is derived from the secret's creation time.
    #[prost(string, tag = "1")]
    pub(crate) arn_suffix: String,
    #[prost(string, tag = "2")]
    pub(crate) description: String,
    /// Staging labels and aliases, each with the number of its version.
    #[prost(btree_map = "string, uint64", tag = "3")]
    pub(crate) labels: BTreeMap<String, u64>,
    /// The details of those versions that have any, by version number.
    #[prost(btree_map = "uint64, message", tag = "4")]
    pub(crate) versions: BTreeMap<u64, VersionDetails>,
    /// Settings that one API keeps for itself, as JSON texts under names that the API chooses.
    #[prost(btree_map = "string, string", tag = "5")]
    pub(crate) settings: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct VersionDetails {
    /// The version's ID. If empty, the ID is derived from the version's number and creation time.
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(enumeration = "Form", tag = "2")]
    pub(crate) form: i32,
    /// Whether the value was written as binary data, even if its bytes are valid text.
    #[prost(bool, tag = "3")]
    pub(crate) is_binary: bool,
    /// The version's own settings, stored like [`Details::settings`].
    #[prost(btree_map = "string, string", tag = "4")]
    pub(crate) settings: BTreeMap<String, String>,
}

/// A value's *form*: how the value that the clouds' clients get is held in the version's JSON text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum Form {
    /// Written by Vault's API. If the only field is the string `value`, that string is the value. Otherwise
    /// the whole JSON text is.
    Derived = 0,
    /// The JSON text is the value.
    Fields = 1,
    /// The field `value` is the value.
    Text = 2,
    /// The field `value` holds the value in base64.
    Base64 = 3,
}

/// A version that is older than the limit of versions allows, and is kept as long as it has a label.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeptVersion {
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) created_ms: u64,
    #[prost(uint64, optional, tag = "3")]
    pub(crate) deletion_ms: Option<u64>,
}

/// How a request names a version. Policy statements and handlers resolve the name in the same way, so that
/// the version that is authorized is the one that is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionName<'a> {
    Current,
    Number(u64),
    Label(&'a str),
    /// A version ID of AWS's API.
    Id(&'a str),
    /// A version ID of Azure's API.
    HexId(&'a str),
}

impl<'a> VersionName<'a> {
    /// Parses the last segment of Google's name for a version: `latest`, a number or an alias.
    pub(crate) fn from_google(name: &'a str) -> Self {
        if name == "latest" { Self::Current } else { name.parse().map_or(Self::Label(name), Self::Number) }
    }
}

impl Details {
    /// Removes `AWSPENDING` from a version that stops being current. Otherwise a rotation would take that
    /// version for one that it still has to complete.
    pub(crate) fn retire(&mut self, number: u64) {
        if self.labels.get(PENDING) == Some(&number) {
            self.labels.remove(PENDING);
        }
    }
}

impl Meta {
    /// Returns the suffix of the secret's ARN. The suffix stays when the secret moves, and a new secret with
    /// the same name gets another.
    pub(crate) fn arn_suffix(&self, details: &Details) -> String {
        if !details.arn_suffix.is_empty() {
            return details.arn_suffix.clone();
        }

        let base = ALPHABET.len() as u64;
        let mut rest = fnv(&self.created_ms.to_le_bytes());
        let mut suffix = String::with_capacity(SUFFIX_CHARS);
        for _ in 0..SUFFIX_CHARS {
            let digit = usize::try_from(rest % base).unwrap_or_default();
            suffix.push(char::from(ALPHABET[digit]));
            rest /= base;
        }
        suffix
    }

    /// Returns all labels with their version numbers, including [`CURRENT`] and [`PREVIOUS`].
    pub(crate) fn stages<'a>(&'a self, details: &'a Details) -> impl Iterator<Item = (&'a str, u64)> {
        let own = details.labels.iter().map(|(label, number)| (label.as_str(), *number));
        let all = [(CURRENT, self.current()), (PREVIOUS, self.previous())].into_iter().chain(own);
        all.filter(|(_, number)| self.own_version(*number).is_some())
    }

    /// Returns the version number that `name` stands for. The secret need not have a version with this
    /// number.
    pub(crate) fn resolve(&self, details: &Details, name: VersionName<'_>) -> Option<u64> {
        match name {
            VersionName::Current => Some(self.current()),
            VersionName::Number(number) => Some(number),
            VersionName::Label(label) => self.number_of_label(details, label),
            VersionName::Id(id) => self.number_of_id(details, id),
            VersionName::HexId(id) => self.numbers().rev().find(|&number| {
                let given = details.versions.get(&number).map(|version| version.id.as_str());
                self.own_version(number)
                    .is_some_and(|version| hex_id(given, version.created_ms, number).eq_ignore_ascii_case(id))
            }),
        }
    }

    pub(crate) fn number_of_label(&self, details: &Details, label: &str) -> Option<u64> {
        self.stages(details).find(|(known, _)| *known == label).map(|(_, number)| number)
    }

    /// Returns a version's ID as AWS names it.
    pub(crate) fn version_id(&self, details: &Details, number: u64) -> Option<String> {
        let given = details.versions.get(&number).map(|version| &version.id).filter(|id| !id.is_empty());
        given.cloned().or_else(|| Some(derived_id(self.own_version(number)?.created_ms, number)))
    }

    /// Returns the number of the version that has this ID in AWS's API.
    pub(crate) fn number_of_id(&self, details: &Details, id: &str) -> Option<u64> {
        let given =
            details.versions.iter().rev().find(|(_, version)| version.id == id).map(|(number, _)| *number);
        // A derived ID ends in the version's number.
        let number = given.or_else(|| u64::from_str_radix(id.rsplit('-').next()?, 16).ok())?;
        (self.version_id(details, number)? == id).then_some(number)
    }
}

/// Derives a version's ID, as a UUID of version 8. The time distinguishes it from the version with the same
/// number of an earlier secret at the same path.
pub(crate) fn derived_id(created_ms: u64, number: u64) -> String {
    format!("{:08x}-{:04x}-8000-8000-{number:012x}", created_ms >> 16, created_ms & 0xffff)
}

/// Returns a version's ID as Azure names it. `given` is the ID that its writer chose, which is used if it has
/// 32 hex digits.
pub(crate) fn hex_id(given: Option<&str>, created_ms: u64, number: u64) -> String {
    const DIGITS: usize = 32;
    let is_hex = |id: &String| id.len() == DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let given = given.map(|id| id.replace('-', "").to_ascii_lowercase()).filter(is_hex);
    given.unwrap_or_else(|| derived_id(created_ms, number).replace('-', ""))
}

/// Returns AWS's name for the secret at a path.
pub fn name_of(path: &str) -> &str {
    let name = path.strip_prefix(EMPTY_SEGMENT).filter(|name| name.starts_with('/')).unwrap_or(path);
    name.strip_suffix(EMPTY_SEGMENT).filter(|name| name.ends_with('/')).unwrap_or(name)
}

/// Returns the path for one of AWS's names: the inverse of [`name_of`]. The result need not be a valid path.
pub fn path_of(name: &str) -> Cow<'_, str> {
    let segment = |is_empty: bool| if is_empty { EMPTY_SEGMENT } else { "" };
    match (segment(name.starts_with('/')), segment(name.ends_with('/'))) {
        ("", "") => name.into(),
        (first, last) => [first, name, last].concat().into(),
    }
}

/// Hashes with FNV-1a. ARNs are derived from this hash, so it must never change.
pub(crate) fn fnv(bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_may_begin_and_end_with_a_slash() {
        for (name, path) in [("a/b", "a/b"), ("/a", "~/a"), ("a/", "a/~"), ("/a/", "~/a/~"), ("/", "~/~")] {
            assert_eq!((path_of(name).as_ref(), name_of(path)), (path, name));
        }
    }

    /// Policies and programs hold them, so no release may derive others.
    #[test]
    fn derived_suffixes_and_ids_never_change() {
        let (meta, none) = (Meta::for_upgraded_secret(1_700_000_000_000), Details::default());
        assert_eq!(meta.arn_suffix(&none), "1o9Sty");
        let id = "018bcfe5-6800-8000-8000-000000000001";
        assert_eq!((meta.version_id(&none, 1).as_deref(), meta.number_of_id(&none, id)), (Some(id), Some(1)));
        assert_eq!(Meta::for_upgraded_secret(1_700_000_000_001).number_of_id(&none, id), None);
    }
}
