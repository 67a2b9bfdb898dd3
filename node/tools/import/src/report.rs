//! The result of an import or a comparison. Its lists have lines of the form `ITEM: CAUSE`.

use serde_json::Value;

pub struct Report {
    pub text: String,
    /// The same report as JSON, for programs.
    pub data: Value,
    /// Whether a check has failed.
    pub has_failed: bool,
}

impl Report {
    pub(crate) fn new(text: String, data: Value) -> Self {
        Self { text, data, has_failed: false }
    }
}

/// Builds a line about an item that a user has named. The name is quoted if it contains the separator `": "`.
pub(crate) fn line(item: &str, cause: &str) -> String {
    if item.contains(": ") { format!("{item:?}: {cause}") } else { format!("{item}: {cause}") }
}

/// Splits a line into its item and its cause, at the first `": "` outside parentheses and quotes. If a name
/// leaves one of these open, the line is split at the first `": "` of all.
pub(crate) fn split_line(line: &str) -> Option<(&str, &str)> {
    let mut depth = 0_usize;
    let mut is_quoted = false;
    let mut characters = line.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '"' => is_quoted = !is_quoted,
            '\\' if is_quoted => {
                characters.next();
            }
            _ if is_quoted => {}
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            _ if depth == 0 && line[at..].starts_with(": ") => return Some((&line[..at], &line[at + 2..])),
            _ => {}
        }
    }
    line.split_once(": ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colon_within_an_item_does_not_end_it() {
        let cause = "it is lost (really): write it";
        for item in
            ["kv/a", "sys/x (stored keys of this kind: 1)", r#"the entity "a\": b""#, "kv/(é", "kv/\""]
        {
            assert_eq!(split_line(&format!("{item}: {cause}")), Some((item, cause)));
        }
        assert_eq!(split_line(&line("kv/a: b", cause)), Some((r#""kv/a: b""#, cause)));
    }
}
