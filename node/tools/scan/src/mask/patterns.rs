//! Finds the long fragments of secrets in a text.
//!
//! A table has each *gram* of the secrets: eight bytes in a row. Grams that follow each other in the text make a fragment.
//! So each position of the text takes a fixed amount of work, whatever the secrets look like.

use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasherDefault, Hasher};
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use zeroize::Zeroizing;

use super::parts::hidden_parts;
use super::unescaped::Unescaped;
use crate::ordinary::MASKED_BYTES_MIN;

const GRAM_BYTES: usize = 8;
/// The length from which a fragment of a secret is hidden.
const FRAGMENT_BYTES: usize = GRAM_BYTES;
/// The same for a fragment that could be a word or a number. A secret such as `my-production-password` must not hide
/// these words everywhere.
const WORDS_BYTES: usize = 12;
/// The same for the Base64 digits of a fragment.
const BASE64_BYTES: usize = 11;
/// The same for a fragment of the harmless text around a secret, such as the host in a URL with a password.
const SURROUNDINGS_BYTES: usize = 32;
/// Of longer Base64, only the grams that do not overlap are kept. That takes an eighth of the memory, and still hides
/// all but the ends of a fragment.
const DENSE_BASE64_BYTES_MAX: usize = 4 * 1024;
/// Most of a text is ruled out by a look at four bytes, at every third position. The shortest secret has such an *anchor*
/// wherever it stands.
const ANCHOR_BYTES: usize = 4;
const ANCHOR_STEP: usize = MASKED_BYTES_MIN - ANCHOR_BYTES + 1;
/// An odd number with well-mixed bits: 2^64 divided by the golden ratio.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The secrets to hide. It does not implement `Debug`, because it holds secret values.
pub struct Patterns {
    /// Maps each gram to the length from which a fragment that has this gram is hidden.
    grams: HashMap<u64, u8, BuildHasherDefault<GramHasher>>,
    /// The secrets that are shorter than a gram, by [`short_key`].
    short: HashSet<u64, BuildHasherDefault<GramHasher>>,
    /// The first bytes of each of the `short` secrets.
    short_starts: Sieve,
    anchors: Sieve,
    /// The first bytes of each spelling, in ascending order.
    beginnings: Vec<Zeroizing<Vec<u8>>>,
}

impl Patterns {
    /// Takes the names and values of variables.
    pub fn new(variables: &[(String, String)]) -> Self {
        let bytes: usize = variables.iter().map(|(_, value)| value.len()).sum();
        let mut patterns = Self {
            grams: HashMap::default(),
            short: HashSet::default(),
            short_starts: Sieve::new(variables.len()),
            // With the spellings in Base64, each byte has about six anchors.
            anchors: Sieve::new(bytes * 6),
            beginnings: Vec::new(),
        };

        for (name, value) in variables {
            let parts = hidden_parts(name, value);
            for part in &parts {
                patterns.add_secret(part.as_bytes(), FRAGMENT_BYTES);
            }
            if !parts.is_empty() && parts.iter().all(|part| **part != value.trim()) {
                patterns.add_secret(value.trim().as_bytes(), SURROUNDINGS_BYTES);
            }
        }
        patterns.beginnings.sort_unstable_by(|one, other| one[..].cmp(&other[..]));
        patterns
    }

    /// Adds `secret` as it is, without its escapes, and in Base64. Its fragments are hidden from the length `long`.
    fn add_secret(&mut self, secret: &[u8], long: usize) {
        let mut unescaped = Unescaped::default();
        unescaped.read(secret);
        self.add_spelling(secret, long, 1);
        if unescaped.text() != secret {
            self.add_spelling(unescaped.text(), long, 1);
        }

        let mut encoded = vec![Zeroizing::new(STANDARD.encode(secret))];
        encoded.extend((0..3).map(|offset| base64_at(secret, offset)));
        for digits in encoded {
            let is_dense = digits.len() <= DENSE_BASE64_BYTES_MAX;
            let (long, step) = if is_dense { (long.max(BASE64_BYTES), 1) } else { (GRAM_BYTES, GRAM_BYTES) };
            let url_safe = Zeroizing::new(digits.replace('+', "-").replace('/', "_"));
            self.add_spelling(digits.as_bytes(), long, step);
            if url_safe != digits {
                self.add_spelling(url_safe.as_bytes(), long, step);
            }
        }
    }

    /// Adds the grams at each `step` of `text`, and its last gram.
    fn add_spelling(&mut self, text: &[u8], long: usize, step: usize) {
        if text.len() < MASKED_BYTES_MIN {
            return;
        }
        self.beginnings.push(text[..text.len().min(long.max(WORDS_BYTES))].to_vec().into());
        for anchor in text.windows(ANCHOR_BYTES) {
            self.anchors.add(number(anchor));
        }

        let Some(last) = text.len().checked_sub(GRAM_BYTES) else {
            self.short_starts.add(number(&text[..MASKED_BYTES_MIN]));
            self.short.insert(short_key(text));
            return;
        };
        for at in (0..last).step_by(step).chain([last]) {
            let gram = &text[at..at + GRAM_BYTES];
            let long = if step == 1 && is_like_words(gram) { long.max(WORDS_BYTES) } else { long };
            let long = long.min(text.len()) as u8;
            self.grams.entry(number(gram)).and_modify(|own| *own = long.min(*own)).or_insert(long);
        }
    }

    /// Calls `found` with each part of `text` that must be hidden.
    pub(super) fn search(&self, text: &[u8], mut found: impl FnMut(Range<usize>)) {
        let mut fragment = 0..0;
        let mut long = usize::MAX;
        let mut anchor = 0;
        while let Some(next) = self.next_anchor(text, anchor) {
            anchor = next + ANCHOR_STEP;
            for at in next.saturating_sub(ANCHOR_STEP - 1)..next + 1 {
                if let Some(length) = self.short_secret(&text[at..]) {
                    found(at..at + length);
                }

                let gram = text[at..].first_chunk().map(|gram| u64::from_le_bytes(*gram));
                let Some(own_long) = gram.and_then(|gram| self.grams.get(&gram)) else { continue };
                if fragment.end != at + GRAM_BYTES - 1 {
                    if fragment.len() >= long {
                        found(fragment.clone());
                    }
                    fragment.start = at;
                    long = usize::MAX;
                }
                fragment.end = at + GRAM_BYTES;
                long = long.min(usize::from(*own_long));
            }
        }
        if fragment.len() >= long {
            found(fragment);
        }
    }

    /// Returns the first position that may have an anchor, in steps from `at`.
    fn next_anchor(&self, text: &[u8], mut at: usize) -> Option<usize> {
        while !self.anchors.may_have(u32::from_le_bytes(*text.get(at..)?.first_chunk()?).into()) {
            at += ANCHOR_STEP;
        }
        Some(at)
    }

    /// Returns the length of the short secret with which `text` begins, if there is one.
    fn short_secret(&self, text: &[u8]) -> Option<usize> {
        if !self.short_starts.may_have(number(text.first_chunk::<MASKED_BYTES_MIN>()?)) {
            return None;
        }
        let mut lengths = (MASKED_BYTES_MIN..GRAM_BYTES).rev();
        lengths.find(|length| text.get(..*length).is_some_and(|start| self.short.contains(&short_key(start))))
    }

    /// Returns the first position from which the rest of `text` begins a secret, and may be too short to be hidden.
    pub(super) fn beginning_at_end(&self, text: &[u8]) -> Option<usize> {
        (text.len().saturating_sub(SURROUNDINGS_BYTES)..text.len()).find(|at| {
            let rest = &text[*at..];
            let next = self.beginnings.partition_point(|beginning| beginning[..] <= *rest);
            self.beginnings.get(next).is_some_and(|beginning| beginning.starts_with(rest))
        })
    }
}

/// Returns the Base64 digits of `secret` within a longer text, where it begins at `offset` in a group of three bytes.
/// The digits at either end that also depend on the neighbouring bytes are left out.
pub(super) fn base64_at(secret: &[u8], offset: usize) -> Zeroizing<String> {
    let shifted = Zeroizing::new([&[0_u8; 2][..offset], secret].concat());
    let digits = Zeroizing::new(STANDARD.encode(&shifted[..]));
    digits[(offset * 8).div_ceil(6)..shifted.len() * 8 / 6].to_owned().into()
}

/// Whether a gram could be a piece of ordinary words, a number or padding.
fn is_like_words(gram: &[u8]) -> bool {
    let is_separator = |byte: &u8| b"-_./:@ +,=;\"'\n".contains(byte);
    let is_words =
        gram.iter().all(|byte| byte.is_ascii_alphabetic() || !byte.is_ascii() || is_separator(byte))
            && !gram.windows(2).any(|pair| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase());
    is_words || gram.iter().all(|byte| byte.is_ascii_digit() || is_separator(byte))
}

/// Packs up to eight bytes into a number.
fn number(bytes: &[u8]) -> u64 {
    let mut packed = [0; 8];
    packed[..bytes.len()].copy_from_slice(bytes);
    u64::from_le_bytes(packed)
}

/// Packs up to seven bytes, and their count.
fn short_key(bytes: &[u8]) -> u64 {
    number(bytes) << 8 | bytes.len() as u64
}

/// A set of numbers as one bit for each hash, which rules most other numbers out with one load.
struct Sieve {
    words: Vec<u64>,
    /// How many of a product's low bits are not a part of the hash.
    shift: u32,
}

impl Sieve {
    fn new(count: usize) -> Self {
        let bits = (count * 16).next_power_of_two().clamp(1 << 14, 1 << 25);
        Self { words: vec![0; bits / 64], shift: u64::BITS - bits.ilog2() }
    }

    fn hash(&self, number: u64) -> usize {
        (number.wrapping_mul(MULTIPLIER) >> self.shift) as usize
    }

    fn add(&mut self, number: u64) {
        let hash = self.hash(number);
        self.words[hash / 64] |= 1 << (hash % 64);
    }

    fn may_have(&self, number: u64) -> bool {
        let hash = self.hash(number);
        self.words[hash / 64] >> (hash % 64) & 1 == 1
    }
}

/// Hashes with one multiplication. The standard library's hash would take most of the time of a search. Its protection
/// is not needed, because the output only looks keys up, and adds none.
#[derive(Default)]
struct GramHasher(u64);

impl Hasher for GramHasher {
    fn write(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            self.write_u64(number(chunk));
        }
    }

    fn write_u64(&mut self, number: u64) {
        let product = u128::from(self.0 ^ number) * u128::from(MULTIPLIER);
        self.0 = (product >> 64) as u64 ^ product as u64;
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
