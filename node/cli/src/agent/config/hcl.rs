//! Reads HCL as Vault's configuration files have it: version 1 of the language, which knows no expressions, takes `${...}` as it
//! stands, and does not mind where lines end.
//!
//! A key that stands several times, as blocks do, has a list of their values; a label is a key inside: `method "approle" {...}` is
//! `method { approle {...} }`.
//!
//! Its form in JSON is read here too: Vault takes repeated keys and commas before a closing bracket there, which JSON's parsers do not.

use serde_json::{Map, Number, Value};

const DEPTH_MAX: usize = 50;

/// # Errors
/// The line, and what is wrong there.
pub fn parse(text: &str) -> Result<Map<String, Value>, String> {
    let mut reader = Reader { text, at: 0, is_json: false };
    reader.whole().map_err(|why| {
        let line = text[..reader.at.min(text.len())].matches('\n').count() + 1;
        format!("line {line}: {why}")
    })
}

/// A value joins those that its key has already.
pub fn add(fields: &mut Map<String, Value>, name: String, value: Value) {
    let list = |value| if let Value::Array(items) = value { items } else { vec![value] };
    let value = match fields.remove(&name) {
        None => value,
        Some(known) => [list(known), list(value)].concat().into(),
    };
    fields.insert(name, value);
}

struct Reader<'t> {
    text: &'t str,
    at: usize,
    is_json: bool,
}

impl<'t> Reader<'t> {
    fn whole(&mut self) -> Result<Map<String, Value>, String> {
        self.skip()?;
        self.is_json = self.take("{");
        let fields = self.object(self.is_json.then_some("}"), 0)?;
        self.skip()?;
        if self.rest().is_empty() { Ok(fields) } else { Err("there is text after the last }".to_owned()) }
    }

    fn rest(&self) -> &'t str {
        &self.text[self.at..]
    }

    fn take(&mut self, wanted: &str) -> bool {
        let is_there = self.rest().starts_with(wanted);
        if is_there {
            self.at += wanted.len();
        }
        is_there
    }

    /// The text up to `end`, which is passed.
    fn until(&mut self, end: &str) -> Option<&'t str> {
        let found = self.rest().split_once(end)?.0;
        self.at += found.len() + end.len();
        Some(found)
    }

    /// The next characters that are all `wanted`.
    fn run(&mut self, wanted: impl Fn(char) -> bool) -> &'t str {
        let rest = self.rest();
        let found = &rest[..rest.find(|letter| !wanted(letter)).unwrap_or(rest.len())];
        self.at += found.len();
        found
    }

    /// Passes spaces and comments.
    fn skip(&mut self) -> Result<(), String> {
        loop {
            self.run(|letter| letter.is_whitespace() || letter == '\u{feff}');
            if self.rest().starts_with('#') || self.rest().starts_with("//") {
                self.run(|letter| letter != '\n');
            } else if self.take("/*") {
                self.until("*/").ok_or("a comment has no end")?;
            } else {
                return Ok(());
            }
        }
    }

    fn object(&mut self, end: Option<&str>, depth: usize) -> Result<Map<String, Value>, String> {
        if depth > DEPTH_MAX {
            return Err("blocks are nested too deeply".to_owned());
        }
        let mut fields = Map::new();
        loop {
            self.skip()?;
            match end {
                Some(end) if self.take(end) => return Ok(fields),
                None if self.rest().is_empty() => return Ok(fields),
                _ => {}
            }
            let name = self.key()?;
            let mut labels = Vec::new();
            let mut value = loop {
                self.skip()?;
                if self.take(if self.is_json { ":" } else { "=" }) {
                    self.skip()?;
                    break self.value(depth)?;
                }
                if self.is_json {
                    return Err(format!("after {name:?}, there must be :"));
                }
                if self.take("{") {
                    break Value::Object(self.object(Some("}"), depth + 1)?);
                }
                labels.push(self.key().map_err(|_| format!("after {name:?}, there must be = or {{"))?);
            };
            for label in labels.into_iter().rev() {
                value = Map::from_iter([(label, value)]).into();
            }
            if self.is_json && !is_block(&value) {
                fields.remove(&name);
            }
            add(&mut fields, name, value);
            self.skip()?;
            self.take(",");
        }
    }

    fn key(&mut self) -> Result<String, String> {
        if self.take("\"") {
            return self.text();
        }
        let name = self.run(|letter| letter.is_alphanumeric() || matches!(letter, '_' | '-' | '.'));
        match (name, self.rest().chars().next()) {
            ("", None) => Err("a } is missing at the end".to_owned()),
            ("", Some(other)) => Err(format!("there must be a name instead of {other:?}")),
            _ => Ok(name.to_owned()),
        }
    }

    fn value(&mut self, depth: usize) -> Result<Value, String> {
        if self.take("\"") {
            return self.text().map(Value::String);
        }
        if self.take("<<") {
            return self.lines().map(Value::String);
        }
        if self.take("{") {
            return self.object(Some("}"), depth + 1).map(Value::Object);
        }
        if self.take("[") {
            return self.list(depth + 1).map(Value::Array);
        }
        let word = self.run(|letter| letter.is_alphanumeric() || matches!(letter, '_' | '-' | '+' | '.'));
        match word {
            "true" => Ok(true.into()),
            "false" => Ok(false.into()),
            "null" if self.is_json => Ok(Value::Null),
            _ => number(word)
                .map(Value::Number)
                .ok_or_else(|| format!("{word:?} is no value: put texts between \"\"")),
        }
    }

    fn list(&mut self, depth: usize) -> Result<Vec<Value>, String> {
        if depth > DEPTH_MAX {
            return Err("lists are nested too deeply".to_owned());
        }
        let mut items = Vec::new();
        loop {
            self.skip()?;
            if self.take("]") {
                return Ok(items);
            }
            if !items.is_empty() {
                return Err("a comma or ] is missing in a list".to_owned());
            }
            loop {
                items.push(self.value(depth)?);
                self.skip()?;
                if !self.take(",") {
                    break;
                }
                self.skip()?;
                if self.rest().starts_with(']') {
                    break;
                }
            }
        }
    }

    /// A text after its first quotation mark. Those between `${` and `}` do not end it.
    fn text(&mut self) -> Result<String, String> {
        if self.is_json {
            let mut texts =
                serde_json::Deserializer::from_str(&self.text[self.at - 1..]).into_iter::<String>();
            let text = texts
                .next()
                .and_then(Result::ok)
                .ok_or("a text does not end on its line, or has a wrong \\")?;
            self.at += texts.byte_offset() - 1;
            return Ok(text);
        }
        let mut text = String::new();
        let mut braces = 0_usize;
        while let Some(letter) = self.rest().chars().next() {
            self.at += letter.len_utf8();
            match letter {
                '"' if braces == 0 => return Ok(text),
                '\n' if braces == 0 => {
                    self.at -= 1;
                    return Err("a text does not end on its line: use <<EOT for several lines".to_owned());
                }
                '\\' if braces == 0 => text.push(self.escaped()?),
                '$' if self.rest().starts_with('{') => {
                    text.push('$');
                    if braces == 0 {
                        self.at += 1;
                        text.push('{');
                        braces = 1;
                    }
                }
                _ => {
                    match letter {
                        '{' if braces > 0 => braces += 1,
                        '}' if braces > 0 => braces -= 1,
                        _ => {}
                    }
                    text.push(letter);
                }
            }
        }
        Err("a text has no end".to_owned())
    }

    fn escaped(&mut self) -> Result<char, String> {
        let kind = self.rest().chars().next().ok_or("a text has no end")?;
        self.at += kind.len_utf8();
        let digits = match kind {
            'n' => return Ok('\n'),
            't' => return Ok('\t'),
            'r' => return Ok('\r'),
            'a' => return Ok('\x07'),
            'b' => return Ok('\x08'),
            'f' => return Ok('\x0c'),
            'v' => return Ok('\x0b'),
            '"' | '\\' => return Ok(kind),
            '0'..='3' => {
                let code =
                    self.text.get(self.at - 1..self.at + 2).and_then(|code| u8::from_str_radix(code, 8).ok());
                let letter = code.map(char::from).ok_or("a code of a character is wrong")?;
                self.at += 2;
                return Ok(letter);
            }
            'x' => 2,
            'u' => 4,
            'U' => 8,
            _ => return Err(format!("\\{kind} is not known in a text: write \\\\ for a single \\")),
        };
        let code = self.rest().get(..digits).and_then(|code| u32::from_str_radix(code, 16).ok());
        let letter = code.and_then(char::from_u32).ok_or("a code of a character is wrong")?;
        self.at += digits;
        Ok(letter)
    }

    /// Lines up to their mark: `<<EOT`; or `<<-EOT`, which are indented as much as the mark at the end is. After `<<EOT`, the
    /// indentation of that mark is part of the text, as it is for Vault.
    fn lines(&mut self) -> Result<String, String> {
        let is_indented = self.take("-");
        let mark = self.until("\n").unwrap_or_default().trim_end();
        if mark.is_empty() {
            return Err("<< needs a mark, such as <<EOT".to_owned());
        }
        let mut lines: Vec<&str> = Vec::new();
        while !self.rest().is_empty() {
            let rest = self.rest();
            let line = rest.split_inclusive('\n').next().unwrap_or_default();
            let bare = line.trim_end();
            let indent = &bare[..bare.len() - bare.trim_start().len()];
            if &bare[indent.len()..] == mark {
                self.at += bare.len();
                if !is_indented {
                    return Ok(lines.concat() + indent);
                }
                let is_shared = lines.iter().all(|line| line.starts_with(indent));
                let cut = if is_shared { indent.len() } else { 0 };
                return Ok(lines.into_iter().map(|line| &line[cut..]).collect());
            }
            self.at += line.len();
            lines.push(line);
        }
        Err(format!("{mark} is missing at the end, alone on its line"))
    }
}

fn is_block(value: &Value) -> bool {
    value.is_object() || value.get(0).is_some_and(Value::is_object)
}

/// `0640` and `0x1a0` are the number that they are in Go.
fn number(word: &str) -> Option<Number> {
    let (sign, digits) = match word.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, word),
    };
    let whole = match digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        Some(digits) => i64::from_str_radix(digits, 16),
        None if digits.len() > 1 && digits.starts_with('0') => i64::from_str_radix(&digits[1..], 8),
        None => digits.parse(),
    };
    match whole {
        Ok(whole) => Some((sign * whole).into()),
        Err(_) if digits.starts_with(|first: char| first.is_ascii_digit()) => {
            Number::from_f64(word.parse().ok()?)
        }
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn it_is_read_as_vault_reads_it() {
        for (text, expected) in [
            ("a = 1 b = \"x\"", json!({"a": 1, "b": "x"})),
            ("a { b { c = true } }", json!({"a": {"b": {"c": true}}})),
            ("m \"x\" { c = 1 }\nm \"y\" {}", json!({"m": [{"x": {"c": 1}}, {"y": {}}]})),
            ("# one\n// two\n/* three\n*/ a = [1, \"b\", ] // end", json!({"a": [1, "b"]})),
            (r#"a = "\101\033""#, json!({"a": "A\u{1b}"})),
            ("mode = 0640 x = -1.5", json!({"mode": 416, "x": -1.5})),
            (
                r#"a = "${env "HOME"}/x" b = "\"\\\t\u00e4$5""#,
                json!({"a": "${env \"HOME\"}/x", "b": "\"\\\t\u{e4}$5"}),
            ),
            ("a = <<EOT\n  one\n${two}\nEOT\nb = 1", json!({"a": "  one\n${two}\n", "b": 1})),
            ("a = <<-EOT\n    one\n      two\n    EOT\n", json!({"a": "one\n  two\n"})),
            ("b {\n  a = <<EOT \n  one\n  EOT \n}", json!({"b": {"a": "  one\n  "}})),
            ("a = <<-EOT\n  one\n    EOT\n", json!({"a": "  one\n"})),
            ("\u{feff}a = 1\r\nb = <<E\r\nx\r\nE\r\n", json!({"a": 1, "b": "x\r\n"})),
            (
                r#"/* JSON */ {"t": {"a": "${\/\ud83d\udd11"}, "t": [{"b": null,},], "n": 1, "n": 0.5}"#,
                json!({"t": [{"a": "${/\u{1f511}"}, {"b": null}], "n": 0.5}),
            ),
            ("", json!({})),
        ] {
            assert_eq!(parse(text).map(Value::Object), Ok(expected), "{text}");
        }
    }

    #[test]
    fn what_is_wrong_is_named_with_its_line() {
        for (text, line, why) in [
            ("a = 1\nb = x", 2, "\"x\""),
            ("a {\n b = 1\n", 3, "}"),
            ("a = \"x\nb = 1", 1, "<<EOT"),
            ("a = <<EOT\nx\n", 3, "EOT"),
            ("{\n\"a\" 1}", 2, ":"),
            ("{}\n{}", 2, "after the last"),
            ("a b", 1, "= or {"),
            ("a = [1 2]", 1, "comma"),
            ("a = \"\\d\"", 1, "\\d"),
        ] {
            let said = parse(text).unwrap_err();
            assert!(said.starts_with(&format!("line {line}:")) && said.contains(why), "{text}: {said}");
        }
        assert!(parse(&"a {".repeat(100_000)).is_err());
        assert!(parse(&format!("a = {}", "[".repeat(100_000))).is_err());
    }

    proptest! {
        #[test]
        fn no_text_is_too_much(text in "([a{}:=\"\\[\\],<\\-\n$\\\\#/* 0x]|EOT|<<EOT\n|\\PC){0,60}") {
            let _either = parse(&text);
        }
    }
}
