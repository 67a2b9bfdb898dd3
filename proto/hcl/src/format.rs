//! Formats a policy: one item per line, two spaces per level, and comments in their places. For policies that
//! are kept in files (`conclave policy fmt`).

use crate::policy::{as_json, lexer, parse, with_line_ends};
use crate::tree::{Error, Node};

const INDENT: &str = "  ";

/// Formats a policy in HCL. Its meaning does not change.
///
/// # Errors
/// The syntax is wrong, or the text is in JSON. The policy's rules are not checked.
pub fn format(text: &str) -> Result<String, Error> {
    let text = &*with_line_ends(text.to_owned());
    let tree = Node::Map(parse(text)?);
    if as_json(text).is_some() {
        return Err(Error::whole("policies in JSON are not formatted: use a JSON formatter"));
    }

    let pieces = split_into_pieces(text)?;
    let spread = find_spread_lists(&pieces);
    let mut writer = Writer { open: vec![Frame::map()], ..Writer::default() };
    for (piece, spread) in pieces.iter().zip(spread) {
        writer.write(piece, spread);
    }
    let mut formatted = writer.text;
    if !formatted.is_empty() {
        formatted.push('\n');
    }

    // The result will replace the author's text, so it is checked.
    match parse(&formatted).map(Node::Map) {
        Ok(again) if is_same(&tree, &again) => Ok(formatted),
        _ => Err(Error::whole("this policy cannot be formatted without changing its meaning")),
    }
}

/// Whether two trees are equal, apart from their line numbers.
fn is_same(one: &Node, other: &Node) -> bool {
    match (one, other) {
        (Node::List(a), Node::List(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_same(a, b)),
        (Node::Map(a), Node::Map(b)) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| a.name == b.name && is_same(&a.node, &b.node))
        }
        _ => one == other,
    }
}

/// A token, or a comment.
struct Piece<'a> {
    text: &'a str,
    is_comment: bool,
    /// The number of line breaks between this piece and the previous one.
    breaks: usize,
}

/// Splits a policy into its tokens and comments.
fn split_into_pieces(text: &str) -> Result<Vec<Piece<'_>>, Error> {
    let mut pieces = Vec::new();
    let mut tokens = lexer(text);
    loop {
        let token = tokens.next_token()?;
        let breaks = add_comments(tokens.skipped, &mut pieces);
        let Some(token) = token else { return Ok(pieces) };
        pieces.push(Piece { text: token.text, is_comment: false, breaks });
    }
}

/// Adds the comments in `blank`, the text between two tokens, to `pieces`. Returns the number of line breaks
/// after the last comment.
fn add_comments<'a>(mut blank: &'a str, pieces: &mut Vec<Piece<'a>>) -> usize {
    let mut breaks = 0;
    loop {
        let rest = blank.trim_start_matches([' ', '\t', '\r', '\n', '\u{feff}']);
        breaks += blank[..blank.len() - rest.len()].matches('\n').count();
        if rest.is_empty() {
            return breaks;
        }
        let end = match rest.strip_prefix("/*") {
            Some(_) => rest.find("*/").map_or(rest.len(), |end| end + "*/".len()),
            None => rest.find('\n').unwrap_or(rest.len()),
        };
        let (comment, after) = rest.split_at(end);
        pieces.push(Piece { text: comment.trim_end(), is_comment: true, breaks });
        breaks = 0;
        blank = after;
    }
}

/// Returns for each piece whether it opens a list that is *spread*, with one item on each line. A list is
/// spread if it contains a line break, a comment or a map.
fn find_spread_lists(pieces: &[Piece<'_>]) -> Vec<bool> {
    let mut spread = vec![false; pieces.len()];
    let mut open: Vec<usize> = Vec::new();
    for (at, piece) in pieces.iter().enumerate() {
        if piece.breaks > 0 || piece.is_comment || piece.text == "{" {
            for list in &open {
                spread[*list] = true;
            }
        }
        match piece.text {
            "[" => open.push(at),
            "]" => {
                open.pop();
            }
            _ => {}
        }
    }
    spread
}

/// What the writer expects next in a map.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Item,
    /// After a name: labels, `=` or a block.
    Definition,
    Value,
}

/// A map or a list that is still open. The outermost frame is the document.
struct Frame {
    is_list: bool,
    /// Whether each item gets its own line.
    is_spread: bool,
    /// Whether an item or a comment has been written into the frame.
    is_filled: bool,
    expects: Expected,
}

impl Frame {
    fn map() -> Self {
        Self { is_list: false, is_spread: true, is_filled: false, expects: Expected::Item }
    }

    fn list(is_spread: bool) -> Self {
        Self { is_list: true, is_spread, ..Self::map() }
    }
}

#[derive(Default)]
struct Writer {
    text: String,
    open: Vec<Frame>,
    /// Whether the current line ends in a line comment, so that nothing can follow on it.
    is_after_line_comment: bool,
    /// Whether a top-level block has just ended, so that a blank line must come before the next item.
    needs_blank_line: bool,
}

impl Writer {
    /// Writes one piece. If the piece opens a list, `spread` says whether each item gets its own line.
    fn write(&mut self, piece: &Piece<'_>, spread: bool) {
        match piece.text {
            text if piece.is_comment => self.write_comment(text, piece.breaks),
            "," => {}
            "=" | ":" => {
                self.write_space();
                self.text.push('=');
                self.top().expects = Expected::Value;
            }
            "}" | "]" => self.close(piece.text),
            "{" | "[" => {
                self.write_separator(piece.breaks);
                self.text.push_str(piece.text);
                self.top().expects = Expected::Item;
                self.open.push(if piece.text == "[" { Frame::list(spread) } else { Frame::map() });
            }
            text => {
                self.write_separator(piece.breaks);
                self.text.push_str(text);
                let top = self.top();
                top.expects =
                    if top.expects == Expected::Value { Expected::Item } else { Expected::Definition };
                self.end_element();
            }
        }
    }

    fn write_comment(&mut self, text: &str, breaks: usize) {
        if breaks > 0 || self.text.is_empty() {
            self.begin_line(breaks);
        } else {
            self.write_space();
        }
        self.text.push_str(text);
        self.is_after_line_comment = !text.starts_with("/*");
        self.top().is_filled = true;
    }

    /// Writes the line break, comma or space that comes before the next name, label, value or element.
    fn write_separator(&mut self, breaks: usize) {
        let top = self.top();
        let needs_own_line = if top.is_list { top.is_spread } else { top.expects == Expected::Item };
        if needs_own_line {
            self.begin_line(breaks);
        } else if !top.is_list {
            self.write_space();
        } else if top.is_filled {
            self.text.push_str(", ");
        }
        self.top().is_filled = true;
    }

    fn close(&mut self, sign: &str) {
        let Some(closed) = self.open.pop() else { return };
        if closed.is_filled && closed.is_spread {
            self.needs_blank_line = false;
            self.begin_line(0);
        }
        self.text.push_str(sign);
        self.needs_blank_line = self.open.len() == 1 && !closed.is_list;
        self.end_element();
    }

    /// Writes the comma after an element of a spread list.
    fn end_element(&mut self) {
        let top = self.top();
        if top.is_list && top.is_spread {
            self.text.push(',');
        }
    }

    /// Begins a new line. A blank line comes first if the source had one, or if a top-level block has just
    /// ended.
    fn begin_line(&mut self, breaks: usize) {
        let is_blank = (breaks > 1 || self.needs_blank_line) && self.top().is_filled;
        if !self.text.is_empty() {
            self.text.push_str(if is_blank { "\n\n" } else { "\n" });
        }
        self.indent();
        self.needs_blank_line = false;
    }

    /// Writes a space, or begins a new line after a line comment.
    fn write_space(&mut self) {
        if self.is_after_line_comment {
            self.text.push('\n');
            self.indent();
        } else {
            self.text.push(' ');
        }
    }

    fn indent(&mut self) {
        self.text.push_str(&INDENT.repeat(self.open.len() - 1));
        self.is_after_line_comment = false;
    }

    fn top(&mut self) -> &mut Frame {
        self.open.last_mut().expect("the document is never closed")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Formatted text must not change when it is formatted again.
    #[track_caller]
    fn check(text: &str, expected: &str) {
        let formatted = format(text).unwrap();
        assert_eq!(formatted, expected, "from {text}");
        assert_eq!(format(&formatted).unwrap(), expected, "once more");
    }

    #[test]
    fn each_item_gets_a_line_and_each_rule_is_set_apart() {
        check(
            "path \"a\"{capabilities=[\"read\",\"list\"] min_wrapping_ttl:5}path   \"b\" { }\r\n",
            "path \"a\" {\n  capabilities = [\"read\", \"list\"]\n  min_wrapping_ttl = 5\n}\n\npath \"b\" \
             {}\n",
        );
        check(
            "path \"a\" { allowed_parameters = { \"x\" = [], \"y\" = [1, true] } policy = \"read\" }",
            "path \"a\" {\n  allowed_parameters = {\n    \"x\" = []\n    \"y\" = [1, true]\n  }\n  policy = \
             \"read\"\n}\n",
        );
        check("", "");
    }

    #[test]
    fn a_list_that_had_a_line_for_each_item_keeps_them() {
        check(
            "path \"a\" { capabilities = [ \"read\"\n , \"list\" ] }",
            "path \"a\" {\n  capabilities = [\n    \"read\",\n    \"list\",\n  ]\n}\n",
        );
    }

    #[test]
    fn a_comment_ends_with_its_line_as_old_macs_ended_it() {
        let formatted = format("# Team\rpath \"a\" { capabilities = [\"read\"] }\r").unwrap();
        assert_eq!(formatted, format("# Team\npath \"a\" { capabilities = [\"read\"] }\n").unwrap());
        assert!(formatted.lines().count() > 1, "{formatted}");
    }

    #[test]
    fn comments_stay_where_they_were() {
        check(
            "# Team blue\n\n\n\n  // what it reads\npath \"a\" { # all\n\n  # TRACKER-1\n capabilities = \
             [\"read\", # first\n\"list\"] /* both */ }# end\npath \"b\" { policy = # why\n\"read\" }\n/* \
             last\n  one */",
            "# Team blue\n\n// what it reads\npath \"a\" { # all\n\n  # TRACKER-1\n  capabilities = [\n    \
             \"read\", # first\n    \"list\",\n  ] /* both */\n} # end\n\npath \"b\" {\n  policy = # why\n  \
             \"read\"\n}\n\n/* last\n  one */\n",
        );
    }

    #[test]
    fn wrong_syntax_and_json_are_refused() {
        assert_eq!(format("\npath \"a\" { foo = }").unwrap_err().line, Some(2));
        let json = format("{\"path\": {\"a\": {\"policy\": \"read\"}}}").unwrap_err();
        assert!(json.to_string().contains("JSON"), "{json}");
    }
}
