//! Undoes the encodings in which values get into files. The file is decoded instead of the value being
//! encoded, because encoders differ in what they escape and where they wrap lines.

use std::hint::select_unpredictable;

const NOT_BASE64: u8 = 64;
/// Maps each byte to its value as a digit of the standard or the URL-safe alphabet, or to `NOT_BASE64`.
const DIGITS: [u8; 256] = {
    let alphabet = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut digits = [NOT_BASE64; 256];
    let mut value = 0;
    while value < NOT_BASE64 {
        digits[alphabet[value as usize] as usize] = value;
        value += 1;
    }
    digits[b'-' as usize] = 62;
    digits[b'_' as usize] = 63;
    digits
};

/// Decodes all Base64 digits in `text` as one stream of bits, so that line ends, indentation and quotes do
/// not matter.
///
/// An encoded byte can begin at every second bit, so there are four readings. `visit` gets the number of bits
/// that each reading skips, and its bytes.
pub fn base64_readings(text: &[u8], mut visit: impl FnMut(usize, &[u8])) {
    let mut bytes = vec![0; text.len() / 8 * 6 + 16];
    let (groups, rest) = text.as_chunks::<8>();
    let mut last = [b' '; 8];
    last[..rest.len()].copy_from_slice(rest);

    // `newest` holds the last 64 bits, and `bits` counts all bits. The loop has one store for eight digits
    // and no branch, because more stores or a branch would stall the processor.
    let mut newest = 0_u64;
    let mut bits = 0_usize;
    for groups in [groups, &[last]] {
        for group in groups {
            let at = bits / 8;
            // The number of Base64 digits in the group.
            let mut count = 8_usize;
            for digit in group.iter().map(|byte| DIGITS[usize::from(*byte)]) {
                newest = select_unpredictable(digit == NOT_BASE64, newest, newest << 6 | u64::from(digit));
                count = count.wrapping_sub(usize::from(digit / NOT_BASE64));
            }
            bits += count * 6;
            // Store the bits from byte `at` on, aligned to the left. Two shifts avoid an overflow if
            // there are no bits.
            bytes[at..at + 8].copy_from_slice(&(newest << 1 << (63 - (bits - at * 8))).to_be_bytes());
        }
    }

    visit(0, &bytes[..bits / 8]);
    let mut shifted = vec![0; bits / 8];
    for skipped in [2, 4, 6] {
        for ((byte, high), low) in shifted.iter_mut().zip(&bytes).zip(&bytes[1..]) {
            *byte = high << skipped | low >> (8 - skipped);
        }
        visit(skipped, &shifted[..bits.saturating_sub(skipped) / 8]);
    }
}

/// Returns the offset of each Base64 digit in `text`.
pub fn base64_offsets(text: &[u8]) -> Vec<usize> {
    (0..text.len()).filter(|at| DIGITS[usize::from(text[*at])] != NOT_BASE64).collect()
}

/// The lines of a text that have escapes, decoded.
#[derive(Default)]
pub struct Unescaped {
    pub text: Vec<u8>,
    /// False if decoding only dropped escape marks, as in `\"`. The lines then have the same Base64 digits as
    /// before, and need not be searched as Base64 again.
    pub has_other_digits: bool,
    /// For each line, its start in `text` and its start in the original.
    lines: Vec<(usize, usize)>,
}

impl Unescaped {
    pub fn from_url(text: &[u8]) -> Self {
        Self::decode_lines(text, b'%', |rest, decoded| {
            decoded.push(u8::try_from(hexadecimal(rest.get(..2)?)?).ok()?);
            Some(2)
        })
    }

    /// Decodes JSON's escapes, and also the escapes of quotes and `$` in shells and `.env` files.
    pub fn from_json(text: &[u8]) -> Self {
        Self::decode_lines(text, b'\\', |rest, decoded| {
            let (character, length) = match *rest.first()? {
                b'n' => ('\n', 1),
                b'r' => ('\r', 1),
                b't' => ('\t', 1),
                b'b' => ('\x08', 1),
                b'f' => ('\x0c', 1),
                same @ (b'"' | b'\\' | b'/' | b'\'' | b'$' | b'`') => (char::from(same), 1),
                b'u' => {
                    let unit = |at: usize| u16::try_from(hexadecimal(rest.get(at..at + 4)?)?).ok();
                    // A character may be written as a surrogate pair, in two escapes.
                    let low = if rest.get(5..7) == Some(b"\\u") { unit(7) } else { None };
                    let character = char::decode_utf16([unit(1)?, low.unwrap_or(0)]).next()?.ok()?;
                    (character, character.len_utf16() * 6 - 1)
                }
                _ => return None,
            };
            decoded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            Some(length)
        })
    }

    /// Decodes the lines that contain `mark`. `decode` gets the bytes after a mark, appends the decoded
    /// bytes, and returns how many it has consumed, or `None` if they are no escape.
    fn decode_lines(text: &[u8], mark: u8, decode: impl Fn(&[u8], &mut Vec<u8>) -> Option<usize>) -> Self {
        let mut decoded = Self::default();
        let mut done = 0;
        while let Some(at) = memchr::memchr(mark, &text[done..]) {
            let line = line_at(text, done + at);
            let start = decoded.text.len();
            let mut rest = &text[line.clone()];
            while let Some(at) = memchr::memchr(mark, rest) {
                decoded.text.extend_from_slice(&rest[..at]);
                rest = &rest[at + 1..];
                match decode(rest, &mut decoded.text) {
                    Some(length) => {
                        decoded.has_other_digits |= length > 1 || decoded.text.last() != rest.first();
                        rest = &rest[length..];
                    }
                    None => decoded.text.push(mark),
                }
            }
            decoded.text.extend_from_slice(rest);

            // Keep the line only if it had an escape. Then it has shrunk, because every escape is longer than
            // its meaning.
            if decoded.text.len() - start < line.len() {
                decoded.lines.push((start, line.start));
            } else {
                decoded.text.truncate(start);
            }
            done = line.end;
        }
        decoded
    }

    /// Returns the offset in the original of the line that contains the decoded offset `at`.
    pub fn origin(&self, at: usize) -> usize {
        self.lines[self.lines.partition_point(|(start, _)| *start <= at) - 1].1
    }
}

fn hexadecimal(digits: &[u8]) -> Option<u32> {
    digits.iter().try_fold(0, |number, digit| Some(number * 16 + char::from(*digit).to_digit(16)?))
}

/// Returns the range of the line that contains `at`, including its newline.
pub fn line_at(text: &[u8], at: usize) -> std::ops::Range<usize> {
    let start = memchr::memrchr(b'\n', &text[..at]).map_or(0, |end| end + 1);
    start..memchr::memchr(b'\n', &text[at..]).map_or(text.len(), |end| at + end + 1)
}
