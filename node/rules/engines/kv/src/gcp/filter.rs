//! The filters of Google's listings, such as `labels.team=shop AND NOT name:test`.
//!
//! As at Google, `OR` binds tighter than `AND`, adjacent terms must all hold, and `:` looks for a substring,
//! ignoring case.

use std::cmp::Ordering;

use super::proto_json::Timestamp;

const FILTER_BYTES_MAX: usize = 2_048;
/// Maximum nesting of parentheses and negations around a term.
const DEPTH_MAX: usize = 16;
/// The comparison operators. Each comes before any shorter operator that it begins with.
const OPERATORS: [&str; 7] = ["<=", ">=", "!=", "<", ">", "=", ":"];

/// The fields of one kind of resource. A name that ends in a dot stands for all keys of a map.
pub(super) type Fields = &'static [&'static str];

pub(super) enum Filter {
    All(Vec<Filter>),
    Any(Vec<Filter>),
    Not(Box<Filter>),
    Text { field: String, operator: &'static str, text: String },
    Created { operator: &'static str, unix_ms: u64 },
}

/// A resource that a filter can be applied to.
pub(super) trait Filtered {
    fn text(&self, field: &str) -> Option<&str>;
    fn created_ms(&self) -> u64;
}

impl Filter {
    /// Parses a filter that may use `fields`.
    ///
    /// # Errors
    /// A message that says what is wrong, without quoting the filter.
    pub fn parse(text: &str, fields: Fields) -> Result<Self, String> {
        if text.len() > FILTER_BYTES_MAX {
            return Err(format!("it is longer than {FILTER_BYTES_MAX} bytes"));
        }
        let mut parser = Parser { rest: text, fields };
        let filter = parser.all(None, 0)?;
        if parser.rest.is_empty() {
            Ok(filter)
        } else {
            Err("a parenthesis is closed that was not opened".into())
        }
    }

    pub fn matches(&self, resource: &impl Filtered) -> bool {
        match self {
            Self::All(filters) => filters.iter().all(|filter| filter.matches(resource)),
            Self::Any(filters) => filters.iter().any(|filter| filter.matches(resource)),
            Self::Not(filter) => !filter.matches(resource),
            Self::Created { operator, unix_ms } => holds(operator, resource.created_ms().cmp(unix_ms)),
            Self::Text { field, operator, text } => match (resource.text(field), *operator) {
                (None, operator) => operator == "!=",
                (Some(found), ":") => has_parts(&found.to_lowercase(), text),
                (Some(found), operator) => holds(operator, found.cmp(text)),
            },
        }
    }
}

/// Whether a comparison with this operator holds, given the order of its two sides.
fn holds(operator: &str, ordering: Ordering) -> bool {
    match operator {
        "<" => ordering.is_lt(),
        "<=" => ordering.is_le(),
        ">" => ordering.is_gt(),
        ">=" => ordering.is_ge(),
        "!=" => ordering.is_ne(),
        _ => ordering.is_eq(),
    }
}

/// Whether `text` contains the parts between the stars of `pattern`, in their order.
fn has_parts(text: &str, pattern: &str) -> bool {
    pattern.split('*').try_fold(text, |rest, part| Some(rest.split_once(part)?.1)).is_some()
}

struct Parser<'t> {
    rest: &'t str,
    fields: Fields,
}

/// The field and operator before a parenthesis, as in `state:(ENABLED OR DISABLED)`.
type Outer<'t> = Option<(&'t str, &'static str)>;

impl<'t> Parser<'t> {
    /// Parses terms that are joined by `AND` and `OR`, up to a closing parenthesis or the end.
    fn all(&mut self, outer: Outer<'t>, depth: usize) -> Result<Filter, String> {
        let mut all = Vec::new();
        self.rest = self.rest.trim_start();
        while !self.rest.is_empty() && !self.rest.starts_with(')') {
            if !all.is_empty() {
                self.keyword("AND");
            }
            let mut any = vec![self.term(outer, depth)?];
            while self.keyword("OR") {
                any.push(self.term(outer, depth)?);
            }
            all.push(Filter::Any(any));
            self.rest = self.rest.trim_start();
        }
        Ok(Filter::All(all))
    }

    /// Parses a negation, a filter in parentheses, or a comparison. A word without a field is looked for in
    /// the name.
    fn term(&mut self, outer: Outer<'t>, depth: usize) -> Result<Filter, String> {
        if depth > DEPTH_MAX {
            return Err("it is nested too deeply".into());
        }
        if self.keyword("NOT") || (outer.is_none() && self.sign("-")) {
            return Ok(Filter::Not(Box::new(self.term(outer, depth + 1)?)));
        }
        if self.sign("(") {
            let inner = self.all(outer, depth + 1)?;
            return if self.sign(")") { Ok(inner) } else { Err("a parenthesis is not closed".into()) };
        }

        if let Some((field, operator)) = outer {
            let text = self.word("()")?;
            return self.comparison(field, operator, text);
        }
        let word = self.word("()<>=!:")?;
        match OPERATORS.into_iter().find(|operator| self.sign(operator)) {
            Some(operator) => self.term(Some((word, operator)), depth + 1),
            None => self.comparison("name", ":", word),
        }
    }

    fn comparison(&self, field: &str, operator: &'static str, text: &str) -> Result<Filter, String> {
        if matches!(field, "create_time" | "createTime") {
            let time = Timestamp::parse(text).or_else(|| Timestamp::parse(&format!("{text}T00:00:00Z")));
            let time = time.ok_or("create_time is compared with a time such as 2030-01-31T12:00:00Z")?;
            return Ok(Filter::Created { operator, unix_ms: time.unix_ms() });
        }

        let is_known =
            |known: &&str| if known.ends_with('.') { field.starts_with(known) } else { field == *known };
        if !self.fields.iter().any(is_known) {
            let known = self.fields.join(", ").replace('.', ".KEY");
            return Err(format!("the fields are create_time, {known}"));
        }

        let text = match (field, operator) {
            (_, ":") => text.to_lowercase(),
            // gcloud prints states in lower case, so scripts use them that way.
            ("state", _) => text.to_uppercase(),
            _ => text.to_owned(),
        };
        Ok(Filter::Text { field: field.to_owned(), operator, text })
    }

    /// Consumes a quoted string, or else the text up to a space or one of `ends`.
    fn word(&mut self, ends: &str) -> Result<&'t str, String> {
        let rest = self.rest.trim_start();
        if let Some(quoted) = rest.strip_prefix('"') {
            let (word, after) = quoted.split_once('"').ok_or("a quote is not closed")?;
            self.rest = after;
            return Ok(word);
        }

        let end = rest.find(|sign: char| sign.is_whitespace() || ends.contains(sign)).unwrap_or(rest.len());
        let (word, after) = rest.split_at(end);
        if word.contains('~') {
            return Err("regular expressions are not supported".into());
        }
        if matches!(word, "" | "AND" | "OR") {
            return Err("a field or a value is missing".into());
        }
        self.rest = after;
        Ok(word)
    }

    /// Consumes `sign` if it comes next, and returns whether it did.
    fn sign(&mut self, sign: &str) -> bool {
        let Some(after) = self.rest.trim_start().strip_prefix(sign) else { return false };
        self.rest = after;
        true
    }

    /// Consumes `word` if it comes next as a word of its own, and returns whether it did.
    fn keyword(&mut self, word: &str) -> bool {
        match self.rest.trim_start().strip_prefix(word) {
            Some(after) if after.starts_with(|next: char| next.is_whitespace() || next == '(') => {
                self.rest = after;
                true
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: Fields = &["name", "state", "labels."];

    struct Example;

    impl Filtered for Example {
        fn text(&self, field: &str) -> Option<&str> {
            let all = [("name", "Shop-DB-password"), ("state", "DISABLED"), ("labels.team", "shop")];
            all.into_iter().find_map(|(name, text)| (name == field).then_some(text))
        }

        fn created_ms(&self) -> u64 {
            1_700_000_000_000
        }
    }

    #[test]
    fn filters_mean_what_they_mean_at_google() {
        for (text, expected) in [
            ("", true),
            ("db", true),
            ("name:shop*password", true),
            ("name:password*shop", false),
            ("name=shop-db-password", false),
            ("state=disabled", true),
            ("state!=disabled", false),
            ("labels.team = \"shop\"", true),
            ("labels.team:* labels.other:*", false),
            ("labels.other!=x AND -name:test", true),
            ("NOT\tname:test AND\nname:db", true),
            ("NOT (name:a OR name:b)", false),
            // With the usual precedence it would hold.
            ("name:none AND name:none OR name:db", false),
            ("state:(ENABLED OR DISABLED) AND create_time>2023-11-14", true),
            ("create_time<2023-11-14T22:13:20Z", false),
            ("create_time<=2023-11-14T23:13:20+01:00", true),
        ] {
            assert_eq!(Filter::parse(text, FIELDS).unwrap().matches(&Example), expected, "{text}");
        }
    }

    #[test]
    fn what_is_not_understood_is_refused() {
        let deep = "(".repeat(1_000);
        for text in [
            "topics:a",
            "name:",
            "(name:a",
            "name:a)",
            "name:\"a",
            "name ~ a",
            "a AND",
            "OR a",
            "create_time>x",
            &deep,
        ] {
            assert!(Filter::parse(text, FIELDS).is_err(), "{text}");
        }
    }
}
