//! Fills placeholders such as `{{name}}` into statements. Each value is escaped, so that it cannot end the
//! quoted text that contains it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::Error;
use conclave_schema::{Invalid, lenient};
use serde_json::{Map, Value};
use zeroize::Zeroizing;

/// Maximum total size of the statements in one field, in bytes.
pub const STATEMENTS_BYTES_MAX: usize = 64 * 1024;

/// Parses a field of statements, which is a list or a single text. [`decode_statements`] is not applied.
/// Unlike in other list fields, a text is not split at commas.
pub fn statements(body: &Map<String, Value>, name: &str) -> Result<Option<Vec<String>>, Invalid> {
    let given = match body.get(name) {
        None => return Ok(None),
        Some(Value::String(text)) => vec![text.clone()],
        Some(Value::Null) => Vec::new(),
        Some(_) => lenient::texts(body, name)?.unwrap_or_default(),
    };

    let given: Vec<String> = given.into_iter().filter(|statement| !statement.trim().is_empty()).collect();
    if given.iter().map(String::len).sum::<usize>() > STATEMENTS_BYTES_MAX {
        return Err(Invalid::new(format!("{name} have at most {STATEMENTS_BYTES_MAX} bytes")));
    }
    Ok(Some(given))
}

/// Decodes stored statements. Vault also accepts each statement as a JSON list, and either form in Base64.
/// Statements are stored and shown undecoded, because clients compare what they read with what they wrote.
pub fn decode_statements(written: &[String]) -> Vec<String> {
    let split_list = |text: String| serde_json::from_str::<Vec<String>>(&text).unwrap_or_else(|_| vec![text]);
    let statements = written.iter().flat_map(|text| split_list(from_base64(text)));
    statements.filter(|statement| !statement.trim().is_empty()).collect()
}

/// Decodes `written` if it is the Base64 of a text, and otherwise returns it as it is. A leading byte order
/// mark, which some editors add, is removed.
pub fn from_base64(written: &str) -> String {
    const BYTE_ORDER_MARK: char = '\u{feff}';
    let written = written.trim_start_matches(BYTE_ORDER_MARK);
    let bytes = STANDARD.decode(written.trim().replace(['\r', '\n'], "")).ok();
    let text = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
    // A word such as `ROLLBACK` is valid Base64 too, but does not decode to readable text.
    let text = text
        .filter(|text| text.chars().all(|character| character.is_whitespace() || !character.is_control()));
    text.as_deref().unwrap_or(written).trim_start_matches(BYTE_ORDER_MARK).to_owned()
}

/// Replaces each name in double braces by its value from `values`. Unknown names are left as they are.
///
/// # Errors
/// [`Error::Invalid`]: a value has characters that cannot be escaped at its place in the statement.
pub fn fill(statement: &str, values: &[(&str, &str)]) -> Result<Zeroizing<String>, Error> {
    fill_text(statement, values, false)
}

/// Fills in one statement. `is_code` means that the statement is nested in another, like the body of a `DO`.
fn fill_text(statement: &str, values: &[(&str, &str)], is_code: bool) -> Result<Zeroizing<String>, Error> {
    let mut text = Zeroizing::new(String::with_capacity(statement.len() + 256));
    let mut quote = None;
    let mut rest = statement;
    while let Some(first) = rest.chars().next() {
        let placeholder = values.iter().find(|(name, _)| {
            let after_name = rest.strip_prefix("{{").and_then(|rest| rest.strip_prefix(name));
            after_name.is_some_and(|rest| rest.starts_with("}}"))
        });
        if let Some((name, value)) = placeholder {
            write_value(&mut text, quote, name, value)?;
            rest = &rest[name.len() + "{{}}".len()..];
            continue;
        }

        // Comments and dollar-quoted code are filled in as a whole, so their quotes do not affect `quote`.
        if quote.is_none() {
            if let Some((comment, next)) = split_comment(rest) {
                text.push_str(&fill_comment(comment, values));
                rest = next;
                continue;
            }

            // A dollar sign within an identifier opens no quote.
            let is_in_name = text.ends_with(|before: char| before.is_alphanumeric() || before == '_');
            if !is_code
                && !is_in_name
                && let Some((tag, inside, next)) = split_code(rest)
            {
                write_code(&mut text, tag, &fill_text(inside, values, true)?)?;
                rest = next;
                continue;
            }
        }

        match quote {
            None if matches!(first, '\'' | '"' | '`') => quote = Some(first),
            Some(open) if open == first => quote = None,
            _ => {}
        }
        text.push(first);
        rest = &rest[first.len_utf8()..];
    }
    Ok(text)
}

/// Whether a value needs neither quotes nor escaping.
fn is_plain(value: &str) -> bool {
    value.chars().all(|character| character.is_ascii_alphanumeric() || "-_.@+:".contains(character))
}

/// Appends a value, escaped for the `quote` that is open at its place.
fn write_value(text: &mut String, quote: Option<char>, name: &str, value: &str) -> Result<(), Error> {
    if is_plain(value) {
        text.push_str(value);
        return Ok(());
    }

    let Some(quote) = quote else {
        return Err(Error::invalid(format!(
            "{{{{{name}}}}} has characters that need quotes: write quotes around it in the statement"
        )));
    };
    // A backslash escapes a following quote in some databases, but not in others.
    if value.contains(['\\', '\0']) {
        return Err(Error::invalid(format!("{name} must not have a backslash")));
    }

    for character in value.chars() {
        if character == quote {
            text.push(quote);
        }
        text.push(character);
    }
    Ok(())
}

/// If `text` begins with an SQL comment, returns the comment and the rest. Quotes in a comment have no
/// meaning.
fn split_comment(text: &str) -> Option<(&str, &str)> {
    if text.starts_with("--") {
        return Some(text.split_at(text.find('\n').unwrap_or(text.len())));
    }

    // MySQL and MariaDB execute the contents of comments that begin with `!` or `M!`.
    let inside =
        text.strip_prefix("/*").filter(|inside| !inside.starts_with('!') && !inside.starts_with("M!"))?;
    Some(text.split_at(inside.find("*/").map_or(text.len(), |end| end + "/**/".len())))
}

/// Fills in only the plain values, because any other value could end the comment.
fn fill_comment(comment: &str, values: &[(&str, &str)]) -> Zeroizing<String> {
    let mut text = Zeroizing::new(comment.to_owned());
    for (name, value) in values {
        if is_plain(value) {
            text = Zeroizing::new(text.replace(&format!("{{{{{name}}}}}"), value));
        }
    }
    text
}

/// If `text` begins with one of PostgreSQL's dollar quotes, `$$` or `$name$`, returns the quote, the quoted
/// text (usually code), and the rest.
fn split_code(text: &str) -> Option<(&str, &str, &str)> {
    let name = &text.strip_prefix('$')?[..text[1..].find('$')?];
    let is_name = name.chars().all(|character| character.is_alphanumeric() || character == '_');
    if !is_name || name.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    let (tag, inside) = text.split_at(name.len() + 2);
    inside.split_once(tag).map(|(inside, next)| (tag, inside, next))
}

/// Appends `code` between two dollar quotes. Fails if a value in the code would end the quote early.
fn write_code(text: &mut String, tag: &str, code: &str) -> Result<(), Error> {
    text.push_str(tag);
    let begin = text.len();
    text.push_str(code);
    text.push_str(tag);
    if text[begin..].find(tag) != Some(code.len()) {
        return Err(Error::invalid(format!(
            "a value has a $ that ends the text between {tag} and {tag}: write another name between the dollars, such as $conclave$"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_are_filled_in_and_cannot_end_the_text_around_them() {
        let values = [("name", "o'brien"), ("password", "a\"b"), ("expiration", "2026-12-24 10:00:00+0000")];
        for (statement, expect) in [
            ("CREATE ROLE \"{{name}}\" PASSWORD '{{password}}'", "CREATE ROLE \"o'brien\" PASSWORD 'a\"b'"),
            ("DROP USER '{{name}}'@'%'", "DROP USER 'o''brien'@'%'"),
            ("SELECT \"{{password}}\", {{other}}, {{ name }}", "SELECT \"a\"\"b\", {{other}}, {{ name }}"),
            ("VALID UNTIL '{{expiration}}'", "VALID UNTIL '2026-12-24 10:00:00+0000'"),
        ] {
            assert_eq!(fill(statement, &values).unwrap().as_str(), expect);
        }
        assert!(fill("DROP ROLE {{name}}", &values).is_err());
        assert_eq!(fill("DROP ROLE {{name}}", &[("name", "v-a-b")]).unwrap().as_str(), "DROP ROLE v-a-b");
        assert!(fill("'{{name}}'", &[("name", "a\\")]).is_err());
    }

    #[test]
    fn statements_may_be_a_list_in_json_and_in_base64() {
        let (one, list) = ("DROP ROLE \"{{name}}\";\n", r#" ["SELECT 1", "", "ROLLBACK"]"#);
        let mut wrapped = STANDARD.encode(one) + "\r\n";
        wrapped.insert(8, '\n');
        for (written, expect) in [
            (wrapped, vec![one]),
            (format!("\u{feff}{one}"), vec![one]),
            (list.to_owned(), vec!["SELECT 1", "ROLLBACK"]),
            (STANDARD.encode(list), vec!["SELECT 1", "ROLLBACK"]),
            ("[]".to_owned(), vec![]),
            ("ROLLBACK".to_owned(), vec!["ROLLBACK"]),
            ("+get".to_owned(), vec!["+get"]),
        ] {
            assert_eq!(decode_statements(&[written]), expect);
        }
    }

    #[test]
    fn quotes_count_only_where_the_database_counts_them() {
        let values = [("name", "v-a"), ("password", "a'b\"")];
        for (statement, expect) in [
            ("-- don't {{name}} {{password}}\n'{{password}}'", "-- don't v-a {{password}}\n'a''b\"'"),
            ("/* 5\" */ '{{password}}'", "/* 5\" */ 'a''b\"'"),
            ("/*!50700 x '{{password}}' */", "/*!50700 x 'a''b\"' */"),
            ("'--' || '{{password}}'", "'--' || 'a''b\"'"),
            ("$$ don't $$ '{{password}}'", "$$ don't $$ 'a''b\"'"),
            ("DO $x$ -- it's $x$; '{{password}}'", "DO $x$ -- it's $x$; 'a''b\"'"),
            ("a$b$ '{{password}}' $1$", "a$b$ 'a''b\"' $1$"),
            ("DO $$ '{{password}}' $$", "DO $$ 'a''b\"' $$"),
        ] {
            assert_eq!(fill(statement, &values).unwrap().as_str(), expect);
        }
        let dollars = |statement| fill(statement, &[("password", "a$$b$")]).ok().map(|text| text.to_string());
        assert_eq!(dollars("DO $$ '{{password}}' $$"), None);
        assert_eq!(dollars("$x$ '{{password}}x$' $x$"), None);
        assert_eq!(dollars("$x$ isn't {{password}}$x$").as_deref(), Some("$x$ isn't a$$b$$x$"));
        assert_eq!(dollars("'{{password}}'").as_deref(), Some("'a$$b$'"));
    }

    proptest! {
        #[test]
        fn no_value_ends_a_text(value in "[a-z'\"` ;$-]{0,12}") {
            if let Ok(text) = fill("'{{x}}'", &[("x", &value)]) {
                let inside = text[1..text.len() - 1].replace("''", "");
                prop_assert!(!inside.contains('\''), "{}", text.as_str());
            }
        }
    }
}
