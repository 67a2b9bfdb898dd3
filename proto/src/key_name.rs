//! The names of a secret's keys in messages and reviews. Anybody who may propose a change chooses such names,
//! so a name must neither look like another name nor end a line.

use std::fmt::Write as _;

/// Maximum length of the name of a key that is added through a project's change, in bytes.
pub const BYTES_MAX: usize = 1_024;
/// Maximum number of characters of a name that a message repeats.
const SHOWN_CHARS_MAX: usize = BYTES_MAX;

/// What Kubernetes demands of the keys of a Secret, for messages.
pub const KUBERNETES_RULE: &str = "Kubernetes takes only keys of up to 253 letters, digits, -, _ and dots";

/// Whether Kubernetes accepts a name as the key of a Secret, which becomes the name of a file.
pub fn suits_kubernetes(name: &str) -> bool {
    (1..=253).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.'))
        && name != "."
        && !name.starts_with("..")
}

/// Whether a character has no shape of its own, or looks like a space without being one. These are the control
/// characters, other white space, Unicode's default ignorable code points, and the blank Braille pattern.
pub fn is_invisible(character: char) -> bool {
    character.is_control()
        || (character.is_whitespace() && character != ' ')
        || matches!(character,
            '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}'..='\u{1160}' | '\u{17b4}'..='\u{17b5}' | '\u{180b}'..='\u{180f}'
            | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{2800}' | '\u{3164}'
            | '\u{fe00}'..='\u{fe0f}' | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}' | '\u{1bca0}'..='\u{1bca3}'
            | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}')
}

/// Returns a text with each invisible character as an escape, such as `\n` or `\u{200b}`.
pub fn visible(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for character in text.chars() {
        if is_invisible(character) {
            shown.extend(character.escape_default());
        } else {
            shown.push(character);
        }
    }
    shown
}

/// Returns a name in double quotes, with its invisible characters as escapes. A name that is too long is cut.
pub fn quoted(name: &str) -> String {
    let start: String = name.chars().take(SHOWN_CHARS_MAX).collect();
    let escaped = start.replace('\\', r"\\").replace('"', "\\\"");
    let mut text = format!("\"{}\"", visible(&escaped));
    if start.len() < name.len() {
        write!(text, "... ({} bytes)", name.len()).expect("the text is in memory");
    }
    text
}

/// Returns a name as it is, or [`quoted`] if a reader could mistake where it ends or what it contains.
pub fn shown(name: &str) -> String {
    let is_unclear = |character: char| is_invisible(character) || matches!(character, ' ' | ',' | '"' | '\\');
    if name.is_empty() || name.len() > BYTES_MAX || name.contains(is_unclear) {
        return quoted(name);
    }
    name.to_owned()
}

/// Joins names with commas, each as [`shown`].
pub fn list<N: AsRef<str>>(names: impl IntoIterator<Item = N>) -> String {
    names.into_iter().map(|name| shown(name.as_ref())).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_looks_like_another_or_ends_a_line() {
        for (name, expected) in [
            ("DB_URL", "DB_URL"),
            ("größe", "größe"),
            ("", r#""""#),
            ("DB\n", r#""DB\n""#),
            (r"DB\n", r#""DB\\n""#),
            ("  PW", r#""  PW""#),
            ("P\u{200b}W", r#""P\u{200b}W""#),
            ("PW\u{3164}", r#""PW\u{3164}""#),
            ("A\", \"B", r#""A\", \"B""#),
        ] {
            assert_eq!(shown(name), expected);
        }
        assert!(shown(&"ü".repeat(1_000_000)).ends_with("ü\"... (2000000 bytes)"));
    }
}
