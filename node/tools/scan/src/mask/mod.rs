//! Replaces secret values in a stream of output, for `conclave run -mask`.
//!
//! The rule: every long fragment of a secret is hidden, however it is escaped. `parts` says what is secret in a value,
//! `patterns` what a long fragment is, and `unescaped` undoes the escapes.
//!
//! Output must be passed on at once, so the filter holds back only what may be the beginning of a secret. It remembers
//! what it has passed on, and so recognises a fragment that arrives in several writes as soon as the fragment is long.
//!
//! `key` has a stricter filter for the responses to requests with a guarded key.

mod key;
mod parts;
mod patterns;
#[cfg(test)]
mod tests;
mod unescaped;

use std::ops::Range;
use std::sync::Arc;

pub use self::key::{KeyFilter, KeyPatterns};
pub use self::parts::hidden_parts;
pub use self::patterns::Patterns;
use self::unescaped::{Unescaped, open_escapes};

const MASK: &[u8] = b"***";
/// The output is searched in blocks of this size, which stay in the processor's cache.
const BLOCK_BYTES: usize = 32 * 1024;
/// The most bytes that are held back, and the number of earlier bytes that are searched again with each block.
/// The longest fragment that must be seen as a whole fits into it, even if all its characters are escaped.
const CONTEXT_BYTES: usize = 512;

/// Masks one stream.
pub struct Filter {
    patterns: Arc<Patterns>,
    /// The end of the stream so far.
    window: Vec<u8>,
    /// How many bytes of `window` were passed on.
    passed: usize,
    unescaped: Unescaped,
    /// The parts of `window` that must be hidden, ordered by their starts. They may overlap.
    hidden: Vec<Range<usize>>,
    /// Whether the output so far ends with a mask. A match that follows directly needs no second mask.
    ends_with_mask: bool,
}

impl Filter {
    pub fn new(patterns: Arc<Patterns>) -> Self {
        Self {
            patterns,
            window: Vec::new(),
            passed: 0,
            unescaped: Unescaped::default(),
            hidden: Vec::new(),
            ends_with_mask: false,
        }
    }

    /// Takes the next bytes of the stream, and returns what can be passed on.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<u8> {
        let mut output = Vec::with_capacity(bytes.len());
        let mut blocks = bytes.chunks(BLOCK_BYTES).peekable();
        while let Some(block) = blocks.next() {
            let forgotten = self.passed.saturating_sub(CONTEXT_BYTES);
            self.window.drain(..forgotten);
            self.passed -= forgotten;
            self.window.extend_from_slice(block);
            self.search();

            let end_min = self.window.len().saturating_sub(CONTEXT_BYTES);
            let end = if blocks.peek().is_some() { end_min } else { self.undecided_from().max(end_min) };
            self.pass_on(end, &mut output);
        }
        output
    }

    /// Returns the bytes that are still held back at the end of the stream.
    pub fn finish(mut self) -> Vec<u8> {
        let mut output = Vec::new();
        self.pass_on(self.window.len(), &mut output);
        output
    }

    /// Finds what must be hidden in the window.
    fn search(&mut self) {
        let Self { patterns, window, unescaped, hidden, .. } = self;
        hidden.clear();

        // If there are escapes, the bytes are also searched as they are. The text before a secret can turn its start
        // into an escape, as in `C:\` or `100%`.
        unescaped.read(window);
        if unescaped.text().len() < window.len() {
            patterns.search(window, |found| add_range(hidden, whole_characters(window, found)));
        }
        patterns.search(unescaped.text(), |found| {
            add_range(hidden, whole_characters(window, unescaped.origin(window, found)));
        });
        hidden.sort_by_key(|range| range.start);
    }

    /// Returns the position from which the window may be the beginning of a secret.
    fn undecided_from(&self) -> usize {
        let mut from = self.patterns.beginning_at_end(&self.window).unwrap_or(self.window.len());

        // The window may end in the middle of an escape, whose meaning is not known yet.
        let hidden_end = self.hidden.iter().map(|range| range.end).max();
        for end in open_escapes(&self.window).chain([self.window.len()]) {
            let text = self.unescaped.text_before(end);
            if let Some(start) = self.patterns.beginning_at_end(text) {
                from = from.min(self.unescaped.origin(&self.window, start..text.len()).start);
            }
            if hidden_end.is_some_and(|hidden_end| hidden_end >= end) {
                from = from.min(end);
            }
        }
        from
    }

    /// Appends the window up to `end` to `output`, with one mask in place of each run of hidden bytes.
    fn pass_on(&mut self, end: usize, output: &mut Vec<u8>) {
        for range in self.hidden.iter().chain([&(end..end)]) {
            let start = range.start.min(end);
            if start > self.passed {
                output.extend_from_slice(&self.window[self.passed..start]);
                self.passed = start;
                self.ends_with_mask = false;
            }

            // Line breaks stay, so that the lines around a secret are not joined.
            while self.passed < range.end.min(end) {
                let byte = self.window[self.passed];
                let is_line_break = matches!(byte, b'\r' | b'\n');
                if is_line_break {
                    output.push(byte);
                } else if !self.ends_with_mask {
                    output.extend_from_slice(MASK);
                }
                self.ends_with_mask = !is_line_break;
                self.passed += 1;
            }
        }
    }
}

/// Adds a range to `ranges`, and joins it with the last range if the two touch.
fn add_range(ranges: &mut Vec<Range<usize>>, range: Range<usize>) {
    match ranges.last_mut() {
        Some(last) if (last.start..=last.end).contains(&range.start) => last.end = last.end.max(range.end),
        _ => ranges.push(range),
    }
}

/// Widens `range` to whole characters, so that a mask leaves valid UTF-8.
fn whole_characters(text: &[u8], range: Range<usize>) -> Range<usize> {
    let is_inside = |at: &usize| text.get(*at).is_some_and(|byte| byte & 0xc0 == 0x80);
    let before = (1..=range.start).rev().take(3).take_while(is_inside).count();
    let after = (range.end..).take(3).take_while(is_inside).count();
    range.start - before..range.end + after
}
