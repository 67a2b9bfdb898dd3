//! Any bytes as texts of a template. Go's texts are bytes, so keystores pass through its templates; the library's are UTF-8.
//!
//! A byte that is no UTF-8 is kept as one of Unicode's last 128 characters, which are for private use. Where one of those is in the
//! input itself, each of its bytes is kept in that way, so all comes out as it came in.

const STAND_INS: u32 = 0x10_ff00;

fn stood_for(letter: char) -> Option<u8> {
    u8::try_from(u32::from(letter).checked_sub(STAND_INS)?).ok().filter(|byte| !byte.is_ascii())
}

pub fn has_stand_ins(text: &str) -> bool {
    text.chars().any(|letter| stood_for(letter).is_some())
}

pub fn to_text(bytes: &[u8]) -> String {
    let stand_in = |byte: &u8| char::from_u32(STAND_INS + u32::from(*byte));
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            match stood_for(letter) {
                None => text.push(letter),
                Some(_) => text.extend(letter.to_string().as_bytes().iter().filter_map(stand_in)),
            }
        }
        text.extend(chunk.invalid().iter().filter_map(stand_in));
    }
    text
}

pub fn of_text(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for letter in text.chars() {
        match stood_for(letter) {
            Some(byte) => bytes.push(byte),
            None => bytes.extend(letter.encode_utf8(&mut [0; 4]).as_bytes()),
        }
    }
    bytes
}

/// For JSON, in which Go too has U+FFFD for bytes that are no UTF-8.
pub fn readable(text: &str) -> String {
    String::from_utf8_lossy(&of_text(text)).into_owned()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn all_comes_out_as_it_came_in(raw in any::<Vec<u8>>(), text in "[a\u{e4}\u{10ff7f}-\u{10ffff}]{0,8}") {
            let bytes = [&raw[..], text.as_bytes()].concat();
            prop_assert_eq!(of_text(&to_text(&bytes)), bytes);
        }
    }
}
