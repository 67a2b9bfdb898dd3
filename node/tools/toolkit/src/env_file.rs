//! Files of `NAME=value` lines, as Docker Compose, `dotenv` libraries and shells read them
//! (`docker run --env-file` treats quotes as part of the value).
//!
//! ```text
//! # a comment          NAME=a value # and a comment      export NAME=value
//! NAME='as it stands, over lines'                        NAME="with \n, \", \\ and \$"
//! ```
//!
//! Backticks work like single quotes, as in `dotenv` of Node.js. `$OTHER` is not expanded, because a password may contain `$`.
//! A carriage return is written as `\r`, which shells do not interpret. Error messages never quote a line of the file.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::Path;

use conclave_proto::{key_name, text_file};
use serde_json::{Map, Value};

use crate::dialects;
use crate::failure::Failure;
use crate::json::variable_text;

/// A parsed file. It has no `Debug`, because it may hold passwords.
#[derive(Default)]
pub struct EnvFile {
    pub values: Map<String, Value>,
    /// Names whose value is empty on purpose, as in `NAME=""`. By contrast, `NAME=` gives no value.
    pub optional: BTreeSet<String>,
    pub(crate) definitions: BTreeMap<String, Definition>,
}

/// Where and how a name was assigned its value.
pub(crate) struct Definition {
    pub(crate) line: usize,
    /// Whether the value is in single quotes or backticks, or has an escaped `${`.
    pub(crate) is_literal: bool,
    /// Why other loaders read the value differently, if they do.
    pub(crate) dispute: Option<&'static str>,
}

impl EnvFile {
    /// Returns why other loaders read the value of `name` differently, if they do.
    pub fn dispute(&self, name: &str) -> Option<&'static str> {
        self.definitions.get(name)?.dispute
    }

    /// Adds the keys of `later` that this file lacks, as if its lines followed these.
    pub fn append(&mut self, later: Self) {
        let offset = self.definitions.values().map(|definition| definition.line).max().unwrap_or_default();
        for (name, definition) in later.definitions {
            if !self.values.contains_key(&name) {
                self.definitions.insert(name, Definition { line: offset + definition.line, ..definition });
            }
        }
        for (name, value) in later.values {
            self.values.entry(name).or_insert(value);
        }
    }

    /// Removes a key, so that no other key can refer to it.
    pub fn remove(&mut self, name: &str) {
        self.values.remove(name);
        self.definitions.remove(name);
    }

    /// Returns the names whose value has a `${OTHER}` that other programs expand.
    fn unexpanded(&self) -> impl Iterator<Item = &String> {
        let names =
            self.definitions.iter().filter(|(_, definition)| !definition.is_literal).map(|(name, _)| name);
        names.filter(|name| self.values[*name].as_str().is_some_and(|text| text.contains("${")))
    }
}

/// Reads a `.env` file, and warns of values that other programs would read differently.
pub fn read(path: &Path) -> Result<EnvFile, Failure> {
    let fault = |reason: String| Failure::usage(format!("{}: {reason}", path.display()));
    let text = text_file::read(path).map_err(|error| fault(format!("it cannot be read: {error}")))?;
    let file = parse(&text).map_err(|failure| fault(failure.to_string()))?;

    for name in file.unexpanded() {
        eprintln!(
            "Warning: {}: ${{...}} in the value of {name} is not expanded; if that is intended, put the value in single quotes",
            path.display()
        );
    }
    Ok(file)
}

/// Parses the text of a `.env` file. Refuses a name with two different values.
pub fn parse(text: &str) -> Result<EnvFile, Failure> {
    let line_break = if text.contains('\r') { "\r\n" } else { "\n" };
    let text = text_file::with_line_feeds(text);
    let mut rest = text.as_str();
    let mut file = EnvFile::default();

    let mut number = 1;
    let mut counted_bytes = 0;
    while !rest.is_empty() {
        let offset = text.len() - rest.len();
        number += text[counted_bytes..offset].matches('\n').count();
        counted_bytes = offset;
        let refuse = |what: &str| Failure::usage(format!("line {number} {what}"));
        let (line, after) = rest.split_once('\n').unwrap_or((rest, ""));
        let trimmed = line.trim_start();
        if trimmed.is_empty() || trimmed.starts_with('#') {
            rest = after;
            continue;
        }

        let (name, _) = line.split_once('=').ok_or_else(|| refuse("is not NAME=value"))?;
        let given = &rest[name.len() + 1..];
        let begun = given.trim_start_matches([' ', '\t']);
        let is_spaced = begun.len() < given.len();
        let name = name.trim();
        let name =
            name.strip_prefix("export ").or_else(|| name.strip_prefix("export\t")).unwrap_or(name).trim();
        if !is_name(name) {
            return Err(refuse("does not begin with a name (letters, digits, _, . and -) and '='"));
        }

        // A password may begin with a backtick, so a backtick counts as a quote only if the value also ends
        // with one.
        let is_closed = || quoted(&begun[1..], '`').is_some_and(|(_, behind)| ends_line(behind));
        let quote = begun
            .chars()
            .next()
            .filter(|first| matches!(first, '"' | '\'') || (*first == '`' && is_closed()));
        let (value, written) = match quote {
            Some(quote) => {
                let (value, behind) = whole_quoted(&begun[1..], quote).map_err(|fault| refuse(&fault))?;
                rest = behind.split_once('\n').map_or("", |(_, after)| after);
                (value, &begun[..begun.len() - behind.len()])
            }
            None => {
                rest = after;
                let line = begun.split_once('\n').map_or(begun, |(line, _)| line);
                // Only the spaces of this line were skipped, so an empty value does not take the next line.
                // After a space, `#` begins a comment.
                let value = if is_spaced && line.starts_with('#') { "" } else { without_comment(line) };
                // All loaders agree only on a comment that follows a value and a space.
                let written = line.split_once(" #").map_or(line, |(before, _)| before);
                (value.to_owned(), written.trim_end_matches([' ', '\t']))
            }
        };

        if let Some(first) = file.definitions.get(name) {
            if file.values[name] != value {
                return Err(Failure::usage(two_values(name, &[first.line, number])));
            }
            continue;
        }

        let is_literal = matches!(quote, Some('\'' | '`')) || written.contains("\\${");
        let dispute = dialects::dispute(&written.replace('\n', line_break));
        file.definitions.insert(name.to_owned(), Definition { line: number, is_literal, dispute });
        if quote.is_some() && value.is_empty() {
            file.optional.insert(name.to_owned());
        }
        file.values.insert(name.to_owned(), Value::String(value));
    }
    Ok(file)
}

/// Returns the error message for a key that one file gives different values in these lines.
pub(crate) fn two_values(name: &str, lines: &[usize]) -> String {
    let place = match lines {
        [] => String::new(),
        [line] => format!(", in line {line}"),
        [earlier @ .., last] => {
            let earlier = Vec::from_iter(earlier.iter().map(usize::to_string));
            format!(", in lines {} and {last}", earlier.join(", "))
        }
    };
    format!("{} has two different values{place}: remove the wrong one", key_name::shown(name))
}

/// Whether the first line of `rest` has nothing but white space and a comment.
fn ends_line(rest: &str) -> bool {
    let is_space = |character: char| character != '\n' && character.is_whitespace();
    let next = rest.trim_start_matches(is_space).chars().next();
    matches!(next, None | Some('#' | '\n'))
}

/// Whether a shell can have a variable of this name. A shell would run `a-b=c` as a command, and reveal the
/// value in its error message.
pub(crate) fn is_shell_name(name: &str) -> bool {
    is_printable_name(name) && !name.contains(['.', '-'])
}

/// Whether `name` is valid in a `.env` file. No valid name has a character that lets a shell expand or chain commands.
fn is_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    name.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_') && name.chars().all(is_allowed)
}

/// Whether [`print()`] writes `name`. The dotenv libraries read a name that begins with a digit, but shells do not.
fn is_printable_name(name: &str) -> bool {
    is_name(name) && !name.starts_with(|c: char| c.is_ascii_digit())
}

/// Returns an unquoted value without its trailing comment and white space.
fn without_comment(line: &str) -> &str {
    let end = [" #", "\t#"].iter().filter_map(|mark| line.find(mark)).min().unwrap_or(line.len());
    line[..end].trim_end()
}

/// Like [`quoted`], but the closing quote must end its line. The error is meant to follow the line's number.
fn whole_quoted(text: &str, quote: char) -> Result<(String, &str), String> {
    let (value, behind) =
        quoted(text, quote).ok_or_else(|| format!("begins a value with {quote} that is never closed"))?;
    if ends_line(behind) {
        return Ok((value, behind));
    }

    // A shell ends a value at `\'`. Only where that reading fails is it an escaped quote, as in python-dotenv.
    if quote == '\''
        && let Some((value, behind)) = with_escaped_quotes(text)
        && ends_line(behind)
    {
        return Ok((value, behind));
    }
    Err("has text after the closing quote of its value. Put the value in double quotes, with \\\" for each \" in it, \
         or export the keys as JSON"
        .to_owned())
}

/// Returns a value in single quotes in which `\'` and `\\` are escapes, and the rest of the text.
fn with_escaped_quotes(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            '\'' => return Some((value, &text[at + 1..])),
            '\\' => match characters.next()?.1 {
                escaped @ ('\'' | '\\') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            _ => value.push(character),
        }
    }
    None
}

/// Returns the value up to the closing quote, and the rest of the text.
fn quoted(text: &str, quote: char) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut characters = text.char_indices();
    while let Some((at, character)) = characters.next() {
        match character {
            _ if character == quote => return Some((value, &text[at + character.len_utf8()..])),
            '\\' if quote == '"' => match characters.next()?.1 {
                'n' => value.push('\n'),
                'r' => value.push('\r'),
                't' => value.push('\t'),
                escaped @ ('"' | '\\' | '$' | '`') => value.push(escaped),
                other => value.extend(['\\', other]),
            },
            _ => value.push(character),
        }
    }
    None
}

/// Prints fields so that [`parse`] reads them unchanged. Values other than strings become JSON.
/// Fails on a name that is not valid in a `.env` file.
pub fn print(fields: &Map<String, Value>) -> Result<String, Failure> {
    let mut text = String::new();
    for (name, value) in fields {
        if !is_printable_name(name) {
            return Err(Failure::local(format!(
                "an environment variable cannot have the name {name:?}: rename the field, or use -format=json"
            )));
        }
        let _written = writeln!(text, "{name}={}", quote_value(&variable_text(value)));
    }
    Ok(text)
}

/// Returns a warning that names the fields which shells and `.env` loaders read differently in the output of
/// [`print()`].
pub fn portability_warning(fields: &Map<String, Value>) -> Option<String> {
    let misread = fields.iter().filter(|(name, value)| !is_portable(name, &variable_text(value)));
    let names = Vec::from_iter(misread.map(|(name, _)| name.as_str())).join(", ");
    if names.is_empty() {
        return None;
    }

    Some(format!(
        "shells and .env loaders disagree on how to read {names}. Check what yours gets, or use \
         'conclave run' or -format=json"
    ))
}

fn is_portable(name: &str, value: &str) -> bool {
    // A shell does not interpret the escape for a carriage return.
    is_shell_name(name) && !value.contains(['\r', '\0']) && dialects::is_portable(&quote_value(value))
}

fn quote_value(value: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "_./:@%+,-=".contains(c);
    if value.chars().all(is_plain) {
        value.to_owned()
    } else if !value.contains(['\'', '\r']) {
        format!("'{value}'")
    } else {
        let mut text = String::from('"');
        for character in value.chars() {
            match character {
                '\r' => text.push_str("\\r"),
                '"' | '\\' | '$' | '`' => text.extend(['\\', character]),
                _ => text.push(character),
            }
        }
        text.push('"');
        text
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn read(text: &str) -> Value {
        Value::Object(parse(text).unwrap().values)
    }

    #[test]
    fn files_are_read_as_people_write_them() {
        for (text, expected) in [
            ("A=1\nB=two words \n", json!({ "A": "1", "B": "two words" })),
            ("# first\r\n\r\nexport A=1\r\n  B = 2 # why\r\n", json!({ "A": "1", "B": "2" })),
            ("A=\nB=x", json!({ "A": "", "B": "x" })),
            ("A= # nothing\nB=a#b\nC=#1", json!({ "A": "", "B": "a#b", "C": "#1" })),
            ("A=pa$$word\nB='$x'\nC=\"$y\"", json!({ "A": "pa$$word", "B": "$x", "C": "$y" })),
            (
                "A='it # is'  # so\nB=\"a\\nb \\\"c\\\" \\d\"",
                json!({ "A": "it # is", "B": "a\nb \"c\" \\d" }),
            ),
            (
                "K=\"-----BEGIN-----\nabc\n-----END-----\n\"\nB=1",
                json!({ "K": "-----BEGIN-----\nabc\n-----END-----\n", "B": "1" }),
            ),
            (
                "A=`it's \"so\"` # c\nB=`a\nb`\nC=`a`b\nD=`a",
                json!({ "A": "it's \"so\"", "B": "a\nb", "C": "`a`b", "D": "`a" }),
            ),
            ("A=1\nA='1'\n2FA_KEY=a", json!({ "A": "1", "2FA_KEY": "a" })),
            ("A='Let\\'s go'\nB='C:\\'\nC='c'", json!({ "A": "Let's go", "B": "C:\\", "C": "c" })),
            ("A=a=b==\nexported=1", json!({ "A": "a=b==", "exported": "1" })),
            ("", json!({})),
        ] {
            assert_eq!(read(text), expected, "{text:?}");
        }
    }

    #[test]
    fn empty_quotes_and_references_are_noted() {
        let file = parse("A=\nB=\"\"\nC=\nD=\"${A}\"\nE=x${A}\nF='${A}'\nG=\"\\${A}\"\nH=1 # ${A}").unwrap();
        assert!(file.optional.iter().eq(["B"]) && file.unexpanded().eq(["D", "E"]));
    }

    #[test]
    fn what_is_no_such_file_is_refused_by_its_line() {
        for (text, words) in [
            ("A=1\ncanary", "line 2 is not NAME=value"),
            ("A=1\n\n=canary", "line 3 does not begin"),
            ("A=canary\nB=1\nA=2", "A has two different values, in lines 1 and 3"),
            ("two words=canary", "line 1 does not begin"),
            ("A='canary\nB=1\n", "line 1 begins a value with ' that is never closed"),
            ("A='\n\n'\nB='a'canary", "line 4 has text after"),
        ] {
            let message = parse(text).err().unwrap().to_string();
            assert!(message.starts_with(words) && !message.contains("canary"), "{message}");
        }
    }

    #[test]
    fn what_is_no_text_is_printed_as_json() {
        let fields = json!({ "a": 5, "b": { "c": [true] }, "d": null });
        assert_eq!(print(fields.as_object().unwrap()).unwrap(), "a=5\nb='{\"c\":[true]}'\nd=\n");
        for name in ["a b", "", "1a", "x;id", "$(id)", "a=b", "é"] {
            let message = print(json!({ name: "" }).as_object().unwrap()).unwrap_err().to_string();
            assert!(message.contains(&format!("{name:?}")), "{message}");
        }
    }

    proptest! {
        #[test]
        fn what_is_printed_is_read_as_it_was(value in "([a-z$`'\"\\\\# \t\r\n=é]|\\PC){0,30}") {
            let fields = json!({ "NAME": value, "other.name": "x" });
            let text = print(fields.as_object().unwrap()).unwrap();
            prop_assert_eq!(Value::Object(parse(&text).unwrap().values), fields, "{}", text);
        }
    }
}
