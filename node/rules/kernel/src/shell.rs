//! Quoting for the commands that messages suggest. People paste these into a shell, and somebody else may
//! have chosen the names in them.

/// Quotes one word for a shell, unless all its characters are safe. An empty word is quoted too, because the
/// shell would drop it.
pub fn quoted(word: &str) -> String {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./=:".contains(&byte);
    if !word.is_empty() && word.bytes().all(is_safe) {
        return word.to_owned();
    }
    format!("'{}'", word.replace('\'', r"'\''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_word_is_quoted() {
        assert_eq!(quoted(""), "''");
    }
}
