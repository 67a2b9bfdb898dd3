//! Percent-encodes the values that references put into the user part of a URL, so that any password works in
//! `postgres://app:${#PASSWORD}@db/shop`. The server and `conclave run` both use this module, and so agree.
//!
//! The text around the references decides where a user part is, because a password may contain any delimiter. A
//! value that RFC 3986 allows in a user part stays as it is, also if it is percent-encoded already.
//!
//! A value is *doubtful* if it is taken for encoded, although no encoder would write it. `ab%41c` is more likely a
//! generated password than a way to write `abAc`. Stored references must keep their result, so the guard refuses new ones.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use zeroize::Zeroizing;

/// All characters except the unreserved ones of RFC 3986.
const RESERVED: AsciiSet = NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The characters that some kind of user part cannot have, apart from `%`.
const INVALID_SOMEWHERE: AsciiSet = RESERVED
    .remove(b'%')
    .remove(b'!')
    .remove(b'$')
    .remove(b'&')
    .remove(b'\'')
    .remove(b'(')
    .remove(b')')
    .remove(b'*')
    .remove(b',')
    .remove(b';')
    .remove(b'=');
const INVALID_IN_NAME: AsciiSet = INVALID_SOMEWHERE.remove(b'+');
const INVALID_IN_PASSWORD: AsciiSet = INVALID_IN_NAME.remove(b':');
const INVALID_IN_PARAMETER: AsciiSet = INVALID_SOMEWHERE.add(b'&');
/// What precedes a password in a URL's query.
const PARAMETER: &str = "password=";
/// The schemes whose drivers refuse a second colon, or read a plus sign as a space.
const STRICT_SCHEMES: [&str; 2] = ["mongodb", "mongodb+srv"];

/// A part of a text whose references are expanded.
pub struct Part {
    pub text: Zeroizing<String>,
    /// Whether the part is the value of a reference, and not the text around one.
    is_value: bool,
}

impl Part {
    pub fn literal(text: &str) -> Self {
        Self { text: text.to_owned().into(), is_value: false }
    }

    pub fn value(text: &str) -> Self {
        Self { text: text.to_owned().into(), is_value: true }
    }
}

/// Whether a text with references may have a place for a password.
pub fn may_have_password(text: &str) -> bool {
    text.contains('@') || text.contains(PARAMETER)
}

/// Encodes the values among `parts` that stand in the user part of a URL, or are its parameter `password`. Returns whether any
/// of them is doubtful.
pub fn encode(parts: &mut [Part]) -> bool {
    encode_parameters(parts) | encode_user_parts(parts)
}

/// Encodes the passwords in queries, as JDBC has them. One without a character that has a meaning there stays as it is.
fn encode_parameters(parts: &mut [Part]) -> bool {
    let mut is_doubtful = false;
    for index in 1..parts.len() {
        let (before, [part, ..]) = parts.split_at_mut(index) else { break };
        let is_password = part.is_value
            && before[index - 1].text.strip_suffix(PARAMETER).is_some_and(|rest| rest.ends_with(['?', '&']))
            && before.iter().any(|earlier| earlier.text.contains("://"));
        if is_password && part.text.contains(['&', '#', '+', ' ', '%']) {
            let mut encoded = Zeroizing::new(String::with_capacity(3 * part.text.len()));
            is_doubtful |= push_encoded(&mut encoded, &part.text, &INVALID_IN_PARAMETER);
            part.text = encoded;
        }
    }
    is_doubtful
}

fn encode_user_parts(parts: &mut [Part]) -> bool {
    let mut is_doubtful = false;
    let mut open = None::<Authority>;
    for index in 0..parts.len() {
        let Part { text, is_value } = &parts[index];
        let goes_on = open
            .as_mut()
            .is_some_and(|open| if *is_value { open.add_value(index, text) } else { open.add_literal(text) });
        if !goes_on && let Some(ended) = std::mem::replace(&mut open, Authority::at_end_of(text)) {
            is_doubtful |= ended.encode(parts);
        }
    }

    if let Some(ended) = open {
        is_doubtful |= ended.encode(parts);
    }
    is_doubtful
}

/// What follows the `://` of a URL, up to its path.
#[derive(Default)]
struct Authority {
    is_strict: bool,
    /// The positions of the authority's values among all parts.
    values: Vec<usize>,
    /// The number of values before the first literal colon, if there is such a colon.
    before_colon: Option<usize>,
    /// The number of values before the last literal `@`. These are in the user part.
    in_user_part: usize,
    /// The number of values in the user's name, if a literal colon separates the name from a password.
    in_name: Option<usize>,
    /// Whether there is a dot since the start or the last literal `@`, as in the name of a host.
    has_dot: bool,
    /// Whether there is a literal colon since the start or the last literal `@`, as before a password.
    has_colon: bool,
}

impl Authority {
    /// Returns the authority that begins in `text`, if it goes on after that text.
    fn at_end_of(text: &str) -> Option<Self> {
        let (before, rest) = text.rsplit_once("://")?;
        let is_strict = STRICT_SCHEMES.iter().any(|scheme| before.ends_with(scheme));
        let mut authority = Self { is_strict, ..Self::default() };
        authority.add_literal(rest).then_some(authority)
    }

    /// Reads literal text, and returns whether the authority goes on after it. Separators such as `;` and `,` end
    /// the authority, because a connection string may list properties after the host.
    fn add_literal(&mut self, text: &str) -> bool {
        for (at, character) in text.char_indices() {
            match character {
                // The digest of a container image also follows an `@`.
                '@' if text[at..].starts_with("@sha256:") => return false,
                '@' => {
                    self.in_user_part = self.values.len();
                    self.in_name = self.before_colon;
                    self.has_dot = false;
                    self.has_colon = false;
                }
                ':' => {
                    self.before_colon.get_or_insert(self.values.len());
                    self.has_colon = true;
                }
                '.' => self.has_dot = true,
                _ if character.is_alphanumeric() || "-_~%+!$*{}".contains(character) => {}
                _ => return false,
            }
        }
        true
    }

    /// Reads a value, and returns whether the authority goes on after it. A value that is a host with a path ends
    /// the authority, as in `git+https://${#REPOSITORY}@main`.
    fn add_value(&mut self, index: usize, text: &str) -> bool {
        if !self.has_colon
            && let Some((host, _)) = text.split_once('/')
        {
            let (name, port) = host.split_once(':').unwrap_or((host, "0"));
            let is_host_name = self.has_dot || name.contains('.') || name == "localhost";
            if is_host_name && port.parse::<u16>().is_ok() {
                return false;
            }
        }

        self.has_dot |= text.contains('.') && !text.contains(':');
        self.values.push(index);
        true
    }

    /// Encodes the values of the user part. Returns whether any of them is doubtful.
    fn encode(&self, parts: &mut [Part]) -> bool {
        let [in_name, in_password] =
            if self.is_strict { [&INVALID_SOMEWHERE; 2] } else { [&INVALID_IN_NAME, &INVALID_IN_PASSWORD] };

        let mut is_doubtful = false;
        let mut password_from = self.in_name;
        for (position, &index) in self.values[..self.in_user_part].iter().enumerate() {
            let text = parts[index].text.as_str();
            // An encoded byte takes three. The string must not grow, because that would leave a copy in freed memory.
            let mut encoded = Zeroizing::new(String::with_capacity(3 * text.len()));

            if password_from.is_none()
                && let Some((name, password)) = text.split_once(':')
            {
                // Without a literal colon, the value holds both the name and the password.
                is_doubtful |= push_encoded(&mut encoded, name, in_name);
                encoded.push(':');
                is_doubtful |= push_encoded(&mut encoded, password, in_password);
                password_from = Some(position);
            } else if password_from.is_some_and(|from| position >= from) {
                is_doubtful |= push_encoded(&mut encoded, text, in_password);
            } else {
                is_doubtful |= push_encoded(&mut encoded, text, in_name);
            }
            parts[index].text = encoded;
        }
        is_doubtful
    }
}

/// Appends a name or a password. If it may have been written for a URL, only its `invalid` characters are encoded.
/// Returns whether it is doubtful.
fn push_encoded(out: &mut String, text: &str, invalid: &'static AsciiSet) -> bool {
    if !may_be_encoded(text) {
        out.extend(utf8_percent_encode(text, &RESERVED));
        return false;
    }

    let start = out.len();
    out.extend(utf8_percent_encode(text, invalid));
    let is_half_encoded = text.contains('%') && out[start..] != *text;
    let encodes_a_letter = |(at, _): (usize, &str)| {
        percent_decode_str(&text[at..]).next().is_some_and(|byte| byte.is_ascii_alphanumeric())
    };
    is_half_encoded || text.match_indices('%').any(encodes_a_letter)
}

/// Whether a URL would not carry `password` as it is, because it has codes and is taken for encoded.
pub fn looks_encoded(password: &str) -> bool {
    password.contains('%') && may_be_encoded(password)
}

/// Whether `text` has no character that ends an authority, and each of its `%` begins the code of printable text.
fn may_be_encoded(text: &str) -> bool {
    let begins_with_code = |rest: &str| {
        rest.as_bytes().first_chunk::<2>().is_some_and(|code| code.iter().all(u8::is_ascii_hexdigit))
    };
    if text.contains(['/', '?', '#']) || !text.split('%').skip(1).all(begins_with_code) {
        return false;
    }

    let decoded = Zeroizing::new(Cow::from(percent_decode_str(text)).into_owned());
    str::from_utf8(&decoded).is_ok_and(|decoded| !decoded.contains(char::is_control))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Splits a text in which each value stands between `<` and `>`.
    fn parts_of(text: &str) -> Vec<Part> {
        let part = |(index, text): (usize, &str)| {
            if index.is_multiple_of(2) { Part::literal(text) } else { Part::value(text) }
        };
        text.split(['<', '>']).enumerate().map(part).collect()
    }

    fn expanded(text: &str) -> String {
        let mut parts = parts_of(text);
        encode(&mut parts);
        parts.iter().map(|part| part.text.as_str()).collect()
    }

    #[test]
    fn what_would_break_a_url_is_encoded() {
        for (text, expected) in [
            ("pg://app:<q8Zk/3LmT+x9==>@db/x", "pg://app:q8Zk%2F3LmT%2Bx9%3D%3D@db/x"),
            ("pg://app:<p@ss>@<db>:<5432>/<a/b>", "pg://app:p%40ss@db:5432/a/b"),
            ("pg://<a:b>:<100%>@db", "pg://a%3Ab:100%25@db"),
            ("pg://app:<a%c3b>@db", "pg://app:a%25c3b@db"),
            ("pg://app:<a%00b>@db", "pg://app:a%2500b@db"),
            ("pg://app:<a%40b/c>@db", "pg://app:a%2540b%2Fc@db"),
            ("pg://app:<a%40b^ ü>@db", "pg://app:a%40b%5E%20%C3%BC@db"),
            ("pg://app:<a.b/c>@db", "pg://app:a.b%2Fc@db"),
            ("pg://app@server:<a#b>@db", "pg://app@server:a%23b@db"),
            ("pg://<first.last:a/b:c>@db:5432", "pg://first.last:a%2Fb%3Ac@db:5432"),
            ("redis://:</a><?b>@cache", "redis://:%2Fa%3Fb@cache"),
            ("<pg>://app:<x://y>@db", "pg://app:x%3A%2F%2Fy@db"),
            ("<pg://app>:<a/b>@db", "pg://app:a%2Fb@db"),
            ("git+https://</a>@<example.com/r>@main", "git+https://%2Fa@example.com/r@main"),
            ("mongodb+srv://app:<a+b:c=>@db", "mongodb+srv://app:a%2Bb%3Ac=@db"),
            (
                "jdbc:pg://<db>/x?user=u&password=<a&b+c#d>&ssl=<a+b>",
                "jdbc:pg://db/x?user=u&password=a%26b%2Bc%23d&ssl=a+b",
            ),
            ("<jdbc:pg://db/x>?password=<a+b=>", "jdbc:pg://db/x?password=a%2Bb="),
            ("a://u:<1/>@h,b://u:<2/>@h <3/>", "a://u:1%2F@h,b://u:2%2F@h 3/"),
        ] {
            assert_eq!(expanded(text), expected);
        }
    }

    #[test]
    fn what_works_stays_as_it_is() {
        for text in [
            "pg://app:<a+b:c=!$&'()*,;-._~>@db",
            "pg://app:<p%40ss%2f%C3%BC>@db",
            "pg://<app:p%40ss:word>@db:5432/x",
            "pg://<app:pass@db:5432>/x",
            "<pg://app:pass@db/x>?user=a@b",
            "https://<example.com>/<a/b>@v1",
            "https://<example.com></a/b>@v1",
            "git+https://<example.com:8443/a/b.git>@main",
            "docker://<library/nginx>@sha256:00",
            "jdbc:sqlserver://<db>:1433;password=<a/b>;user=app@server",
            "app:<a/b>@tcp(db)/x",
            "jdbc:pg://db/x?password=<a/b@c>",
            "jdbc:pg://db/x?password=<a%26b>",
            "host=db&password=<a+b>",
            "http://<[::1]>:80 mail:<a/b>@example.com",
        ] {
            assert_eq!(expanded(text), text.replace(['<', '>'], ""));
        }
    }

    #[test]
    fn only_codes_that_no_encoder_writes_are_doubtful() {
        let is_doubtful = |password: &str| encode(&mut parts_of(&format!("pg://app:<{password}>@db")));
        for password in ["ab%41c", "%37", "a%40b^"] {
            assert!(is_doubtful(password), "{password}");
        }
        for password in ["p%40ss%2f%C3%BC%7E", "ab%2541c", "ab%41c/", "100%", "a^b"] {
            assert!(!is_doubtful(password), "{password}");
        }
    }

    #[test]
    fn a_password_with_any_character_is_decoded_to_itself() {
        for character in (' '..='~').filter(|character| !"<>".contains(*character)).chain(['\n', 'é']) {
            let password = format!("x{character}y");
            let url = expanded(&format!("pg://app:<{password}>@db"));
            let sent = url.strip_prefix("pg://app:").unwrap().strip_suffix("@db").unwrap();
            assert!(!sent.contains(['/', '?', '#', '@', '[', ']', ' ', '\\', '\n']), "{url}");
            assert_eq!(percent_decode_str(sent).decode_utf8().unwrap(), password);
        }
    }
}
