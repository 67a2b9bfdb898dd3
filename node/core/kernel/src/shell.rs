//! Quoting for the commands that messages suggest. People paste these into a shell, and somebody else may
//! have chosen the names in them.

/// Quotes one word for a shell, unless all its characters are safe.
pub fn quoted(word: &str) -> String {
    match word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./=:".contains(&byte)) {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
