//! Searches one piece of text for all values and formats, in all encodings.

use std::cell::LazyCell;
use std::collections::HashSet;

use serde_json::Value;

use crate::decoding::{Unescaped, base64_offsets, base64_readings};
use crate::fingerprint::{Fingerprint, Fingerprints};
use crate::index::Index;
use crate::key_names::KeyNames;
use crate::{formats, needles};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum What {
    /// A known value, by the number that [`Matcher::add`] was given.
    Value(usize),
    /// A value that is known only by its fingerprints, by the number that [`Matcher::add_fingerprint`] was given.
    Fingerprinted(usize),
    /// A credential in a known format, by the format's name, such as "batch token".
    Credential(&'static str),
    /// A key in a `.env` file, by the number that [`Matcher::add_name`] was given.
    KeyName(usize),
}

/// The encoding in which something was found. If several apply, the first of these variants is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Encoding {
    Plain,
    Json,
    Url,
    Base64,
}

/// The values and key names to search for. It does not implement `Debug`, because it holds secret values.
#[derive(Default)]
pub struct Matcher {
    index: Index,
    fingerprints: Fingerprints,
    /// The fingerprints of the needles in `index`.
    indexed: HashSet<Fingerprint>,
    pub(crate) key_names: KeyNames,
}

impl Matcher {
    /// Adds the value of the field `name`. Returns false if the value is too short or too ordinary to search
    /// for.
    pub fn add(&mut self, number: usize, name: &str, value: &Value) -> bool {
        let needles = needles::for_field(name, value);
        needles.iter().for_each(|needle| self.index.add(needle, number));
        self.indexed.extend(needles.iter().filter_map(|needle| Fingerprint::of(needle)));
        !needles.is_empty()
    }

    /// Whether a value that was added has this fingerprint.
    pub fn has(&self, fingerprint: &Fingerprint) -> bool {
        self.indexed.contains(fingerprint)
    }

    pub fn add_fingerprint(&mut self, number: usize, fingerprint: Fingerprint) {
        self.fingerprints.add(fingerprint, number);
    }

    /// Adds a key whose value is unknown. The key is found by its name, in a `.env` file that is named after
    /// its environment.
    pub fn add_name(&mut self, number: usize, environment: &str, name: &str) {
        self.key_names.add(number, environment, name);
    }

    /// Whether `text` contains any of the values, or a credential.
    pub fn is_match(&self, text: &[u8]) -> bool {
        let mut is_match = false;
        self.search(text, &mut |_, _, _| is_match = true);
        is_match
    }

    /// Calls `found` for each match, with an offset somewhere in the line where the match begins.
    pub(crate) fn search(&self, text: &[u8], found: &mut dyn FnMut(usize, What, Encoding)) {
        self.search_bytes(text, &mut |at, what| found(at, what, Encoding::Plain));
        self.search_base64(text, &mut |at, what| found(at, what, Encoding::Base64));

        for (encoding, lines) in
            [(Encoding::Json, Unescaped::from_json(text)), (Encoding::Url, Unescaped::from_url(text))]
        {
            self.search_bytes(&lines.text, &mut |at, what| found(lines.origin(at), what, encoding));
            if lines.has_other_digits {
                self.search_base64(&lines.text, &mut |at, what| {
                    found(lines.origin(at), what, Encoding::Base64)
                });
            }
        }
    }

    fn search_base64(&self, text: &[u8], found: &mut dyn FnMut(usize, What)) {
        // Matches are rare, so the offsets of the digits are computed only for the first one.
        let offsets = LazyCell::new(|| base64_offsets(text));
        base64_readings(text, |skipped, bytes| {
            self.search_bytes(bytes, &mut |at, what| {
                let digit = (skipped + at * 8) / 6;
                found(offsets[digit], what);
            });
        });
    }

    fn search_bytes(&self, bytes: &[u8], found: &mut dyn FnMut(usize, What)) {
        self.index.search(bytes, |at, number| found(at, What::Value(number)));
        self.fingerprints.search(bytes, |at, number| found(at, What::Fingerprinted(number)));
        formats::search(bytes, |at, name| found(at, What::Credential(name)));
    }
}
