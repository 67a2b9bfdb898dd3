//! Text files as editors and shells save them: UTF-8 or UTF-16, with or without a byte order mark, with any line ends.

use std::io::Read as _;
use std::path::Path;

const BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Reads a file, and converts its line ends to `\n`. An error message has neither the path nor any content.
pub fn read(path: &Path) -> Result<String, String> {
    read_with_line_ends(path).map(|text| with_line_feeds(&text))
}

/// Like [`read`], but keeps the line ends.
pub fn read_with_line_ends(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    let length = read.map_err(|error| format!("it cannot be read: {error}"))?;
    if length as u64 > BYTES_MAX {
        return Err(format!("it is larger than {BYTES_MAX} bytes"));
    }
    decode_with_line_ends(&bytes)
}

/// Converts all line ends to `\n`.
pub(crate) fn with_line_feeds(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Returns the decoder for the byte order, if the bytes are UTF-16. Without a byte order mark, UTF-16 is
/// detected by a first character in ASCII.
fn byte_order(bytes: &[u8]) -> Option<fn([u8; 2]) -> u16> {
    match bytes {
        [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Some(u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Some(u16::from_be_bytes),
        _ => None,
    }
}

/// Like [`read`], but for bytes that were read already.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    decode_with_line_ends(bytes).map(|text| with_line_feeds(&text))
}

pub(crate) fn decode_with_line_ends(bytes: &[u8]) -> Result<String, String> {
    let text = match byte_order(bytes) {
        Some(number) => {
            let (pairs, rest) = bytes.as_chunks();
            let numbers: Vec<u16> = pairs.iter().copied().map(number).collect();
            let text =
                String::from_utf16(&numbers).ok().filter(|text| rest.is_empty() && !text.contains('\0'));
            text.ok_or("it is neither UTF-8 nor UTF-16: save it as UTF-8")?
        }
        None => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let before = &bytes[..error.utf8_error().valid_up_to()];
            let line = before.split(|byte| *byte == b'\n').count();
            format!("line {line} is not UTF-8: save the file as UTF-8")
        })?,
    };

    Ok(text.trim_start_matches('\u{feff}').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_the_same_however_it_was_saved() {
        for mark in ["", "\u{feff}"] {
            for end in ["\n", "\r\n", "\r"] {
                let text = format!("{mark}# \u{e4}{end}A=\u{1f511}{end}");
                let wide =
                    |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<_>>();
                for bytes in [text.clone().into_bytes(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)] {
                    assert_eq!(decode(&bytes).unwrap(), "# \u{e4}\nA=\u{1f511}\n", "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn another_encoding_is_not_guessed() {
        assert!(decode(b"A=1\nB=\xe4\n").unwrap_err().starts_with("line 2 is not UTF-8"));
        assert!(decode(b"\xff\xfe\0\0A\0\0\0").unwrap_err().contains("save it as UTF-8"));
    }
}
