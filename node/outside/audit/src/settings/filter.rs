//! The `filter` of an audit device: an expression in Vault's syntax that selects the requests which the device records.
//!
//! A filter also matches secrets that were read through references, shares or previews, and each name of a renamed
//! project or environment. So to leave one out, it must exclude all its names. Alerts always pass. Vault's `fallback`
//! does not exist.

use std::iter::Peekable;
use std::sync::LazyLock;
use std::vec::IntoIter;

use conclave_kernel::ResolvedPath;
use regex::{Regex, RegexBuilder, escape};

const BYTES_MAX: usize = 1024;
/// Maximum number of opening parentheses, which bounds the depth of the parser's recursion.
const PARENTHESES_MAX: usize = 32;
/// Maximum size of a compiled pattern, in bytes. It is limited because every request is matched against the
/// pattern.
const PATTERN_BYTES_MAX: usize = 256 * 1024;
const EXAMPLE: &str = "mount_type == kv and not path matches \"^secret/metadata/\"";

#[derive(Debug, Clone)]
pub enum Filter {
    /// A pattern for the property at this position of [`Filter::PROPERTIES`]. Every kind of comparison is
    /// translated into such a pattern.
    Matches(usize, Regex),
    Not(Box<Self>),
    All(Vec<Self>),
    Any(Vec<Self>),
}

impl Filter {
    /// The fields of a record's `request` that a filter can test.
    pub const PROPERTIES: [&str; 4] = ["mount_point", "mount_type", "operation", "path"];

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        // Any other character is a word by itself, which the parser refuses.
        static WORD: LazyLock<Result<Regex, regex::Error>> =
            LazyLock::new(|| Regex::new(r#""(?:[^"\\]|\\.)*"|`[^`]*`|[=!]=|[\w/.-]+|\S"#));

        if text.len() > BYTES_MAX || text.matches('(').count() > PARENTHESES_MAX {
            return Err(format!(
                "filter must have at most {BYTES_MAX} bytes and {PARENTHESES_MAX} parentheses"
            ));
        }

        let words = WORD.as_ref().map_err(ToString::to_string)?.find_iter(text).map(|word| word.as_str());
        let mut parser = Parser(words.collect::<Vec<_>>().into_iter().peekable());
        let parsed = parser.expression().and_then(|filter| match parser.0.next() {
            None => Ok(filter),
            other => Err(syntax_error("and, or, or the end", other)),
        });
        parsed.map_err(|error| format!("filter: {error}. An example: {EXAMPLE}"))
    }

    /// Whether the filter selects a request. `properties` has the request's values in the order of
    /// `PROPERTIES`.
    pub fn selects(&self, properties: &[String; 4]) -> bool {
        match self {
            Self::Matches(property, pattern) => pattern.is_match(&properties[*property]),
            Self::Not(filter) => !filter.selects(properties),
            Self::All(filters) => filters.iter().all(|filter| filter.selects(properties)),
            Self::Any(filters) => filters.iter().any(|filter| filter.selects(properties)),
        }
    }

    /// Whether the filter would select the request if it had been made to any name of `path`. The whole filter
    /// is tried for each name, so a further name can only add records to a device.
    pub fn selects_at(&self, properties: &[String; 4], path: &ResolvedPath<'_>) -> bool {
        let [mount_point, mount_type, operation, _] = properties.each_ref().map(String::as_str);
        let (mount_point, mount_type) =
            path.kv_mount().map_or((mount_point, mount_type), |mount| (mount.path(), mount.engine_type()));
        let selects_name =
            |name: &str| self.selects(&[mount_point, mount_type, operation, name].map(str::to_owned));

        match path.names() {
            Some(names) => names.iter().any(selects_name),
            None => selects_name(path.present()),
        }
    }
}

struct Parser<'t>(Peekable<IntoIter<&'t str>>);

impl Parser<'_> {
    /// Parses a whole expression. `and` binds more tightly than `or`.
    fn expression(&mut self) -> Result<Filter, String> {
        self.separated_by("or", |parser| parser.separated_by("and", Self::term).map(Filter::All))
            .map(Filter::Any)
    }

    /// Parses one or more parts that are separated by the word `separator`.
    fn separated_by(
        &mut self,
        separator: &str,
        part: fn(&mut Self) -> Result<Filter, String>,
    ) -> Result<Vec<Filter>, String> {
        let mut parts = vec![part(self)?];
        while self.accept(separator) {
            parts.push(part(self)?);
        }
        Ok(parts)
    }

    /// Parses a negation, an expression in parentheses, or a comparison.
    fn term(&mut self) -> Result<Filter, String> {
        if self.accept("not") {
            return Ok(Filter::Not(Box::new(self.term()?)));
        }
        if self.accept("(") {
            let inner = self.expression()?;
            return if self.accept(")") { Ok(inner) } else { Err(syntax_error(")", self.0.next())) };
        }
        self.comparison()
    }

    /// Parses the comparison of a property with a value.
    fn comparison(&mut self) -> Result<Filter, String> {
        // Translate the comparison into a regular expression. Only `in` has the property on its right side.
        let first = self.0.next();
        let negated = self.accept("not");
        let (property, negated, pattern) = match self.0.next() {
            Some("in") => (self.0.next(), negated, escape(&value(first)?)),
            Some("contains") => (first, negated, escape(&value(self.0.next())?)),
            Some("matches") => (first, negated, value(self.0.next())?),
            Some(sign @ ("==" | "!=")) if !negated => {
                (first, sign == "!=", format!("^{}$", escape(&value(self.0.next())?)))
            }
            Some("is") if !negated => match (self.accept("not"), self.0.next()) {
                (negated, Some("empty")) => (first, negated, "^$".to_owned()),
                (_, other) => return Err(syntax_error("empty", other)),
            },
            other => return Err(syntax_error("==, !=, contains, in, matches or is empty", other)),
        };

        let position = Filter::PROPERTIES.iter().position(|known| Some(*known) == property);
        let position = position
            .ok_or_else(|| syntax_error(&format!("one of {}", Filter::PROPERTIES.join(", ")), property))?;
        let compiled = RegexBuilder::new(&pattern).size_limit(PATTERN_BYTES_MAX).build();
        let compiled = compiled
            .map_err(|_| format!("{pattern:?} is not a valid regular expression, or is too large"))?;
        let filter = Filter::Matches(position, compiled);
        Ok(if negated { Filter::Not(Box::new(filter)) } else { filter })
    }

    /// Consumes the next word if it is `word`, and returns whether it did.
    fn accept(&mut self, word: &str) -> bool {
        self.0.next_if_eq(&word).is_some()
    }
}

/// Parses a value: a bare word, a text in double quotes (with escapes), or a text in backquotes (without
/// escapes).
fn value(word: Option<&str>) -> Result<String, String> {
    let text = word.and_then(|word| match word.chars().next()? {
        '"' => serde_json::from_str(word).ok(),
        '`' => word[1..].strip_suffix('`').map(str::to_owned),
        first => first.is_alphanumeric().then(|| word.to_owned()),
    });
    text.ok_or_else(|| syntax_error("a value", word))
}

fn syntax_error(what: &str, found: Option<&str>) -> String {
    format!("expected {what}, found {}", found.map_or("the end".to_owned(), |word| format!("{word:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_mean_what_they_mean_in_vault() {
        let request = ["secret/", "kv", "read", "secret/data/a.b"].map(str::to_owned);
        for (text, selects) in [
            (EXAMPLE, true),
            ("mount_type==\"kv\"", true),
            ("mount_type == k", false),
            ("mount_point != secret/", false),
            ("path contains \"data/a\"", true),
            ("path contains \"data.a\"", false),
            ("path not contains data", false),
            ("\"data\" in path and x not in path", true),
            (r"path matches `a\.b$` and path not matches `^sys/`", true),
            ("mount_point is empty", false),
            ("mount_point is not empty", true),
            ("operation == read or operation == list and mount_type == totp", true),
            ("(operation == read or operation == list) and mount_type == totp", false),
            ("not operation == list and mount_type == totp", false),
        ] {
            assert_eq!(Filter::parse(text).unwrap().selects(&request), selects, "{text}");
        }
    }

    #[test]
    fn a_mistake_is_named() {
        for (text, words) in [
            ("", "found the end"),
            ("mount == kv", "one of mount_point"),
            ("path = a", "found \"=\""),
            ("path == \"a", "expected a value"),
            ("path == `", "expected a value"),
            ("path == a b", "found \"b\""),
            ("(path == a", "expected )"),
            ("path matches \"(\"", "not a valid regular expression"),
            (&"not ".repeat(BYTES_MAX / 4), "found the end"),
            (&"(".repeat(PARENTHESES_MAX + 1), "at most"),
        ] {
            let message = Filter::parse(text).unwrap_err();
            assert!(message.contains(words), "{text}: {message}");
        }
    }
}
