//! Reads the first version of HCL, in which policies are written: `path "a" { policy = "read" } path "b" {...}` may stand on one
//! line, names may be quoted, and a map may go without `=`. The libraries there are read its successor, which is stricter.
//!
//! What a policy never needs (functions, operators, interpolation, here-documents) is refused.

use std::collections::BTreeSet;

use serde_json::Value;

use super::document::{DocumentError, Entry, Node, plain_number};

/// Deepest nesting of braces and brackets.
pub const NESTING_MAX: usize = 8;
/// Names with a value, at all depths together.
pub const ITEMS_MAX: usize = 20_000;

/// Reads a document.
///
/// # Errors
/// It has another form, repeats a name, or exceeds a bound.
pub fn parse(text: &str) -> Result<Vec<Entry>, DocumentError> {
    let mut parser = Parser { tokens: Tokens::of(text), next: None, line: 1, depth: 0, items: 0 };
    parser.advance()?;
    let entries = parser.items(Context::Document)?;
    debug_assert!(parser.next.is_none(), "only the end of the text ends a document");
    Ok(entries)
}

/// Where items stand: the last two end with a brace.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Context {
    Document,
    Block,
    /// The names in it may be any text.
    Map,
}

struct Parser<'a> {
    tokens: Tokens<'a>,
    next: Option<Token<'a>>,
    /// Of the token before.
    line: u32,
    depth: usize,
    items: usize,
}

impl<'a> Parser<'a> {
    /// The next token, which is taken.
    fn advance(&mut self) -> Result<Option<Token<'a>>, DocumentError> {
        let next = self.tokens.next()?;
        let taken = std::mem::replace(&mut self.next, next);
        self.line = taken.as_ref().map_or(self.tokens.line, |token| token.line);
        Ok(taken)
    }

    fn next_is(&self, sign: &str) -> bool {
        self.next.as_ref().is_some_and(|token| token.kind == TokenKind::Sign && token.text == sign)
    }

    fn error(&self, message: &'static str) -> DocumentError {
        DocumentError::at(self.line, message)
    }

    /// Names with their values, up to the end of the context.
    fn items(&mut self, context: Context) -> Result<Vec<Entry>, DocumentError> {
        let (mut entries, mut names) = (Vec::new(), BTreeSet::new());
        while let Some(token) = self.advance()? {
            match (token.kind, token.text) {
                (TokenKind::Sign, ",") => continue,
                (TokenKind::Sign, "}") if context != Context::Document => return Ok(entries),
                (TokenKind::Sign, "}") => return Err(self.error("a closing brace has no opening brace")),
                (TokenKind::Sign, _) => return Err(self.error("a name is missing")),
                _ => {}
            }
            self.items += 1;
            if self.items > ITEMS_MAX {
                return Err(self.error("the document has too many items"));
            }
            let name = match token.kind {
                TokenKind::Quoted => self.text(token.text)?,
                _ => token.text.to_owned(),
            };
            if !(is_name(&name) || (context == Context::Map && token.kind == TokenKind::Quoted)) {
                return Err(self.error("a name may contain letters, digits, `_` and `-`"));
            }
            let (node, has_labels) = self.after_name(context)?;
            // Blocks with labels may repeat their name.
            if !has_labels && !names.insert(name.clone()) {
                return Err(DocumentError::at(token.line, "a name occurs twice"));
            }
            entries.push(Entry { name, line: token.line, node });
        }
        match context {
            Context::Document => Ok(entries),
            _ => Err(self.error("a brace or bracket is not closed")),
        }
    }

    /// What a name stands for, and whether that has labels, as the rule for a path has.
    fn after_name(&mut self, context: Context) -> Result<(Node, bool), DocumentError> {
        let mut labels = Vec::new();
        while let Some(token) = self.next.take_if(|token| token.kind != TokenKind::Sign) {
            if context == Context::Map {
                return Err(DocumentError::at(token.line, "`=` is missing after a name"));
            }
            self.next = self.tokens.next()?;
            let label = match token.kind {
                TokenKind::Quoted => self.text(token.text)?,
                _ => token.text.to_owned(),
            };
            labels.push((label, token.line));
        }
        if labels.is_empty() && (self.next_is("=") || self.next_is(":")) {
            self.advance()?;
            return Ok((self.value()?, false));
        }
        if !self.next_is("{") {
            let message = match self.next {
                None => "a name has no value",
                Some(_) => "`=` or `{` is missing after a name",
            };
            return Err(self.error(message));
        }
        self.advance()?;
        let inner = if labels.is_empty() { Context::Map } else { Context::Block };
        let mut node = Node::Map(self.deeper(|parser| parser.items(inner))?);
        let has_labels = !labels.is_empty();
        for (name, line) in labels.into_iter().rev() {
            node = Node::Map(vec![Entry { name, line, node }]);
        }
        Ok((node, has_labels))
    }

    fn value(&mut self) -> Result<Node, DocumentError> {
        let Some(token) = self.advance()? else { return Err(self.error("a value is missing")) };
        match (token.kind, token.text) {
            (TokenKind::Sign, "{") => self.deeper(|parser| parser.items(Context::Map)).map(Node::Map),
            (TokenKind::Sign, "[") => self.deeper(Self::list).map(Node::List),
            (TokenKind::Sign, _) => Err(self.error("a value is missing")),
            (TokenKind::Quoted, text) => Ok(Node::Scalar(self.text(text)?.into())),
            (TokenKind::Word, word) => scalar(word).map(Node::Scalar).ok_or_else(|| {
                self.error("a value is a text in quotes, a number, true, false, a list or a map")
            }),
        }
    }

    fn list(&mut self) -> Result<Vec<Node>, DocumentError> {
        let mut values = Vec::new();
        while !self.next_is("]") {
            if self.next.is_none() {
                return Err(self.error("a brace or bracket is not closed"));
            }
            values.push(self.value()?);
            if self.next_is(",") {
                self.advance()?;
            } else if self.next.is_some() && !self.next_is("]") {
                return Err(self.error("the values of a list must be separated by commas"));
            }
        }
        self.advance()?;
        Ok(values)
    }

    fn deeper<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, DocumentError>,
    ) -> Result<T, DocumentError> {
        if self.depth == NESTING_MAX {
            return Err(self.error("the document is nested too deeply"));
        }
        self.depth += 1;
        let read = read(self);
        self.depth -= 1;
        read
    }

    /// The text that stands in quotes.
    fn text(&self, quoted: &str) -> Result<String, DocumentError> {
        let inside = &quoted[1..quoted.len() - 1];
        unescaped(inside).ok_or_else(|| {
            self.error("a backslash must be followed by one of \\ \" / b f n r t, or by u or U and digits")
        })
    }
}

fn unescaped(text: &str) -> Option<String> {
    let mut read = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        if character != '\\' {
            read.push(character);
            continue;
        }
        let digits = match characters.next()? {
            same @ ('\\' | '"' | '/') => {
                read.push(same);
                continue;
            }
            'b' => '\u{8}'.into(),
            'f' => '\u{c}'.into(),
            'n' => '\n'.into(),
            'r' => '\r'.into(),
            't' => '\t'.into(),
            'u' => Escape::Digits(4),
            'U' => Escape::Digits(8),
            _ => return None,
        };
        match digits {
            Escape::Is(character) => read.push(character),
            Escape::Digits(count) => {
                let mut code = 0;
                for _ in 0..count {
                    code = code * 16 + characters.next()?.to_digit(16)?;
                }
                read.push(char::from_u32(code)?);
            }
        }
    }
    Some(read)
}

/// What stands behind a backslash.
enum Escape {
    Is(char),
    /// So many hexadecimal digits follow.
    Digits(usize),
}

impl From<char> for Escape {
    fn from(character: char) -> Self {
        Self::Is(character)
    }
}

fn scalar(word: &str) -> Option<Value> {
    match word {
        "null" => return Some(Value::Null),
        "true" | "false" => return Some((word == "true").into()),
        _ => {}
    }
    let digits = word.strip_prefix('-').unwrap_or(word);
    let is_number = digits.starts_with(|first: char| first.is_ascii_digit())
        && digits.ends_with(|last: char| last.is_ascii_digit())
        && digits.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
    match word.parse::<i64>() {
        Ok(whole) if is_number => Some(whole.into()),
        _ => plain_number(word.parse().ok().filter(|_| is_number)?),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TokenKind {
    /// With its quotes, as it stands.
    Quoted,
    /// A name or a number.
    Word,
    /// One of `{}[]=:,`.
    Sign,
}

pub(super) struct Token<'a> {
    kind: TokenKind,
    pub text: &'a str,
    line: u32,
}

pub(super) struct Tokens<'a> {
    rest: &'a str,
    line: u32,
    /// Blanks and comments before the last token, or after it at the end.
    pub skipped: &'a str,
}

impl<'a> Tokens<'a> {
    pub fn of(source: &'a str) -> Self {
        Self { rest: source, line: 1, skipped: "" }
    }

    pub fn next(&mut self) -> Result<Option<Token<'a>>, DocumentError> {
        let before = self.rest;
        self.skip_blank()?;
        self.skipped = &before[..before.len() - self.rest.len()];
        let Some(first) = self.rest.chars().next() else { return Ok(None) };
        let (kind, end) = match first {
            '"' => (TokenKind::Quoted, self.quoted_end()?),
            '{' | '}' | '[' | ']' | '=' | ':' | ',' => (TokenKind::Sign, 1),
            _ if is_word(first) => {
                (TokenKind::Word, self.rest.find(|c| !is_word(c)).unwrap_or(self.rest.len()))
            }
            '<' => return Err(self.error("heredocs are not supported: write a string in quotes")),
            _ => return Err(self.error("unexpected character")),
        };
        let (text, rest) = self.rest.split_at(end);
        self.rest = rest;
        Ok(Some(Token { kind, text, line: self.line }))
    }

    fn error(&self, message: &'static str) -> DocumentError {
        DocumentError::at(self.line, message)
    }

    fn advance(&mut self, bytes: usize) {
        let (skipped, rest) = self.rest.split_at(bytes);
        let breaks = skipped.bytes().filter(|&byte| byte == b'\n').count();
        self.line = self.line.saturating_add(u32::try_from(breaks).unwrap_or(u32::MAX));
        self.rest = rest;
    }

    fn skip_blank(&mut self) -> Result<(), DocumentError> {
        loop {
            let blank =
                self.rest.len() - self.rest.trim_start_matches([' ', '\t', '\r', '\n', '\u{feff}']).len();
            self.advance(blank);
            if self.rest.starts_with('#') || self.rest.starts_with("//") {
                self.advance(self.rest.find('\n').unwrap_or(self.rest.len()));
            } else if self.rest.starts_with("/*") {
                let end = self.rest.find("*/").ok_or_else(|| self.error("a comment is not closed"))?;
                self.advance(end + 2);
            } else {
                return Ok(());
            }
        }
    }

    /// Where the text that begins here ends, after its closing quote.
    fn quoted_end(&self) -> Result<usize, DocumentError> {
        let mut escaped = false;
        for (at, byte) in self.rest.bytes().enumerate().skip(1) {
            match byte {
                b'\n' => break,
                _ if escaped => escaped = false,
                b'\\' => escaped = true,
                b'"' => return Ok(at + 1),
                _ => {}
            }
        }
        Err(self.error("a string is not closed"))
    }
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-' | '.' | '+')
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn read(source: &str) -> Value {
        parse(source)
            .map(|entries| Node::Map(entries).into_json())
            .unwrap_or_else(|error| panic!("{source}: {error}"))
    }

    #[test]
    fn one_line_and_many_lines_mean_the_same() {
        let expected = json!({ "path": { "a": { "capabilities": ["read"], "min_wrapping_ttl": 1 } }, "m": { "*": [], "x": 1 } });
        for source in [
            r#"path "a" { "capabilities" = ["read"] min_wrapping_ttl = 1 } m = { "*" = [], x = 1 }"#,
            "// x\n\"path\" \"a\"\n{ /* y\n */ capabilities=[\"read\",], # z\n min_wrapping_ttl\n=1}m { \"*\" = [] x: 1 }",
        ] {
            assert_eq!(read(source), expected, "{source}");
        }
    }

    #[test]
    fn texts_and_numbers_are_read_as_they_are_meant() {
        for (source, expected) in [
            (r#""${b}%{c}$${d}""#, json!("${b}%{c}$${d}")),
            (r#""\"\\\/\n\u00e4\U0001f512""#, json!("\"\\/\nä🔒")),
            ("-5", json!(-5)),
            ("1.0", json!(1)),
            ("2.5e-1", json!(0.25)),
            ("true", json!(true)),
            ("null", json!(null)),
        ] {
            assert_eq!(read(&format!("a = {source}"))["a"], expected, "{source}");
        }
        for source in
            [r#""\x""#, r#""\u12""#, r#""\ud800""#, "1.", "+1", "1e", "yes", "99999999999999999999e999"]
        {
            assert!(parse(&format!("a = {source}")).is_err(), "{source}");
        }
    }

    #[test]
    fn lines_are_counted() {
        let entries = parse("\n\npath \"a\" { x = 1 y = 2\n\n z = 3 }").unwrap();
        let Node::Map(labels) = &entries[0].node else { panic!("a block has labels") };
        let Node::Map(inner) = &labels[0].node else { panic!("a block has items") };
        let lines: Vec<u32> = [&entries[0]].into_iter().chain(inner).map(|entry| entry.line).collect();
        assert_eq!(lines, [3, 3, 3, 5]);
    }

    #[test]
    fn what_a_policy_never_needs_is_refused_with_its_line() {
        for (source, line) in [
            ("a = f(1)", 1),
            ("\na = 1 ? 2 : 3", 2),
            ("a = <<EOF\nx\nEOF", 1),
            ("a = \"x\ny\"", 1),
            ("a = {", 1),
            ("a = [1", 1),
            ("a = 1 }", 1),
            ("path \"a\"", 1),
            ("a", 1),
            ("a =", 1),
            ("= 1", 1),
            ("/* x", 1),
            ("\"a b\" = 1", 1),
            ("a = [=]", 1),
            ("a = [,]", 1),
            ("a = [1 2]", 1),
            ("a = 1\na = 2", 2),
            ("m = { \"x\" = 1\n x = 2 }", 2),
        ] {
            let error = parse(source).err().unwrap_or_else(|| panic!("{source} is taken"));
            assert_eq!(error.line, Some(line), "{source}: {error}");
        }
    }

    #[test]
    fn depth_and_number_are_bounded() {
        let nested = |depth: usize| format!("a = {}{}", "[".repeat(depth), "]".repeat(depth));
        assert!(parse(&nested(NESTING_MAX)).is_ok());
        assert!(parse(&nested(NESTING_MAX + 1)).is_err());
        let many = |items: usize| (0..items).map(|item| format!("a{item} = 1\n")).collect::<String>();
        assert!(parse(&many(ITEMS_MAX)).is_ok());
        assert!(parse(&many(ITEMS_MAX + 1)).is_err());
    }

    proptest! {
        #[test]
        fn no_text_makes_the_parser_panic(text in "[a-c1\"\\\\{}\\[\\]=:,#/* \n.-]{0,60}") {
            let _ = parse(&text);
        }
    }
}
