//! Reduces a text to a form that is the same for all ways to escape it.
//!
//! Secrets and output are both reduced, so the form need not be the true meaning of a text, and no encoder need be known.
//! Escapes with `\`, `%` and `&` are decoded until none is left, which also undoes one encoder that has run after another.
//! The signs with which shells and file formats quote become one sign, however many of them follow each other.

use std::ops::Range;

/// A line that ends with this many digits of Base64 may have been wrapped. Encoders wrap at 60, 64 or 76.
const WRAPPED_DIGITS_MIN: usize = 60;
/// Maximum size of the line break and the indentation between two wrapped lines.
const GAP_BYTES_MAX: usize = 64;
/// Maximum size of an escape that is not complete: most of a surrogate pair.
const OPEN_ESCAPE_BYTES_MAX: usize = 14;
/// Maximum size of the parameters of a terminal's colour code.
const COLOUR_BYTES_MAX: usize = 32;
const ESCAPE: u8 = 0x1b;
const QUOTE: u8 = b'"';
/// Stands for a byte that the reduced form leaves out.
const DROPPED: u8 = 0;
const ENTITIES: [(&[u8], u8); 5] =
    [(b"amp;", b'&'), (b"lt;", b'<'), (b"gt;", b'>'), (b"quot;", b'"'), (b"apos;", b'\'')];

/// Returns the reduced form of a byte that begins no escape.
const fn reduce(byte: u8) -> u8 {
    match byte {
        b'"' | b'\'' | b'`' | b'$' => QUOTE,
        b'\\' => DROPPED,
        // Web forms write a space as a plus.
        b' ' => b'+',
        // An escape such as `\xfc` may be a byte of UTF-8, or a character of Latin-1. These two rules reduce both alike.
        0xc2 | 0xc3 => DROPPED,
        0x80.. => byte & 0xbf,
        _ => byte,
    }
}

/// The reduced form of each byte, or `DROPPED` if the byte needs a closer look.
const PLAIN: [u8; 256] = {
    let mut plain = [DROPPED; 256];
    let mut byte = 0;
    while byte < plain.len() {
        if !matches!(byte as u8, b'%' | b'&' | b'\r' | b'\n' | ESCAPE) {
            plain[byte] = reduce(byte as u8);
        }
        byte += 1;
    }
    plain
};

/// The reduced form of a text. Its memory is used again for the next text.
#[derive(Default)]
pub struct Unescaped {
    bytes: Vec<u8>,
    /// For each byte, where its spelling ends in the original text.
    ends: Vec<u32>,
    length: usize,
}

impl Unescaped {
    /// Reduces `original`, which must be smaller than 4 GiB.
    pub fn read(&mut self, original: &[u8]) {
        // Every escape is longer than its meaning, so the text cannot grow.
        self.bytes.resize(original.len(), 0);
        self.ends.resize(original.len(), 0);
        self.length = 0;

        let mut at = self.read_plain(original, 0);
        while at < original.len() {
            at = self.read_special(original, at);
            at = self.read_plain(original, at);
        }
    }

    pub fn text(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    /// Returns the reduced form of the original's first `end` bytes.
    pub fn text_before(&self, end: usize) -> &[u8] {
        &self.bytes[..self.ends[..self.length].partition_point(|own| *own as usize <= end)]
    }

    /// Returns where a part of the reduced text stands in `original`. The part must not be empty.
    pub fn origin(&self, original: &[u8], part: Range<usize>) -> Range<usize> {
        let mut start = part.start.checked_sub(1).map_or(0, |before| self.ends[before] as usize);
        while let [ESCAPE, rest @ ..] = &original[start..]
            && let Some(length) = colour_code(rest)
        {
            start += 1 + length;
        }
        // A backslash that begins no escape may be the end of the text before, as in a path of Windows.
        if let [b'\\', rest @ ..] = &original[start..]
            && rest.first().is_some_and(u8::is_ascii_alphanumeric)
            && decode(b'\\', rest).is_none()
        {
            start += 1;
        }
        start..start.max(self.ends[part.end - 1] as usize)
    }

    /// Reads from `at` up to the next byte that needs a closer look, and returns its position. Most time is spent here,
    /// so the loop has no check of bounds, and most bytes take no branch.
    fn read_plain(&mut self, original: &[u8], mut at: usize) -> usize {
        let start = at;
        let mut before = self.text().last().copied().unwrap_or(DROPPED);
        let free = self.bytes[self.length..].iter_mut().zip(&mut self.ends[self.length..]);
        for (byte, (reduced, end)) in original[at..].iter().zip(free) {
            let mut plain = PLAIN[usize::from(*byte)];
            let stop = if before == QUOTE { QUOTE } else { DROPPED };
            if (plain == DROPPED) | (plain == stop) {
                if *byte != b'\n' || ends_like_wrapped_line(&original[..at]) {
                    break;
                }
                plain = b'\n';
            }
            at += 1;
            *reduced = plain;
            *end = at as u32;
            before = plain;
        }
        self.length += at - start;
        at
    }

    /// Reads the byte, escape or colour code at `at`, and returns the position after it.
    fn read_special(&mut self, original: &[u8], at: usize) -> usize {
        let mut byte = original[at];
        if matches!(byte, b'\r' | b'\n') && ends_like_wrapped_line(&original[..at]) {
            let gap = original[at..].iter().take(GAP_BYTES_MAX);
            return at + gap.take_while(|byte| byte.is_ascii_whitespace()).count();
        }

        // What an escape stands for may begin another escape, as in `%2526` and `&amp;lt;`.
        let mut end = at + 1;
        while let Some((code, length)) = decode(byte, &original[end..]) {
            end += length;
            // A small number is taken for a byte, because Latin-1 and UTF-8 are reduced alike.
            let Ok(next) = u8::try_from(code) else {
                let character = char::from_u32(code).unwrap_or('?');
                for byte in character.encode_utf8(&mut [0; 4]).bytes() {
                    self.push(byte, end);
                }
                return end;
            };
            byte = next;
        }

        if byte == ESCAPE
            && let Some(length) = colour_code(&original[end..])
        {
            return end + length;
        }
        self.push(byte, end);
        end
    }

    fn push(&mut self, byte: u8, end: usize) {
        let reduced = reduce(byte);
        if reduced == DROPPED {
            return;
        }
        if reduced == QUOTE && self.text().last() == Some(&QUOTE) {
            self.length -= 1;
        }
        self.bytes[self.length] = reduced;
        self.ends[self.length] = end as u32;
        self.length += 1;
    }
}

/// Returns the positions at the end of `text` where an escape may have begun that is not complete.
pub fn open_escapes(text: &[u8]) -> impl Iterator<Item = usize> {
    let last = text.iter().enumerate().rev().take(OPEN_ESCAPE_BYTES_MAX);
    last.take_while(|(_, byte)| byte.is_ascii_alphanumeric() || b"\\%&#{[;\x1b".contains(byte))
        .filter(|(_, byte)| b"\\%&\x1b".contains(byte))
        .map(|(at, _)| at)
}

/// Decodes the escape that begins with `mark` and goes on with `rest`. Returns its byte or code point, and how many
/// bytes of `rest` it takes.
fn decode(mark: u8, rest: &[u8]) -> Option<(u32, usize)> {
    match (mark, rest) {
        (b'\\', [b'n', ..]) => Some((0x0a, 1)),
        (b'\\', [b'r', ..]) => Some((0x0d, 1)),
        (b'\\', [b't', ..]) => Some((0x09, 1)),
        (b'\\', [b'0'..=b'3', ..]) => Some((number(rest.get(..3)?, 8)?, 3)),
        (b'\\', [b'u' | b'x', b'{', ..]) => delimited_number(rest, 2, b'}', 16),
        (b'\\', [b'x', ..]) => Some((number(rest.get(1..3)?, 16)?, 3)),
        (b'\\', [b'U', ..]) => Some((number(rest.get(1..9)?, 16)?, 9)),
        (b'\\' | b'%', [b'u', ..]) => utf16(rest),
        (b'%', _) => Some((number(rest.get(..2)?, 16)?, 2)),
        (b'&', [b'#', b'x' | b'X', ..]) => delimited_number(rest, 2, b';', 16),
        (b'&', [b'#', ..]) => delimited_number(rest, 1, b';', 10),
        (b'&', [b'a' | b'g' | b'l' | b'q', ..]) => {
            let (name, byte) = ENTITIES.iter().find(|(name, _)| rest.starts_with(name))?;
            Some((u32::from(*byte), name.len()))
        }
        _ => None,
    }
}

/// Decodes `uXXXX`, together with the next escape if the two are a surrogate pair.
fn utf16(text: &[u8]) -> Option<(u32, usize)> {
    let first = number(text.get(1..5)?, 16)?;
    let marks = text[5..].iter().take(4).take_while(|byte| matches!(byte, b'\\' | b'%')).count();
    if let high @ 0xd800..0xdc00 = first
        && let Some([b'u', digits @ ..]) = text.get(5 + marks..10 + marks)
        && let Some(low @ 0xdc00..0xe000) = number(digits, 16)
    {
        return Some((0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00), 10 + marks));
    }
    Some((first, 5))
}

/// Parses the number that begins at `start` and ends with `close`. Also returns the position after `close`.
fn delimited_number(text: &[u8], start: usize, close: u8, radix: u32) -> Option<(u32, usize)> {
    let digits = text[start..].iter().take(8).position(|byte| *byte == close).filter(|count| *count > 0)?;
    Some((number(&text[start..start + digits], radix)?, start + digits + 1))
}

/// Parses at most eight digits.
fn number(digits: &[u8], radix: u32) -> Option<u32> {
    digits.iter().try_fold(0, |number, digit| Some(number * radix + char::from(*digit).to_digit(radix)?))
}

/// Returns how many bytes of `rest`, which follows the escape character, belong to a terminal's colour code.
fn colour_code(rest: &[u8]) -> Option<usize> {
    let parameters = rest.strip_prefix(b"[")?.iter().take(COLOUR_BYTES_MAX);
    let count = parameters.take_while(|byte| byte.is_ascii_digit() || **byte == b';').count();
    matches!(rest.get(1 + count)?, b'm' | b'K').then_some(count + 2)
}

pub fn ends_like_wrapped_line(text: &[u8]) -> bool {
    let is_digit = |byte: u8| {
        let is_letter = (byte | 0x20).wrapping_sub(b'a') < 26;
        is_letter | (byte.wrapping_sub(b'/') < 11) | (byte == b'+') | (byte == b'-') | (byte == b'_')
    };
    // The second check has no branch, so that the compiler can use vector instructions.
    text.last_chunk::<WRAPPED_DIGITS_MIN>().is_some_and(|last| {
        last.iter().rev().take(2).all(|byte| is_digit(*byte))
            && last.iter().fold(true, |are_all, byte| are_all & is_digit(*byte))
    })
}
