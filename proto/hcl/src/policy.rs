//! The dialect of access policies and password policies, in HCL or JSON.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use crate::lexer::{Dialect, Lexer};
use crate::parser::{POLICY_DEPTH_MAX, POLICY_ITEMS_MAX, Parser, normalize};
use crate::tree::{Entry, Error, Node};

/// Parses JSON if the first character is a brace, and HCL otherwise. Depth and number of items are bounded; the caller bounds the length.
pub fn parse(text: &str) -> Result<Vec<Entry>, Error> {
    match as_json(text) {
        Some(json) => parse_json(json),
        None => Parser::new(lexer(text))?.document(),
    }
}

/// Returns the text without its byte order mark if the text is in JSON, and otherwise `None`.
pub(crate) fn as_json(text: &str) -> Option<&str> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim_start().starts_with('{') { Some(text) } else { None }
}

/// Converts carriage returns into line feeds, if the text has no line feed at all. Otherwise the first
/// comment of such a text would hide all its rules.
pub fn with_line_ends(text: String) -> String {
    if text.contains('\n') { text } else { text.replace('\r', "\n") }
}

/// Returns a lexer for a policy in HCL. The formatter uses it too.
pub(crate) fn lexer(text: &str) -> Lexer<'_> {
    Lexer::new(text, Dialect::Policy)
}

fn parse_json(text: &str) -> Result<Vec<Entry>, Error> {
    // JSON also needs braces around the document and around a block's label, which HCL does not.
    if json_depth(text) > POLICY_DEPTH_MAX + 2 {
        return Err(Error::whole("the document is nested too deeply"));
    }

    match serde_json::from_str(text) {
        Ok(Node::Map(entries)) => Ok(entries),
        Ok(_) => Err(Error::whole("the document is not an object")),
        Err(error) => {
            let line = u32::try_from(error.line()).unwrap_or(0);
            let message = match error.classify() {
                serde_json::error::Category::Data => "an object has a duplicate key, or too many keys",
                _ => "this is not valid JSON",
            };
            Err(Error::at(line, message))
        }
    }
}

/// Returns the deepest nesting of braces and brackets outside of strings.
fn json_depth(text: &str) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut quoted = false;
    let mut escaped = false;
    for byte in text.bytes() {
        match byte {
            _ if escaped => escaped = false,
            b'\\' if quoted => escaped = true,
            b'"' => quoted = !quoted,
            _ if quoted => {}
            b'{' | b'[' => {
                depth += 1;
                deepest = deepest.max(depth);
            }
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    deepest
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

/// serde_json hands over a number of arbitrary precision as an object whose only member has this name.
const NUMBER_MARKER: &str = "$serde_json::private::Number";

/// Parses the value of a [`NUMBER_MARKER`], which is the number as text.
fn parse_number(node: &Node) -> Option<Value> {
    let number: serde_json::Number = node.as_text()?.parse().ok()?;
    match number.as_i64() {
        Some(integer) => Some(integer.into()),
        None => normalize(number.as_f64()?),
    }
}

struct NodeVisitor;

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_bool<E>(self, value: bool) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Node, E> {
        serde_json::Number::from_f64(value)
            .map(|number| Node::Scalar(number.into()))
            .ok_or_else(|| E::custom("number"))
    }

    fn visit_str<E>(self, value: &str) -> Result<Node, E> {
        Ok(Node::Scalar(value.into()))
    }

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Scalar(Value::Null))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            list.push(item);
        }
        Ok(Node::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut names = BTreeSet::new();
        while let Some((name, node)) = items.next_entry::<String, Node>()? {
            if entries.is_empty() && name == NUMBER_MARKER {
                return parse_number(&node).map(Node::Scalar).ok_or_else(|| de::Error::custom("number"));
            }
            if !names.insert(name.clone()) || names.len() > POLICY_ITEMS_MAX {
                return Err(de::Error::custom("duplicate"));
            }
            entries.push(Entry { name, line: 0, node });
        }
        Ok(Node::Map(entries))
    }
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
            ("010", json!(10)),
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
            ("m = { a b {} }", 1),
            ("a b = 1", 1),
            ("a = 0x10", 1),
            ("{\"a\": 1,\n\"a\": 2}", 2),
            ("{\"a\": 1,}", 1),
        ] {
            let error = parse(source).err().unwrap_or_else(|| panic!("{source} is taken"));
            assert_eq!(error.line, Some(line), "{source}: {error}");
        }
    }

    #[test]
    fn depth_and_number_are_bounded() {
        let nested = |depth: usize| format!("a = {}{}", "[".repeat(depth), "]".repeat(depth));
        assert!(parse(&nested(POLICY_DEPTH_MAX)).is_ok());
        assert!(parse(&nested(POLICY_DEPTH_MAX + 1)).is_err());
        let many = |items: usize| (0..items).map(|item| format!("a{item} = 1\n")).collect::<String>();
        assert!(parse(&many(POLICY_ITEMS_MAX)).is_ok());
        assert!(parse(&many(POLICY_ITEMS_MAX + 1)).is_err());
        assert!(parse(&format!("{}{{}}", "label ".repeat(100_000))).is_err());
    }

    #[test]
    fn errors_do_not_quote_the_input() {
        for source in ["a = canary", "canary canary", "canary canary = 1", "a = <<canary\n"] {
            assert!(!parse(source).unwrap_err().message.contains("canary"), "{source}");
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_the_parser_panic(text in "[a-c1\"\\\\{}\\[\\]=:,#/* \n.-]{0,60}") {
            let _ = parse(&text);
        }
    }
}
