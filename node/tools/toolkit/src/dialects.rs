//! Where the loaders of `.env` files disagree: python-dotenv, dotenv, dotenv-expand (as in Vite and Next.js) and Docker Compose.
//!
//! Imports and exports both call [`dispute`] with a value as it is written in the file.
//! `team_dotenv.py` checks the rules against the real loaders.

const DOLLAR: &str = "some read $ as the start of a variable or a command, and \\$ or $$ as a single $";
const HASH: &str = "some read # as the start of a comment, unless the value is in quotes";
const BACKSLASH: &str = "they support different backslash escapes";
const BACKTICK: &str = "only some read backticks as quotes";
const BLANK: &str = "some remove an invisible character at the start or end of a value";
const CARRIAGE_RETURN: &str = "only Docker Compose keeps the carriage returns in a value of several lines";

/// Returns why the loaders read a value differently, or `None` if they agree. `written` is the value with its
/// quotes and escapes, and without a comment. `${...}` is left to [`crate::interpolation`].
pub(crate) fn dispute(written: &str) -> Option<&'static str> {
    if written.starts_with('`') {
        return Some(BACKTICK);
    }
    if written.contains('\r') {
        return Some(CARRIAGE_RETURN);
    }

    // dotenv-expand sees a value after its quotes are gone, so single quotes do not protect a `$`.
    let is_expanded = |next: char| next.is_ascii_alphanumeric() || matches!(next, '_' | '(' | '$');
    let has_variable = written.match_indices('$').any(|(at, _)| written[at + 1..].starts_with(is_expanded));
    if has_variable || written.contains("\\$") {
        return Some(DOLLAR);
    }

    let has_escape_of = |signs: &str| signs.chars().any(|sign| written.contains(&format!("\\{sign}")));
    let is_blank = |sign: char| sign.is_whitespace() || sign.is_control() || sign == '\u{feff}';
    match written.chars().next() {
        Some('\'') if has_escape_of("\\'") => Some(BACKSLASH),
        Some('"') if has_escape_of("\\\"'`abftv0") => Some(BACKSLASH),
        Some('\'' | '"') => None,
        _ if written.contains('#') => Some(HASH),
        _ if written.starts_with(is_blank) || written.ends_with(is_blank) => Some(BLANK),
        _ => None,
    }
}

/// Whether all loaders read `written` alike, and expand nothing in it.
pub(crate) fn is_portable(written: &str) -> bool {
    dispute(written).is_none() && !written.contains("${")
}
