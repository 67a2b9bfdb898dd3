//! Parses a `connection_url`, which is a URL, a data source name of Go's MySQL driver, or PostgreSQL's list
//! of `name=value`.
//!
//! General URL parsers reject many of these, such as URLs with several hosts.

use std::ops::Range;

use percent_encoding::percent_decode_str;
use zeroize::Zeroizing;

/// Shown in the place of a password.
const MASK: &str = "xxxxx";
/// Parameters whose values are secret.
const SECRET: [&str; 3] = ["password", "sslpassword", "tlsCertificateKeyFilePassword"];
/// The parameters that the library for PostgreSQL reads by itself.
pub const POSTGRESQL_PARAMETERS: [&str; 16] = [
    "user",
    "password",
    "dbname",
    "application_name",
    "sslnegotiation",
    "host",
    "hostaddr",
    "port",
    "connect_timeout",
    "tcp_user_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_retries",
    "channel_binding",
    "load_balance_hosts",
];

pub struct ConnectionUrl<'a> {
    text: &'a str,
    /// The text before the parameters. Empty for a list of `name=value`.
    base: &'a str,
    pub parameters: Vec<Parameter<'a>>,
}

pub struct Parameter<'a> {
    pub name: &'a str,
    /// The value, with quotes and escapes removed.
    pub value: Zeroizing<String>,
    /// Name and value as they were written.
    pub written: &'a str,
    value_at: Range<usize>,
}

impl Parameter<'_> {
    pub fn is_one_of(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.name.eq_ignore_ascii_case(name))
    }
}

impl<'a> ConnectionUrl<'a> {
    pub fn parse(text: &'a str) -> Self {
        if begins_with_parameter(text) {
            return Self { text, base: "", parameters: parse_list(text) };
        }

        // A password may contain a question mark, so the query starts at the first one that a parameter
        // follows.
        let mut marks = text.match_indices('?').map(|(at, _)| at);
        let Some(mark) = marks.find(|at| begins_with_parameter(text[at + 1..].trim_start_matches('&')))
        else {
            return Self { text, base: text.trim_end_matches('?'), parameters: Vec::new() };
        };

        let mut parameters = Vec::new();
        let mut start = mark + 1;
        for written in text[start..].split('&') {
            let end = start + written.len();
            if !written.is_empty() {
                let (name, encoded) = written.split_once('=').unwrap_or((written, ""));
                let value = percent_decode(&Zeroizing::new(encoded.replace('+', " ")));
                parameters.push(Parameter { name, value, written, value_at: end - encoded.len()..end });
            }
            start = end + 1;
        }
        Self { text, base: &text[..mark], parameters }
    }

    /// Whether the text is a list of `name=value`, and not a URL.
    pub fn is_list(&self) -> bool {
        self.base.is_empty()
    }

    /// Returns the text with its parameters replaced by `parameters`, which are inserted as they are written.
    pub fn with(&self, parameters: &[&str]) -> Zeroizing<String> {
        Zeroizing::new(match (self.base, parameters) {
            (base, []) => base.to_owned(),
            ("", _) => parameters.join(" "),
            (base, _) => {
                let has_path = base.split_once("://").is_none_or(|(_, rest)| rest.contains('/'));
                let query = Zeroizing::new(parameters.join("&"));
                format!("{base}{}?{}", if has_path { "" } else { "/" }, query.as_str())
            }
        })
    }

    /// Returns the byte ranges of the user and the password that precede the host.
    fn credentials_at(&self) -> Option<(Range<usize>, Range<usize>)> {
        if self.is_list() {
            return None;
        }

        // A data source name has no scheme, and its password may contain what looks like a query.
        let (from, within) = match self.base.find("://") {
            Some(scheme) => (scheme + "://".len(), self.base),
            None => (0, self.text),
        };
        let end = within.rfind('@').filter(|end| *end >= from)?;
        Some(match within[from..end].find(':') {
            Some(colon) => (from..from + colon, from + colon + 1..end),
            None => (from..end, end..end),
        })
    }

    /// Returns the decoded user and password that precede the host. Each is empty if it is missing.
    pub fn credentials(&self) -> (String, Zeroizing<String>) {
        let (user, password) = self.credentials_at().unwrap_or_default();
        (percent_decode(&self.text[user]).to_string(), percent_decode(&self.text[password]))
    }

    /// Returns the byte ranges of all passwords, in order. The placeholder `{{password}}` does not count as
    /// one.
    fn passwords_at(&self) -> Vec<Range<usize>> {
        let before_host = self.credentials_at().map(|(_, password)| password);

        // A parameter that begins inside that password is a part of it.
        let end = before_host.as_ref().map_or(0, |password| password.end);
        let secret_parameters = self.parameters.iter().filter(|parameter| parameter.is_one_of(&SECRET));
        let in_parameters =
            secret_parameters.map(|parameter| parameter.value_at.clone()).filter(|at| at.start >= end);

        let is_password =
            |at: &Range<usize>| !["", "{{password}}"].contains(&self.text[at.clone()].trim_matches('\''));
        before_host.into_iter().chain(in_parameters).filter(is_password).collect()
    }

    pub fn has_password(&self) -> bool {
        !self.passwords_at().is_empty()
    }

    /// Returns the text with its passwords masked, for showing to operators.
    pub fn without_passwords(&self) -> String {
        let mut shown = String::new();
        let mut from = 0;
        for password in self.passwords_at() {
            shown.extend([&self.text[from..password.start], MASK]);
            from = password.end;
        }
        shown + &self.text[from..]
    }

    /// Whether the URL makes a node log in with a private key from the node's own files.
    pub fn names_key_file(&self) -> bool {
        // MongoDB's driver parses the URL itself, so look for its parameter anywhere in the text, and in any
        // case.
        Zeroizing::new(self.text.to_lowercase()).contains("tlscertificatekeyfile")
            || self.parameters.iter().any(|parameter| parameter.name == "sslkey")
    }
}

fn percent_decode(text: &str) -> Zeroizing<String> {
    Zeroizing::new(percent_decode_str(text).decode_utf8_lossy().into_owned())
}

fn begins_with_parameter(text: &str) -> bool {
    let is_in_name = |character: char| character.is_ascii_alphanumeric() || "_.".contains(character);
    text.split_once('=')
        .is_some_and(|(name, _)| !name.trim().is_empty() && name.trim().chars().all(is_in_name))
}

/// Parses a list of parameters such as `host=a password='b c'`.
fn parse_list(text: &str) -> Vec<Parameter<'_>> {
    let mut parameters = Vec::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (name, after) = rest.split_once('=').unwrap_or((rest, ""));
        let after = after.trim_start();
        let (value, length) = read_list_value(after);

        let value_from = text.len() - after.len();
        let written = &rest[..rest.len() - after.len() + length];
        parameters.push(Parameter {
            name: name.trim(),
            value,
            written,
            value_at: value_from..value_from + length,
        });
        rest = after[length..].trim_start();
    }
    parameters
}

/// Reads the value at the start of `text`. Returns the value without quotes and escapes, and the number of
/// bytes that it takes in `text`.
///
/// The value ends at its closing quote, or without quotes at whitespace. A backslash escapes the next
/// character.
fn read_list_value(text: &str) -> (Zeroizing<String>, usize) {
    let is_quoted = text.starts_with('\'');
    let mut value = Zeroizing::new(String::new());
    let mut characters = text.char_indices().skip(usize::from(is_quoted));
    while let Some((at, character)) = characters.next() {
        if is_quoted && character == '\'' {
            return (value, at + 1);
        }
        if !is_quoted && character.is_whitespace() {
            return (value, at);
        }

        if character != '\\' {
            value.push(character);
        } else if let Some((_, escaped)) = characters.next() {
            value.push(escaped);
        }
    }
    (value, text.len())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn no_form_shows_a_password() {
        for shown in [
            "postgresql://u:xxxxx@h:5432/d?sslmode=disable",
            "postgresql://u:xxxxx@a:1,b:2/d",
            "mongodb://u:xxxxx@a:1,b:2/?replicaSet=r&appName=a@b",
            "u:xxxxx@tcp(h:3306)/d?tls=true",
            "valkey://:xxxxx@h",
        ] {
            for password in ["secret", "s@c?r:t/"] {
                assert_eq!(ConnectionUrl::parse(&shown.replace(MASK, password)).without_passwords(), shown);
            }
        }
        for (url, shown) in [
            ("postgresql://h:1/d?password=a%20b&user=u", "postgresql://h:1/d?password=xxxxx&user=u"),
            (r"host=h password = 'a \' b' user=u@x", "host=h password = xxxxx user=u@x"),
        ] {
            assert_eq!(ConnectionUrl::parse(url).without_passwords(), shown);
        }
        for url in
            ["{{username}}:{{password}}@tcp(h)/", "host=h password='{{password}}'", "postgresql://u@h:1/d"]
        {
            assert!(!ConnectionUrl::parse(url).has_password(), "{url}");
        }
    }

    #[test]
    fn parameters_are_read_and_can_be_left_out() {
        for (url, left) in
            [("postgresql://h?a=x%2Fy+z&b=1", "postgresql://h/?b=1"), (" a='x/y z'\nb=1 ", "b=1")]
        {
            let url = ConnectionUrl::parse(url);
            assert_eq!((url.parameters[0].name, url.parameters[0].value.as_str()), ("a", "x/y z"));
            assert_eq!(url.with(&[url.parameters[1].written]).as_str(), left);
        }
    }

    proptest! {
        #[test]
        fn any_text_can_be_shown(text in r"(password|://|[a=?&@:' \\ä%]){0,14}") {
            let url = ConnectionUrl::parse(&text);
            url.credentials();
            prop_assert!(url.has_password() || url.without_passwords() == text);
            prop_assert!(!url.has_password() || url.without_passwords().contains(MASK));
        }
    }
}
