//! Binary data in template strings. Go's strings are bytes, so binary files such as keystores can pass through
//! its templates. The template library's strings are UTF-8.
//!
//! A byte that is not valid UTF-8 is represented by a placeholder: one of Unicode's last 128 characters, which are for
//! private use. If the input contains such a character, each of its bytes gets a placeholder, so the round trip is
//! lossless.

const PLACEHOLDER_BASE: u32 = 0x10_ff00;

fn original_byte(character: char) -> Option<u8> {
    u8::try_from(u32::from(character).checked_sub(PLACEHOLDER_BASE)?).ok().filter(|byte| !byte.is_ascii())
}

pub fn has_placeholders(text: &str) -> bool {
    text.chars().any(|character| original_byte(character).is_some())
}

/// Converts bytes to a template string, with placeholders for the bytes that are not valid UTF-8.
pub fn to_text(bytes: &[u8]) -> String {
    let placeholder = |byte: &u8| char::from_u32(PLACEHOLDER_BASE + u32::from(*byte));
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match original_byte(character) {
                None => text.push(character),
                Some(_) => text.extend(character.to_string().as_bytes().iter().filter_map(placeholder)),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(placeholder));
    }
    text
}

/// Converts a template string back to bytes.
pub fn from_text(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for character in text.chars() {
        match original_byte(character) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

/// Replaces invalid UTF-8 by U+FFFD, as Go does in JSON.
pub fn to_lossy(text: &str) -> String {
    String::from_utf8_lossy(&from_text(text)).into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn all_comes_out_as_it_came_in(raw in any::<Vec<u8>>(), text in "[a\u{e4}\u{10ff7f}-\u{10ffff}]{0,8}") {
            let bytes = [&raw[..], text.as_bytes()].concat();
            prop_assert_eq!(from_text(&to_text(&bytes)), bytes);
        }
    }
}
