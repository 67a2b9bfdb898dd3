//! Writes YAML with the layout of Go's library, as Vault's commands and its agent do. Numbers keep their digits.

use serde_json::Value as Json;

/// Words that YAML 1.1 reads as something other than a string.
const WORDS: [&str; 17] = [
    "", "~", "=", "null", "true", "false", "yes", "no", "on", "off", "y", "n", "<<", ".inf", "-.inf",
    "+.inf", ".nan",
];

/// Further characters at which YAML 1.1 ends a line.
const OTHER_LINE_BREAKS: [char; 3] = ['\u{85}', '\u{2028}', '\u{2029}'];
/// Longer keys must be marked with `?`, because parsers look only so far for the colon. The limit is that of
/// Go's library.
const SIMPLE_KEY_BYTES_MAX: usize = 128;

/// Formats a value as YAML, without a final newline.
pub fn write(value: &Json) -> String {
    let mut out = String::new();
    node(value, 0, &mut out);
    // Only spaces and line feeds are trimmed, because any other white space is part of a string.
    out.trim_matches([' ', '\n']).to_owned()
}

/// Writes a value that follows `key:` or `-`, or that begins the document.
fn node(value: &Json, depth: usize, out: &mut String) {
    match value {
        Json::Object(fields) if !fields.is_empty() => {
            for (name, value) in fields {
                start_line(depth, out);
                let key = if name.contains('\n') { escaped(name) } else { scalar(name, depth) };
                if key.len() > SIMPLE_KEY_BYTES_MAX {
                    out.push_str(&format!("? {key}\n"));
                    start_line(depth, out);
                } else {
                    out.push_str(&key);
                }
                out.push(':');

                let is_list = matches!(value, Json::Array(items) if !items.is_empty());
                // A list is not indented further than its key.
                inner(value, if is_list { depth } else { depth + 1 }, out);
            }
        }
        Json::Array(items) if !items.is_empty() => {
            for item in items {
                start_line(depth, out);
                out.push('-');
                if matches!(item, Json::Object(fields) if !fields.is_empty())
                    || matches!(item, Json::Array(items) if !items.is_empty())
                {
                    // The first line of the item is the line of its dash.
                    out.push(' ');
                    node(item, depth + 1, out);
                } else {
                    inner(item, depth + 1, out);
                }
            }
        }
        other => inner(other, depth, out),
    }
}

/// Writes a scalar or an empty collection on the current line, and any other collection from the next line on.
fn inner(value: &Json, depth: usize, out: &mut String) {
    let text = match value {
        Json::Object(fields) if fields.is_empty() => "{}".to_owned(),
        Json::Array(items) if items.is_empty() => "[]".to_owned(),
        Json::Object(_) | Json::Array(_) => {
            out.push('\n');
            return node(value, depth, out);
        }
        Json::String(text) => scalar(text, depth),
        other => other.to_string(),
    };
    out.push(' ');
    out.push_str(&text);
    out.push('\n');
}

/// Writes the indentation, unless the current line has begun already.
fn start_line(depth: usize, out: &mut String) {
    if out.is_empty() || out.ends_with('\n') {
        out.push_str(&"  ".repeat(depth));
    }
}

/// Formats a string as a plain scalar, a quoted scalar or a block scalar.
fn scalar(text: &str, depth: usize) -> String {
    if needs_quotes(text) {
        return format!("\"{text}\"");
    }

    let is_padded = text.starts_with(char::is_whitespace) || text.ends_with("\n\n");
    if (text.contains('\n') && is_padded) || text.contains(OTHER_LINE_BREAKS) {
        // As a block scalar, its white space would depend on the surrounding text.
        return escaped(text);
    }

    let written = yaml_serde::to_string(text).unwrap_or_default();
    let mut lines = written.trim_end_matches('\n').split('\n');
    let first = lines.next().unwrap_or_default().to_owned();
    // The library has already indented the lines by one level.
    let indent = "  ".repeat(depth.saturating_sub(1));
    lines.fold(first, |text, line| if line.is_empty() { text + "\n" } else { text + "\n" + &indent + line })
}

/// Formats a string in double quotes, on one line. YAML has JSON's escapes, but needs them for more
/// characters.
fn escaped(text: &str) -> String {
    let needs_escape =
        |c: char| c.is_control() || OTHER_LINE_BREAKS.contains(&c) || "\u{feff}\u{fffe}\u{ffff}".contains(c);
    let escape = |c: char| if needs_escape(c) { format!("\\u{:04X}", c as u32) } else { c.to_string() };
    Json::from(text).to_string().chars().map(escape).collect()
}

/// Whether YAML would read the string as a number, a time or a keyword.
fn needs_quotes(text: &str) -> bool {
    let digits = text.replace('_', "");
    let is_date = text.len() >= 8 && text.as_bytes()[4] == b'-' && text.parse::<jiff::civil::Date>().is_ok();
    let is_time = is_date || text.parse::<jiff::Timestamp>().is_ok();

    // 1:30 is a number in base 60.
    let is_sexagesimal = digits.rsplit_once(':').is_some_and(|(whole, last)| {
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        whole.trim_start_matches(['+', '-']).split(':').all(is_digits)
            && is_digits(&last.replacen('.', "", 1))
    });

    let begins_like_number =
        digits.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first));
    let is_in_other_base = ["0x", "0o", "0b"].iter().any(|prefix| {
        let rest = digits.trim_start_matches(['+', '-']).strip_prefix(prefix);
        rest.is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
    });
    let is_number = begins_like_number && (digits.parse::<f64>().is_ok() || is_in_other_base);

    WORDS.contains(&text.to_lowercase().as_str()) || is_number || is_sexagesimal || is_time
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn it_is_laid_out_as_by_go() {
        let value = json!({
            "a": {"b": [1, "x", {"c": true, "d": null}, [2, 3]], "e": {}}, "f": "one\ntwo\n", "g": {"h": "x\ny"},
            "on": "42", "p": "it's: #1", "q": "", "r": "2026-12-24", "s": [],
        });
        let expected = "a:\n  b:\n  - 1\n  - x\n  - c: true\n    d: null\n  - - 2\n    - 3\n  e: {}\nf: |\n  one\n  two\ng:\n  h: |-\n    x\n    y\n\"on\": \"42\"\np: 'it''s: #1'\nq: \"\"\nr: \"2026-12-24\"\ns: []";
        assert_eq!(write(&value), expected);
    }

    fn any_value() -> impl Strategy<Value = Json> {
        let leaf = prop_oneof![
            Just(Json::Null),
            any::<bool>().prop_map(Json::from),
            any::<i64>().prop_map(Json::from),
            "[-a:# '\"\n0-9{}*&!|>%@`,\\[\\]?~]{0,8}|\\PC{0,6}".prop_map(Json::from),
            "[a \n\t\r\u{7f}\u{85}\u{a0}\u{2028}\u{feff}]{0,5}".prop_map(Json::from),
        ];
        leaf.prop_recursive(3, 20, 4, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..4).prop_map(Json::from),
                prop::collection::btree_map("[a-z: 0-9'\n]{0,5}|k{1100}", inner, 0..4)
                    .prop_map(|fields| Json::Object(fields.into_iter().collect())),
            ]
        })
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_again(value in any_value()) {
            let text = write(&value);
            prop_assert_eq!(yaml_serde::from_str::<Json>(&(text.clone() + "\n")).map_err(|error| TestCaseError::fail(format!("{error}: {text}")))?, value, "{}", text);
        }
    }
}
