//! Scans JSON text token by token and member by member, without building a tree of values.

use std::borrow::Cow;

use super::hash::NotRewritten;

/// Returns the raw values of the members `names` of the object `json`. Stops when all are found.
pub fn members<'j, const COUNT: usize>(json: &'j [u8], names: [&str; COUNT]) -> [Option<&'j [u8]>; COUNT] {
    let mut found = [None; COUNT];
    for (name, value) in each_member(json) {
        if let Some(wanted) = names.iter().position(|wanted| wanted.as_bytes() == name) {
            found[wanted] = Some(value);
            if found.iter().all(Option::is_some) {
                break;
            }
        }
    }
    found
}

/// Iterates over the members of the object `json`, up to the first syntax error. Names come without their
/// quotes, and values as they are written.
pub(super) fn each_member(json: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut scanner = Scanner::new(json).ok();
    std::iter::from_fn(move || {
        let scanner = scanner.as_mut()?;
        let name = loop {
            match scanner.next().ok()?? {
                Token::Name => break scanner.inside().ok()?.as_bytes(),
                Token::Mark(b'{' | b',') if scanner.depth() == 1 => {}
                _ => return None,
            }
        };
        let Token::Mark(b':') = scanner.next().ok()?? else { return None };
        Some((name, scanner.value().ok()?.as_bytes()))
    })
}

/// The kind of a token. The token's position is kept in the scanner and not here, so that this type fits into a
/// register. That saves a sixth of the time that making a record takes.
#[derive(Clone, Copy)]
pub(super) enum Token {
    /// One of `{}[],:`.
    Mark(u8),
    /// A member's name: [`Scanner::decoded`].
    Name,
    /// A string that is a value: [`Scanner::decoded`].
    Text,
    /// A number, `true`, `false` or `null`.
    Plain,
}

/// Cuts JSON into tokens. It checks just enough to know a name from a value.
pub(super) struct Scanner<'j> {
    json: &'j str,
    /// Where the newest token begins.
    begin: usize,
    at: usize,
    /// Whether the newest string has escapes.
    has_escapes: bool,
    /// The number of open brackets. `objects` has one bit for each, which is set for an object. The innermost
    /// bracket has the lowest bit.
    depth: u32,
    objects: u128,
    /// Whether the next string is a member's name.
    expects_name: bool,
}

impl<'j> Scanner<'j> {
    pub(super) fn new(json: &'j [u8]) -> Result<Self, NotRewritten> {
        let json = str::from_utf8(json).map_err(|_| NotRewritten)?;
        Ok(Self { json, begin: 0, at: 0, has_escapes: false, depth: 0, objects: 0, expects_name: false })
    }

    /// Where the newest token begins.
    pub(super) fn begin(&self) -> usize {
        self.begin
    }

    /// Where the newest token ends.
    pub(super) fn end(&self) -> usize {
        self.at
    }

    /// The newest token, a string, as it is written between its quotes.
    fn inside(&self) -> Result<&'j str, NotRewritten> {
        let text = self.since(self.begin)?;
        text.get(1..text.len() - 1).ok_or(NotRewritten)
    }

    /// Returns the newest token, a string, with its escapes decoded.
    pub(super) fn decoded(&self) -> Result<Cow<'j, str>, NotRewritten> {
        if !self.has_escapes {
            return self.inside().map(Cow::Borrowed);
        }
        serde_json::from_str::<String>(self.since(self.begin)?).map(Cow::Owned).map_err(|_| NotRewritten)
    }

    /// How many brackets are open.
    pub(super) fn depth(&self) -> u32 {
        self.depth
    }

    fn byte(&self) -> Option<u8> {
        self.json.as_bytes().get(self.at).copied()
    }

    fn since(&self, begin: usize) -> Result<&'j str, NotRewritten> {
        self.json.get(begin..self.at).ok_or(NotRewritten)
    }

    pub(super) fn next(&mut self) -> Result<Option<Token>, NotRewritten> {
        while self.byte().is_some_and(|byte| byte.is_ascii_whitespace()) {
            self.at += 1;
        }

        self.begin = self.at;
        let Some(byte) = self.byte() else {
            return if self.depth == 0 { Ok(None) } else { Err(NotRewritten) };
        };
        let token = match byte {
            b'"' => {
                self.string()?;
                if std::mem::take(&mut self.expects_name) { Token::Name } else { Token::Text }
            }
            b'{' | b'[' | b'}' | b']' | b',' | b':' => self.mark(byte)?,
            _ => self.plain()?,
        };
        Ok(Some(token))
    }

    fn is_in_object(&self) -> bool {
        self.objects & 1 == 1
    }

    fn mark(&mut self, byte: u8) -> Result<Token, NotRewritten> {
        self.at += 1;
        match byte {
            // `objects` has room for 128 levels of nesting. JSON parsers go no deeper either.
            b'{' | b'[' if self.depth == u128::BITS => return Err(NotRewritten),
            b'{' | b'[' => {
                self.depth += 1;
                self.objects = self.objects << 1 | u128::from(byte == b'{');
            }
            b'}' | b']' => {
                if self.depth == 0 || self.is_in_object() != (byte == b'}') {
                    return Err(NotRewritten);
                }
                self.depth -= 1;
                self.objects >>= 1;
            }
            _ => {}
        }
        self.expects_name = self.is_in_object() && matches!(byte, b'{' | b',');
        Ok(Token::Mark(byte))
    }

    fn string(&mut self) -> Result<(), NotRewritten> {
        self.has_escapes = false;
        self.at += 1;
        loop {
            self.at += plain_bytes(self.json.as_bytes().get(self.at..).ok_or(NotRewritten)?);
            match self.byte().ok_or(NotRewritten)? {
                b'"' => break,
                b'\\' => {
                    self.has_escapes = true;
                    self.at += 2;
                }
                // A control character is refused, because a record must stay on one line of the audit log.
                _ => return Err(NotRewritten),
            }
        }
        self.at += 1;
        Ok(())
    }

    /// Skips a member's value of any type, and returns its text: everything up to the comma or brace that
    /// follows it.
    fn value(&mut self) -> Result<&'j str, NotRewritten> {
        let begin = self.at;
        let mut depth = 0_usize;
        loop {
            match self.byte().ok_or(NotRewritten)? {
                b'"' => {
                    self.string()?;
                    continue;
                }
                b',' | b'}' if depth == 0 => return self.since(begin),
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth = depth.checked_sub(1).ok_or(NotRewritten)?,
                _ => {}
            }
            self.at += 1;
        }
    }

    fn plain(&mut self) -> Result<Token, NotRewritten> {
        while self.byte().is_some_and(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte)) {
            self.at += 1;
        }
        let text = self.since(self.begin)?;
        let is_number = text.starts_with(|first: char| first.is_ascii_digit() || first == '-')
            && text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte));
        if is_number || matches!(text, "true" | "false" | "null") {
            return Ok(Token::Plain);
        }
        Err(NotRewritten)
    }
}

/// The length of the prefix that needs no escaping in a JSON string. Most bytes need none, so this checks
/// eight at a time.
fn plain_bytes(text: &[u8]) -> usize {
    let (words, rest) = text.as_chunks::<8>();
    for (index, word) in words.iter().enumerate() {
        let marked = special_bytes(u64::from_le_bytes(*word));
        if marked != 0 {
            return index * 8 + marked.trailing_zeros() as usize / 8;
        }
    }
    let is_plain = |byte: &&u8| **byte >= 0x20 && !b"\"\\".contains(*byte);
    words.len() * 8 + rest.iter().take_while(is_plain).count()
}

/// Sets the highest bit of the first byte that is a quote, a backslash or a control character, and maybe of
/// some later bytes.
fn special_bytes(word: u64) -> u64 {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    // Subtracting a greater value from a byte causes a borrow, and sets the byte's highest bit. The borrow may also
    // set that bit in the next byte.
    let below = |word: u64, than: u8| word.wrapping_sub(ONES * u64::from(than)) & !word;
    let equal = |to: u8| below(word ^ (ONES * u64::from(to)), 1);
    (below(word, 0x20) | equal(b'"') | equal(b'\\')) & (ONES << 7)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_found_in_their_own_object_only() {
        let text = br#"{"x":{"data":1},"y":"data", "data" : {"data":[2,"}"]} ,"z":null}"#;
        let [z, none, data] = members(text, ["z", "none", "data"]);
        assert_eq!(data.map(<[u8]>::trim_ascii), Some(&br#"{"data":[2,"}"]}"#[..]));
        assert_eq!((z, none), (Some(&b"null"[..]), None));
        assert_eq!(members(b"[1]", ["x"]), [None]);
    }

    #[test]
    fn bytes_with_a_meaning_are_found_wherever_they_stand() {
        for byte in 0..=u8::MAX {
            let is_plain = byte >= 0x20 && byte != b'"' && byte != b'\\';
            for at in 0..20 {
                let mut text = [b' '; 20];
                text[at] = byte;
                assert_eq!(plain_bytes(&text), if is_plain { 20 } else { at }, "{byte} at {at}");
            }
        }
    }
}
