//! Finds values that the scanner must not know, such as leaked ones, by their fingerprints.
//!
//! A fingerprint has a needle's length, a short hash of its last bytes, and its digest. The short hash picks the few places
//! at which the digest is worth computing.

use std::collections::{HashMap, HashSet};
use std::fmt;

use serde_json::Value;
use sha2::{Digest as _, Sha256};

use crate::index::{NEEDLE_BYTES_MAX, NEEDLE_BYTES_MIN};
use crate::needles;
use crate::ordinary::is_unguessable;

const ANCHORS: usize = 1 << u16::BITS;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Fingerprint {
    length: usize,
    anchor: u16,
    digest: u128,
}

impl Fingerprint {
    /// Returns `None` for a needle that is too short.
    pub(crate) fn of(needle: &[u8]) -> Option<Self> {
        let needle = &needle[..needle.len().min(NEEDLE_BYTES_MAX)];
        Some(Self { length: needle.len(), anchor: anchor(*needle.last_chunk()?), digest: digest(needle) })
    }

    /// Returns the fingerprints of what a scan looks for in the field `name`.
    ///
    /// A fingerprint confirms a guess. So unless its receiver `may_know` the value, only the parts that nobody can guess get one.
    pub fn all_of(name: &str, value: &Value, may_know: bool) -> Vec<Self> {
        let mut needles = needles::for_field(name, value);
        needles.retain(|needle| may_know || str::from_utf8(needle).is_ok_and(is_unguessable));
        needles.iter().filter_map(|needle| Self::of(needle)).collect()
    }

    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.split('-');
        let length = parts.next()?.parse().ok()?;
        let anchor = u16::from_str_radix(parts.next()?, 16).ok()?;
        let digest = u128::from_str_radix(parts.next()?, 16).ok()?;
        (NEEDLE_BYTES_MIN..=NEEDLE_BYTES_MAX).contains(&length).then_some(Self { length, anchor, digest })
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{:04x}-{:032x}", self.length, self.anchor, self.digest)
    }
}

fn anchor(end: [u8; NEEDLE_BYTES_MIN]) -> u16 {
    (u64::from_le_bytes(end).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (u64::BITS - u16::BITS)) as u16
}

fn digest(bytes: &[u8]) -> u128 {
    u128::from_be_bytes(*Sha256::digest(bytes).first_chunk().expect("a digest has 32 bytes"))
}

#[derive(Default)]
pub(crate) struct Fingerprints {
    /// Whether any fingerprint has an anchor, indexed by the anchor. Empty while there is none.
    is_anchor: Vec<bool>,
    lengths: HashMap<u16, HashSet<usize>>,
    /// The number that a search reports for each digest.
    owners: HashMap<u128, usize>,
}

impl Fingerprints {
    /// Adds a fingerprint, unless it has an owner already.
    pub fn add(&mut self, Fingerprint { length, anchor, digest }: Fingerprint, owner: usize) {
        self.is_anchor.resize(ANCHORS, false);
        self.is_anchor[usize::from(anchor)] = true;
        self.lengths.entry(anchor).or_default().insert(length);
        self.owners.entry(digest).or_insert(owner);
    }

    /// Calls `found` with the offset and the owner of each needle in `text`.
    pub fn search(&self, text: &[u8], mut found: impl FnMut(usize, usize)) {
        if self.owners.is_empty() {
            return;
        }

        for (at, end) in text.array_windows().enumerate() {
            let anchor = anchor(*end);
            if !self.is_anchor[usize::from(anchor)] {
                continue;
            }
            let end = at + NEEDLE_BYTES_MIN;
            for start in self.lengths[&anchor].iter().filter_map(|length| end.checked_sub(*length)) {
                if let Some(&owner) = self.owners.get(&digest(&text[start..end])) {
                    found(start, owner);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_is_found_by_its_fingerprint_alone() {
        let mut all = Fingerprints::default();
        for fingerprint in Fingerprint::all_of("KEY", &json!("tok_9fK2mQ7xLp4Zr8Vb"), false) {
            all.add(Fingerprint::parse(&fingerprint.to_string()).unwrap(), 7);
        }
        let mut finds = Vec::new();
        all.search(b"ok_9fK2mQ7xLp4Zr8Vb xok_9fK2mQ7xLp4Zr8Vb tok_9fK2mQ7xLp4Zr8Vb", |at, owner| {
            finds.push((at, owner))
        });
        assert_eq!(finds, [(41, 7)]);
    }

    #[test]
    fn a_stranger_gets_no_fingerprint_of_what_can_be_guessed() {
        for weak in ["sunshine42!", "postgres://app:sunshine@c9akciq32xyz7b1mq0w4.example.com/db"] {
            assert!(Fingerprint::all_of("PASSWORD", &json!(weak), false).is_empty(), "{weak}");
            assert!(!Fingerprint::all_of("PASSWORD", &json!(weak), true).is_empty(), "{weak}");
        }
    }
}
