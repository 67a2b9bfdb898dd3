//! Hides a guarded key in a provider's responses, from a reader who would like to learn it.
//!
//! Such a reader can often make the provider repeat any text. If fragments of the key were hidden, as they are in a
//! command's output, the mask would confirm a guess of the next character, and so give away the key bit by bit. So only
//! whole *blocks* of the key are hidden, which do not overlap and are too long to guess. For the same reason, neither the
//! time of the search nor what is held back depends on how much of a block a text has.

use std::ops::Range;
use std::sync::Arc;

use aho_corasick::automaton::Automaton as _;
use aho_corasick::dfa::DFA;
use zeroize::Zeroizing;

use super::patterns::base64_at;
use super::unescaped::{Unescaped, ends_like_wrapped_line};
use super::{CONTEXT_BYTES, whole_characters};
use crate::ordinary::MASKED_BYTES_MIN;

/// The shortest block. A key of less than twice this length is one block.
const BLOCK_BYTES_MIN: usize = 24;

/// The spellings of one key. It does not implement `Debug`, because it holds the key.
pub struct KeyPatterns {
    automaton: DFA,
    /// For each spelling, whether the Base64 digits before and after it have some bits of the key too.
    shared_digits: Vec<(bool, bool)>,
    /// Whether the key has only the characters of tokens, as nearly all have.
    is_token: bool,
}

impl KeyPatterns {
    /// Takes a key of printable ASCII, of at most some thousand bytes.
    pub fn new(key: &[u8]) -> Self {
        let mut spellings = Vec::new();
        let count = (key.len() / BLOCK_BYTES_MIN).max(1);
        for number in 0..count {
            let block = &key[key.len() * number / count..key.len() * (number + 1) / count];
            spellings.push((Zeroizing::new(block.to_vec()), (false, false)));

            let mut unescaped = Unescaped::default();
            unescaped.read(block);
            if unescaped.text() != block && unescaped.text().len() >= MASKED_BYTES_MIN {
                spellings.push((Zeroizing::new(unescaped.text().to_vec()), (false, false)));
            }

            for offset in 0..3 {
                let digits = base64_at(block, offset);
                let url_safe = Zeroizing::new(digits.replace('+', "-").replace('/', "_"));
                let shared = (offset > 0, !(offset + block.len()).is_multiple_of(3));
                spellings.push((Zeroizing::new(digits.as_bytes().to_vec()), shared));
                if url_safe != digits {
                    spellings.push((Zeroizing::new(url_safe.as_bytes().to_vec()), shared));
                }
            }
        }

        // Servers change the case of what they take for a name. A prefilter would make the time depend on near misses.
        let texts = spellings.iter().map(|(text, _)| text.as_slice());
        let automaton = DFA::builder().ascii_case_insensitive(true).prefilter(false).build(texts);
        Self {
            automaton: automaton.expect("a key is far too short to overflow the automaton"),
            shared_digits: spellings.iter().map(|(_, shared)| *shared).collect(),
            is_token: key.iter().copied().all(is_in_token),
        }
    }

    /// Calls `found` with each part of `text` that must be hidden.
    fn search(&self, text: &[u8], mut found: impl FnMut(Range<usize>)) {
        let is_digit = |at: usize| {
            text.get(at).is_some_and(|byte| byte.is_ascii_alphanumeric() || b"+/-_".contains(byte))
        };
        let matches = self.automaton.try_find_overlapping_iter(text.into());
        for hit in matches.expect("the automaton reports all matches, anywhere") {
            let (before, after) = self.shared_digits[hit.pattern().as_usize()];
            let before = before && hit.start() > 0 && is_digit(hit.start() - 1);
            let after = after && is_digit(hit.end());
            found(hit.start() - usize::from(before)..hit.end() + usize::from(after));
        }
    }

    /// Returns the position from which `text` may be an incomplete spelling of any key of this kind.
    fn undecided_from(&self, text: &[u8]) -> usize {
        let may_be_in_key = |byte: u8| {
            if self.is_token {
                is_in_token(byte) || b"\\%&#;".contains(&byte)
            } else {
                !byte.is_ascii_control()
            }
        };

        let mut from = text.len();
        while from > 0 {
            if may_be_in_key(text[from - 1]) {
                from -= 1;
                continue;
            }

            // Base64 may go on in the next line, but not after an empty one, which ends an event.
            let line = text[..from].trim_ascii_end();
            let gap = &text[line.len()..from];
            let is_one_break =
                matches!(gap.first(), Some(b'\r' | b'\n')) && memchr::memchr_iter(b'\n', gap).count() <= 1;
            if !(is_one_break && ends_like_wrapped_line(line)) {
                break;
            }
            from = line.len();
        }
        from
    }
}

fn is_in_token(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.+/=~:".contains(&byte)
}

/// Masks one stream, with one `*` for each hidden byte, so that its length stays.
pub struct KeyFilter {
    patterns: Arc<KeyPatterns>,
    /// The end of the stream so far.
    window: Vec<u8>,
    /// The masked form of those last bytes of `window` that were not passed on.
    held: Vec<u8>,
    unescaped: Unescaped,
}

impl KeyFilter {
    pub fn new(patterns: Arc<KeyPatterns>) -> Self {
        Self { patterns, window: Vec::new(), held: Vec::new(), unescaped: Unescaped::default() }
    }

    /// Returns a filter of the same key for another stream.
    #[must_use]
    pub fn fresh(&self) -> Self {
        Self::new(Arc::clone(&self.patterns))
    }

    /// Takes the next bytes of the stream, and returns what can be passed on: all but an unfinished word at the end. The
    /// filter keeps seven times the size of the largest piece in memory.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.mask(bytes);
        self.window.drain(..self.window.len().saturating_sub(CONTEXT_BYTES));
        let undecided = self.window.len() - self.patterns.undecided_from(&self.window);
        let held = self.held.split_off(self.held.len().saturating_sub(undecided));
        std::mem::replace(&mut self.held, held)
    }

    /// Takes the last bytes of the stream, and returns all that is left. The filter is then ready for another stream.
    pub fn finish(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.mask(bytes);
        self.window.clear();
        std::mem::take(&mut self.held)
    }

    /// Appends `bytes`, and masks what is held.
    fn mask(&mut self, bytes: &[u8]) {
        let Self { patterns, window, held, unescaped } = self;
        window.extend_from_slice(bytes);
        held.extend_from_slice(bytes);

        let window = window.as_slice();
        let passed = window.len() - held.len();
        let mut hide = |found: Range<usize>| {
            let found = whole_characters(window, found);
            for byte in &mut held[found.start.saturating_sub(passed)..found.end.saturating_sub(passed)] {
                if !matches!(*byte, b'\r' | b'\n') {
                    *byte = b'*';
                }
            }
        };

        // If there are escapes, the bytes are also searched as they are, because the text before a key can turn its start
        // into an escape.
        unescaped.read(window);
        if unescaped.text().len() < window.len() {
            patterns.search(window, &mut hide);
        }
        patterns.search(unescaped.text(), |found| hide(unescaped.origin(window, found)));
    }
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    use super::*;

    const KEY: &str = "sk-proj-7Kq2x9Lm/Zr8w1Nv+3bVn8KpRs2YhGd5Jm6UeMC4CAQAwBQYDK2VwBCIEIDq7Lw9xTz";

    fn filter(key: &str) -> KeyFilter {
        KeyFilter::new(Arc::new(KeyPatterns::new(key.as_bytes())))
    }

    /// Masks `text`, and checks that the result does not depend on how the text is split.
    fn masked(key: &str, text: &str) -> String {
        let mut filter = filter(key);
        let whole = filter.finish(text.as_bytes());
        for size in [1, 2, 7, 100] {
            let mut split: Vec<_> =
                text.as_bytes().chunks(size).flat_map(|chunk| filter.push(chunk)).collect();
            split.extend(filter.finish(b""));
            assert_eq!(
                String::from_utf8_lossy(&split),
                String::from_utf8_lossy(&whole),
                "in pieces of {size}"
            );
        }
        String::from_utf8(whole).unwrap()
    }

    #[test]
    fn each_spelling_becomes_as_many_stars() {
        let percent = String::from_iter(KEY.bytes().map(|byte| format!("%{byte:02x}")));
        for text in
            [KEY, &KEY.to_lowercase(), &KEY.replace('/', r"\/"), &KEY.replace('+', r"\u002b"), &percent]
        {
            assert_eq!(masked(KEY, &format!("ü<{text}>")), format!("ü<{}>", "*".repeat(text.len())));
        }
        assert_eq!(masked(r#"p"ss, word"#, r#"{"a":"p\"ss, word"}"#), r#"{"a":"***********"}"#);
    }

    #[test]
    fn no_digit_of_base64_with_bits_of_the_key_is_left() {
        for before in 0..60 {
            let encoded = STANDARD.encode(format!("{}{KEY}...", ".".repeat(before)));
            let lines: Vec<_> =
                encoded.as_bytes().chunks(76).map(|line| str::from_utf8(line).unwrap()).collect();
            for text in [encoded.replace('+', "-").replace('/', "_"), lines.join("\r\n")] {
                let digits = masked(KEY, &text).replace("\r\n", "");
                let of_key = &digits[before * 8 / 6..((before + KEY.len()) * 8).div_ceil(6)];
                assert_eq!(of_key.replace('*', ""), "", "after {before} bytes");
            }
        }
    }

    #[test]
    fn a_guess_of_the_next_character_is_not_confirmed() {
        let block = KEY.len() / 3;
        for known in 1..KEY.len() {
            let hidden = known / block * block;
            assert_eq!(masked(KEY, &KEY[..known]), "*".repeat(hidden) + &KEY[hidden..known]);

            let wrong = format!("{}~", &KEY[..known - 1]);
            let passed = [&KEY[..known], wrong.as_str()].map(|text| filter(KEY).push(text.as_bytes()).len());
            assert_eq!(passed, [0, 0]);
        }
    }

    #[test]
    fn an_event_is_not_held_back() {
        let mut filter = filter(KEY);
        for event in
            ["data: sk-proj-\n\n", &format!("data: {}\r\n\r\n", "s".repeat(80)), "{\"a\":\"s\"}", "s\n"]
        {
            assert_eq!(filter.push(event.as_bytes()), event.as_bytes());
        }
    }
}
