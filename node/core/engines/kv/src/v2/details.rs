//! The part of a secret's metadata that only the clouds' APIs write. It is stored encoded: Vault's reads do not need it.
//!
//! What it lacks is derived, so a secret has an ARN, version IDs and labels without ever being written by these APIs.

use std::borrow::Cow;
use std::collections::BTreeMap;

use conclave_kernel::base62::ALPHABET;
use prost::Message;

use super::Meta;

/// The label of the version that every API returns unless it is asked for another.
pub(crate) const CURRENT: &str = "AWSCURRENT";
/// The label of the version that was current before.
pub(crate) const PREVIOUS: &str = "AWSPREVIOUS";
/// The label of the version that a rotation is making. It may stay there when that has become current.
pub(crate) const PENDING: &str = "AWSPENDING";
/// Of the suffix of an ARN.
pub(crate) const SUFFIX_CHARS: usize = 6;
/// Stands in a path for the nothing before a name's first slash, or after its last. No name in AWS has this character.
const EMPTY_SEGMENT: &str = "~";

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub(crate) struct Details {
    /// Empty: it is derived from the time of creation.
    #[prost(string, tag = "1")]
    pub(crate) arn_suffix: String,
    #[prost(string, tag = "2")]
    pub(crate) description: String,
    /// Staging labels and aliases, with their versions.
    #[prost(btree_map = "string, uint64", tag = "3")]
    pub(crate) labels: BTreeMap<String, u64>,
    /// By number, of those versions that have any.
    #[prost(btree_map = "uint64, message", tag = "4")]
    pub(crate) versions: BTreeMap<u64, VersionDetails>,
    /// JSON texts, by the names that the APIs choose.
    #[prost(btree_map = "string, string", tag = "5")]
    pub(crate) settings: BTreeMap<String, String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct VersionDetails {
    /// Empty: it is derived from the number and the time of creation.
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    #[prost(enumeration = "Form", tag = "2")]
    pub(crate) form: i32,
    /// It was given as bytes, even if these are a text.
    #[prost(bool, tag = "3")]
    pub(crate) is_binary: bool,
    /// As [`Details::settings`].
    #[prost(btree_map = "string, string", tag = "4")]
    pub(crate) settings: BTreeMap<String, String>,
}

/// How a version's JSON text holds its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
pub(crate) enum Form {
    /// Vault's API has written it: a lone text in the field `value` is the value, and else the whole JSON text is.
    Derived = 0,
    /// The JSON text is the value.
    Fields = 1,
    /// The field `value` is.
    Text = 2,
    /// The field `value` has it in base64.
    Base64 = 3,
}

/// A version that is older than the limit allows, and stays as long as it has a label.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeptVersion {
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) created_ms: u64,
    #[prost(uint64, optional, tag = "3")]
    pub(crate) deletion_ms: Option<u64>,
}

/// How a request names a version. Statements and handlers resolve it alike, so that the version that is judged is the one that is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum VersionName<'a> {
    Current,
    Number(u64),
    Label(&'a str),
    /// AWS's.
    Id(&'a str),
    /// Azure's.
    HexId(&'a str),
}

impl<'a> VersionName<'a> {
    pub(crate) fn from_google(name: &'a str) -> Self {
        if name == "latest" { Self::Current } else { name.parse().map_or(Self::Label(name), Self::Number) }
    }
}

impl Details {
    /// Call it when a version stops being current: a rotation must not take that for one to complete.
    pub(crate) fn retire(&mut self, number: u64) {
        if self.labels.get(PENDING) == Some(&number) {
            self.labels.remove(PENDING);
        }
    }
}

impl Meta {
    /// The end of the secret's ARN. It stays when the secret moves, and a new secret of the same name gets another.
    pub(crate) fn arn_suffix(&self, details: &Details) -> String {
        if !details.arn_suffix.is_empty() {
            return details.arn_suffix.clone();
        }
        let (mut rest, base) = (fnv(&self.created_ms.to_le_bytes()), ALPHABET.len() as u64);
        let next = |_| {
            let digit = usize::try_from(rest % base).unwrap_or_default();
            rest /= base;
            char::from(ALPHABET[digit])
        };
        (0..SUFFIX_CHARS).map(next).collect()
    }

    /// All labels with their versions, also [`CURRENT`] and [`PREVIOUS`].
    pub(crate) fn stages<'a>(&'a self, details: &'a Details) -> impl Iterator<Item = (&'a str, u64)> {
        let own = details.labels.iter().map(|(label, number)| (label.as_str(), *number));
        let all = [(CURRENT, self.current()), (PREVIOUS, self.previous())].into_iter().chain(own);
        all.filter(|(_, number)| self.own_version(*number).is_some())
    }

    /// The secret need not have a version with this number.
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

    /// A version's ID, as AWS names it.
    pub(crate) fn id_of(&self, details: &Details, number: u64) -> Option<String> {
        let given = details.versions.get(&number).map(|version| &version.id).filter(|id| !id.is_empty());
        given.cloned().or_else(|| Some(derived_id(self.own_version(number)?.created_ms, number)))
    }

    pub(crate) fn number_of_id(&self, details: &Details, id: &str) -> Option<u64> {
        let given =
            details.versions.iter().rev().find(|(_, version)| version.id == id).map(|(number, _)| *number);
        let number = given.or_else(|| u64::from_str_radix(id.rsplit('-').next()?, 16).ok())?;
        (self.id_of(details, number)? == id).then_some(number)
    }
}

/// A UUID of version 8. The time tells it from the version with this number of an earlier secret at the same path.
pub(crate) fn derived_id(created_ms: u64, number: u64) -> String {
    format!("{:08x}-{:04x}-8000-8000-{number:012x}", created_ms >> 16, created_ms & 0xffff)
}

/// A version's ID as Azure names it. `given` is the one that its writer has chosen.
pub(crate) fn hex_id(given: Option<&str>, created_ms: u64, number: u64) -> String {
    const DIGITS: usize = 32;
    let is_hex = |id: &String| id.len() == DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let given = given.map(|id| id.replace('-', "").to_ascii_lowercase()).filter(is_hex);
    given.unwrap_or_else(|| derived_id(created_ms, number).replace('-', ""))
}

/// AWS's name of the secret at a path.
pub fn name_of(path: &str) -> &str {
    let name = path.strip_prefix(EMPTY_SEGMENT).filter(|name| name.starts_with('/')).unwrap_or(path);
    name.strip_suffix(EMPTY_SEGMENT).filter(|name| name.ends_with('/')).unwrap_or(name)
}

/// The inverse of [`name_of`]. The result need not be a valid path.
pub fn path_of(name: &str) -> Cow<'_, str> {
    let segment = |is_empty: bool| if is_empty { EMPTY_SEGMENT } else { "" };
    match (segment(name.starts_with('/')), segment(name.ends_with('/'))) {
        ("", "") => name.into(),
        (first, last) => [first, name, last].concat().into(),
    }
}

/// FNV-1a. ARNs are derived by it, so it must never change.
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
        let (meta, none) = (Meta::of_one(1_700_000_000_000), Details::default());
        assert_eq!(meta.arn_suffix(&none), "1o9Sty");
        let id = "018bcfe5-6800-8000-8000-000000000001";
        assert_eq!((meta.id_of(&none, 1).as_deref(), meta.number_of_id(&none, id)), (Some(id), Some(1)));
        assert_eq!(Meta::of_one(1_700_000_000_001).number_of_id(&none, id), None);
    }
}
