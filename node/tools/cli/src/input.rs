//! Data arguments on the command line: `key=value`, `key=@file`, `key=-` for standard input, and a lone
//! `@file` or `-` for a JSON object. The rules are Vault's, except that a credential ([`is_credential`]) loses its
//! trailing newline. Editors and `echo` add that newline, and it is not part of a password.
//!
//! No error message here repeats an argument, because the argument may be a secret.

use std::collections::BTreeMap;
use std::io::{BufRead as _, IsTerminal as _, Read};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_proto::text_file;
use conclave_toolkit::failure::Failure;
use conclave_toolkit::platform;
use serde_json::{Map, Value};

/// Maximum size of a file or input, in bytes; the server has the same limit for requests.
pub const INPUT_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// Maximum length of a line, in bytes.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// Endings of the names of single-line credentials.
const CREDENTIALS: [&str; 8] =
    ["password", "passcode", "token", "jwt", "secret", "secret_id", "role_id", "api_key"];

/// Parses data arguments, with this process's standard input. A key that is given twice becomes a list.
pub fn data(arguments: &[String]) -> Result<Map<String, Value>, Failure> {
    data_from(arguments, &mut std::io::stdin(), std::io::stdin().is_terminal())
}

fn data_from(
    arguments: &[String],
    stdin: &mut dyn Read,
    is_terminal: bool,
) -> Result<Map<String, Value>, Failure> {
    let mut input = Input { stdin: Some(stdin) };
    let mut data = Map::new();
    for (index, argument) in arguments.iter().enumerate() {
        let number = index + 1;
        if argument == "-" {
            merge(&mut data, object(&read_text(input.take()?, "standard input")?, "standard input")?);
        } else if let Some(file) = argument.strip_prefix('@') {
            merge(&mut data, object(&read_file(file)?, &format!("the file {file}"))?);
        } else {
            let (key, value) =
                argument.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or_else(|| {
                    Failure::usage(format!("data argument {number} is neither key=value nor @file nor -"))
                })?;
            let value = match value {
                "-" if is_terminal && is_credential(key) => prompt_for(key)?,
                "-" => trim_credential(key, read_value(input.take()?, "standard input")?),
                _ => match (value.strip_prefix('@'), value.strip_prefix("\\@")) {
                    (Some(file), _) => {
                        trim_credential(key, read_value(open(file)?, &format!("the file {file}"))?)
                    }
                    (None, Some(rest)) => format!("@{rest}"),
                    (None, None) => value.to_owned(),
                },
            };
            add(&mut data, key, Value::String(value));
        }
    }
    Ok(data)
}

/// As [`data`], but at least one pair must be given.
pub fn some_data(arguments: &[String]) -> Result<Map<String, Value>, Failure> {
    if arguments.is_empty() {
        return Err(Failure::usage("Must supply data: key=value, key=@file, key=-, @file or -"));
    }
    data(arguments)
}

/// Whether the name is that of a single-line credential.
fn is_credential(key: &str) -> bool {
    CREDENTIALS.iter().any(|name| key.ends_with(name))
}

/// Removes the trailing newline from the contents of a file or of standard input, if `key` names a
/// credential.
fn trim_credential(key: &str, text: String) -> String {
    if is_credential(key) { trim_single_line(text) } else { text }
}

/// Removes the trailing newline and the byte order mark from a single line. A text of several lines, such as
/// a certificate, stays as it is.
fn trim_single_line(text: String) -> String {
    let line = text.strip_suffix('\n').map(|line| line.trim_suffix('\r'));
    let line = line.unwrap_or(&text);
    if line.contains('\n') { text } else { without_bom(line).to_owned() }
}

/// Removes the byte order mark from a value, which is otherwise taken byte for byte.
fn without_bom(text: &str) -> &str {
    text.trim_prefix('\u{feff}')
}

/// Prompts for a credential at the terminal.
fn prompt_for(key: &str) -> Result<String, Failure> {
    crate::terminal::prompt_hidden(&format!("{key} (will be hidden): "))
        .map_err(|error| Failure::local(format!("cannot read the {key}: {error}")))
}

/// Reads a value from standard input, or at a terminal from a prompt that hides it. Input that is not UTF-8
/// is returned in base64, which is how Vault's API represents such bytes.
pub fn hidden_value() -> Result<String, Failure> {
    hidden("value")
}

/// Like [`hidden_value`], for a secret that prompts and errors call `what`.
pub fn hidden(what: &str) -> Result<String, Failure> {
    let stdin = std::io::stdin();
    let text = if stdin.is_terminal() {
        prompt_for(what)?
    } else {
        String::from_utf8(read_bytes(stdin, "standard input")?)
            .unwrap_or_else(|error| STANDARD.encode(error.as_bytes()))
    };

    match without_bom(&text).trim() {
        "" => Err(Failure::usage(format!("the {what} is empty: give it on standard input"))),
        value => Ok(value.to_owned()),
    }
}

/// Reads the value for `key` from standard input, or at a terminal from a prompt that hides it.
pub fn value_of(key: &str) -> Result<String, Failure> {
    let stdin = std::io::stdin();
    let value = if stdin.is_terminal() {
        prompt_for(key)?
    } else {
        trim_single_line(read_value(stdin, "standard input")?)
    };

    // An empty value most likely means that the command before the pipe has failed.
    if value.is_empty() {
        return Err(Failure::usage(
            "no value was given, so nothing was changed. For an empty value, write KEY=",
        ));
    }
    Ok(value)
}

/// Parses `key=value` pairs with literal values, such as mount options.
pub fn pairs(arguments: &[String]) -> Result<BTreeMap<String, String>, Failure> {
    let pair = |argument: &String| {
        let (key, value) = argument.split_once('=')?;
        (!key.is_empty()).then(|| (key.to_owned(), value.to_owned()))
    };
    arguments.iter().map(pair).collect::<Option<_>>().ok_or_else(|| Failure::usage("expected key=value"))
}

/// Reads the first line of `source`, such as a key or a token, and trims the white space around it.
pub fn line(source: impl std::io::BufRead) -> Result<String, Failure> {
    let unreadable = |error: std::io::Error| Failure::usage(format!("cannot read standard input: {error}"));
    let input = text_file::utf8_input(source, INPUT_BYTES_MAX).map_err(unreadable)?;
    let mut bytes = Vec::new();
    input.take(LINE_BYTES_MAX).read_until(b'\n', &mut bytes).map_err(unreadable)?;

    let text = text_file::decode(&bytes).map_err(unreadable)?;
    match text.trim() {
        "" => Err(Failure::usage("standard input is empty")),
        line => Ok(line.to_owned()),
    }
}

/// Standard input, which can be read once.
struct Input<'a> {
    stdin: Option<&'a mut dyn Read>,
}

impl<'a> Input<'a> {
    fn take(&mut self) -> Result<&'a mut dyn Read, Failure> {
        self.stdin.take().ok_or_else(|| Failure::usage("standard input can be used only once"))
    }
}

/// Reads a file as text.
pub fn read_file(path: &str) -> Result<String, Failure> {
    read_text(open(path)?, &format!("the file {path}"))
}

fn open(path: &str) -> Result<std::fs::File, Failure> {
    std::fs::File::open(path).map_err(|error| Failure::usage(format!("cannot read the file {path}: {error}")))
}

fn read_text(source: impl Read, name: &str) -> Result<String, Failure> {
    let text = text_file::read_from(source, INPUT_BYTES_MAX)
        .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    Ok(text.to_string())
}

fn read_bytes(source: impl Read, name: &str) -> Result<Vec<u8>, Failure> {
    let mut bytes = Vec::new();
    source
        .take(INPUT_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    if bytes.len() as u64 > INPUT_BYTES_MAX {
        return Err(Failure::usage(format!("{name} is larger than {INPUT_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

/// Reads the value of a field. A value is not decoded like a text file, because it must be stored as it was given.
fn read_value(source: impl Read, name: &str) -> Result<String, Failure> {
    // Refuse invalid UTF-8, because JSON cannot carry such bytes, and replacing them would store a different value.
    String::from_utf8(platform::to_utf8(read_bytes(source, name)?)).map_err(|_| {
        Failure::usage(format!(
            "{name} is not UTF-8 text: save it as UTF-8, or encode it first, for example with base64"
        ))
    })
}

/// Parses a JSON object. `name` says in an error where the text is from.
pub fn object(text: &str, name: &str) -> Result<Map<String, Value>, Failure> {
    // The error omits the parser's own message, which may quote the input.
    serde_json::from_str(text).map_err(|error| {
        Failure::usage(format!(
            "{name} is not a JSON object (line {}, column {})",
            error.line(),
            error.column()
        ))
    })
}

fn merge(data: &mut Map<String, Value>, more: Map<String, Value>) {
    for (key, value) in more {
        add(data, &key, value);
    }
}

/// Inserts `value` at `key`. If the key is present already, its values are collected in a list.
fn add(data: &mut Map<String, Value>, key: &str, value: Value) {
    match data.get_mut(key) {
        None => {
            data.insert(key.to_owned(), value);
        }
        Some(Value::Array(list)) => list.push(value),
        Some(single) => {
            let first = single.take();
            *single = Value::Array(vec![first, value]);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use serde_json::json;

    use super::*;

    fn parse(arguments: &[&str], stdin: &str) -> Result<Value, String> {
        let arguments: Vec<_> = arguments.iter().map(|argument| (*argument).to_owned()).collect();
        data_from(&arguments, &mut stdin.as_bytes(), false)
            .map(Value::Object)
            .map_err(|failure| failure.to_string())
    }

    fn check(arguments: &[&str], stdin: &str, expect: Value) {
        assert_eq!(parse(arguments, stdin).unwrap(), expect, "{arguments:?}");
    }

    #[test]
    fn values_stand_for_themselves() {
        check(&["a=b", "n=1"], "", json!({"a": "b", "n": "1"}));
        check(&["a=b=c", "d=", "e= f "], "", json!({"a": "b=c", "d": "", "e": " f "}));
    }

    #[test]
    fn a_key_given_twice_is_a_list() {
        check(&["x=1", "x=2", "x=3"], "", json!({"x": ["1", "2", "3"]}));
    }

    #[test]
    fn values_come_from_files_and_standard_input_as_they_are() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(b"line\n").unwrap();
        let from_file = format!("f=@{}", file.path().display());
        check(&[&from_file, "s=-", "l=\\@x"], "input\n", json!({"f": "line\n", "s": "input\n", "l": "@x"}));
        // A credential loses its trailing newline.
        let from_file = format!("token_reviewer_jwt=@{}", file.path().display());
        check(
            &[&from_file, "password=-"],
            "a b \r\n",
            json!({"token_reviewer_jwt": "line", "password": "a b "}),
        );
        check(&["password=-"], "\u{feff}a\r\n", json!({"password": "a"}));
        check(&["-"], "\u{feff}{\"a\": 1}\r\n", json!({"a": 1}));
        check(&["file=-"], "\u{feff}a\0\r\n", json!({"file": "\u{feff}a\0\r\n"}));
        check(&["password=-"], "two\nlines\n", json!({"password": "two\nlines\n"}));
    }

    #[test]
    fn a_lone_dash_or_file_is_a_json_object() {
        let text = r#"{"n": 12345678901234567890.50, "m": {"k": null}}"#;
        let expect: Value =
            serde_json::from_str(r#"{"n":12345678901234567890.50,"m":{"k":null},"a":"b"}"#).unwrap();
        check(&["-", "a=b"], text, expect.clone());
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        check(&[&format!("@{}", file.path().display()), "a=b"], "", expect);
    }

    #[test]
    fn mistakes_are_named_without_the_secret() {
        let message = |arguments: &[&str], stdin: &str| parse(arguments, stdin).unwrap_err();
        assert!(some_data(&[]).unwrap_err().to_string().contains("Must supply data"));
        assert!(message(&["a=b", "canary"], "").contains("data argument 2"));
        assert!(!message(&["canary"], "").contains("canary"));
        assert!(message(&["=canary"], "").contains("neither key=value"));
        assert!(message(&["a=@/nonexistent"], "").contains("/nonexistent"));
        assert!(message(&["a=-", "b=-"], "").contains("only once"));
        let broken = message(&["-"], "{\"a\": canary}");
        assert!(broken.contains("line 1") && !broken.contains("canary"), "{broken}");
        assert!(message(&["-"], "[1]").contains("not a JSON object"));
    }

    #[test]
    fn a_line_is_trimmed_and_not_empty() {
        assert_eq!(line("  key \nmore".as_bytes()).unwrap(), "key");
        assert_eq!(line(b"\xff\xfek\0\r\0\n\0".as_slice()).unwrap(), "k");
        assert_eq!(line("\nkey".as_bytes()).err().map(|failure| failure.code()), Some(1));
    }

    #[test]
    fn bytes_that_json_cannot_carry_are_refused_not_replaced() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), [0xff, 0xfe]).unwrap();
        let message = parse(&[&format!("a=@{}", file.path().display())], "").unwrap_err();
        assert!(message.contains("base64"), "{message}");
    }
}
