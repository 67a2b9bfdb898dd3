//! Decides what is secret in a value. When in doubt it is secret, because a needless mask does little harm.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::ordinary::{MASKED_BYTES_MIN, is_meant_secret, is_setting, is_short_and_ordinary};

/// Maximum number of times that a text is unpacked. JSON inside Base64 is unpacked twice.
const DEPTH_MAX: usize = 6;
/// A shorter text is not treated as Base64.
const BASE64_BYTES_MIN: usize = 16;
/// A longer word in an address is taken for a key.
const WORD_BYTES_MAX: usize = 15;

/// Returns the texts in the variable `name` that are secret by themselves: the value or its lines, the strings in its JSON,
/// or the password in its URL. No text has a line break. The list is empty if the value is harmless or too short.
pub fn hidden_parts(name: &str, value: &str) -> Vec<Zeroizing<String>> {
    let mut parts = Parts(Vec::new());
    parts.add_text(name, value, 0);
    parts.0.sort_unstable_by(|one, other| one.as_str().cmp(other));
    parts.0.dedup();
    parts.0
}

struct Parts(Vec<Zeroizing<String>>);

impl Parts {
    fn add(&mut self, text: &str) {
        let lines = text.split(['\r', '\n']).map(str::trim).filter(|line| line.len() >= MASKED_BYTES_MIN);
        self.0.extend(lines.map(|line| Zeroizing::new(line.to_owned())));
    }

    fn add_text(&mut self, name: &str, text: &str, depth: usize) {
        let text = text.trim();
        if depth > DEPTH_MAX {
            self.add(text);
        } else if let Ok(json @ (Value::Object(_) | Value::Array(_))) = serde_json::from_str(text) {
            self.add_json(name, &json, depth + 1);
        } else if text.contains(['\r', '\n']) {
            self.add_lines(name, text, depth + 1);
        } else if let Some((scheme, rest)) = text.split_once("://")
            && is_plain(&scheme.replace('+', "-"))
            && !text.contains(char::is_whitespace)
        {
            self.add_url(name, rest);
        } else if !is_harmless(name, text) {
            self.add_line(name, text, depth);
        }
    }

    fn add_json(&mut self, name: &str, json: &Value, depth: usize) {
        match json {
            Value::String(text) => self.add_text(name, text, depth),
            Value::Number(number) => self.add_text(name, &number.to_string(), depth),
            Value::Array(items) => {
                for item in items {
                    self.add_json(name, item, depth);
                }
            }
            Value::Object(members) => {
                for (member, item) in members {
                    // An object may have tokens as its keys.
                    if !is_field_name(member) {
                        self.add_text("", member, depth);
                    }
                    self.add_json(inner_name(name, member), item, depth);
                }
            }
            Value::Null | Value::Bool(_) => {}
        }
    }

    /// Adds each line by itself, because a log may put a prefix before each. PEM's BEGIN and END lines are the same for
    /// all keys.
    fn add_lines(&mut self, name: &str, text: &str, depth: usize) {
        let is_pem_frame = |line: &str| line.starts_with("-----") && line.matches("-----").count() == 2;
        for line in text.split(['\r', '\n']).map(str::trim).filter(|line| !is_pem_frame(line)) {
            let setting = line.split_once(": ").or_else(|| line.split_once('='));
            match setting.filter(|(field, value)| is_field_name(field.trim()) && value.len() > 1) {
                Some((field, value)) => {
                    self.add_text(inner_name(name, field), value.trim().trim_matches(['"', '\'']), depth);
                }
                None => self.add_text(name, line, depth),
            }
        }
    }

    /// Adds a secret line, and the secrets within it that are too short to be found as its fragments, or are encoded.
    fn add_line(&mut self, name: &str, text: &str, depth: usize) {
        self.add(text);
        for (field, value) in text.split(['&', ';', ' ']).filter_map(|pair| pair.split_once('=')) {
            if is_field_name(field) && is_meant_secret(field) && !is_short_and_ordinary(field, value) {
                self.add(value);
            }
        }

        if text.len() >= BASE64_BYTES_MIN
            && let Ok(bytes) = STANDARD.decode(text).map(Zeroizing::new)
            && let Ok(decoded) = str::from_utf8(&bytes)
        {
            self.add_text(name, decoded, depth + 1);
        }
    }

    /// Adds the credentials of a URL, which `rest` has without its scheme.
    fn add_url(&mut self, name: &str, rest: &str) {
        let Some((login, address)) = rest.rsplit_once('@') else { return self.add_address(name, rest) };
        self.add_address(name, address);
        // Either the password has a sign that it should have escaped, or the `@` is in the path or the query.
        if login.contains(['/', '?', ';']) {
            self.add_address(name, rest);
        }

        // A token can stand in the user's place.
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        if !is_plain(user) && (password.is_empty() || user.len() > WORD_BYTES_MAX) {
            self.add(user);
        }
        if !is_short_and_ordinary("password", password) {
            self.add_escaped(password);
        } else if !password.is_empty() {
            // Such a password may occur in any text, so it is hidden only together with its user.
            self.add(&rest[..=login.len()]);
        }
    }

    /// Adds what may be a key in the host, path and query of a URL.
    fn add_address(&mut self, name: &str, address: &str) {
        let (location, query) = address.split_once(['?', ';', '#']).unwrap_or((address, ""));
        let (host, mut path) = location.split_once('/').unwrap_or((location, ""));
        for label in host.split(['.', ':', ',']).filter(|label| !is_plain(label)) {
            self.add(label);
        }

        // The path of a webhook is its credential, even if somebody has made it of words.
        let name = name.to_ascii_lowercase();
        if !name.contains("hook") && !name.contains("secret") {
            let plain = path.split_inclusive('/').take_while(|segment| is_plain(segment));
            path = &path[plain.map(str::len).sum::<usize>()..];
        }
        self.add_escaped(path);

        for pair in query.split(['&', ';', '#']) {
            let (field, value) =
                pair.split_once('=').filter(|(field, _)| is_field_name(field)).unwrap_or(("", pair));
            if (is_meant_secret(field) || !is_plain(value)) && !is_short_and_ordinary(field, value) {
                self.add_escaped(value);
            }
        }
    }

    /// Adds a part of a URL as it stands there, and as a program gets it.
    fn add_escaped(&mut self, text: &str) {
        self.add(text);
        self.add(&Zeroizing::new(percent_decode_str(text).decode_utf8_lossy().into_owned()));
    }
}

/// Returns the name by which to judge a field within a value. The fields of a secret are secret, except for settings.
fn inner_name<'n>(outer: &'n str, field: &'n str) -> &'n str {
    if is_meant_secret(outer) && !is_setting(field) { outer } else { field }
}

/// Whether a line is left readable: a short ordinary value, or a setting or an address that has nothing like a key in it.
fn is_harmless(name: &str, text: &str) -> bool {
    let top_domain = text.split(':').next().and_then(|host| host.rsplit_once('.')).map(|(_, last)| last);
    let is_host = top_domain.is_some_and(|last| last.len() <= 3 || matches!(last, "internal" | "local"));
    let is_address = !text.contains(' ') && (is_host || text.contains('/'));
    // A login without a scheme, such as `app:sunshine@db/shop`, is made of words too.
    let is_login = text.split_once('@').is_some_and(|(before, _)| before.contains(':'));
    is_short_and_ordinary(name, text)
        || (is_plain(text) && !is_login && !is_meant_secret(name) && (is_setting(name) || is_address))
}

/// Whether `text` is made of words and small numbers, as hosts, paths and the names of images are.
fn is_plain(text: &str) -> bool {
    let is_plain_word = |word: &str| {
        let letters = word.trim_end_matches(|sign: char| sign.is_ascii_digit());
        let digits = word.len() - letters.len();
        let rest = letters.trim_prefix(|sign: char| sign.is_ascii_uppercase());
        let is_word = word.len() <= WORD_BYTES_MAX && rest.bytes().all(|byte| byte.is_ascii_lowercase());
        let is_abbreviation = word.len() <= 3 && word.bytes().all(|byte| byte.is_ascii_alphanumeric());
        is_abbreviation || (is_word && digits <= if letters.is_empty() { 5 } else { 2 })
    };
    text.split(['-', '_', '.', '/', ':', '@', '~', ',', ' ']).all(is_plain_word)
}

/// Whether `text` looks like the name of a field, such as `client_id`, `apiKey` or `DB_HOST`, and not like a key.
fn is_field_name(text: &str) -> bool {
    let humps = text
        .as_bytes()
        .windows(2)
        .filter(|pair| pair[0].is_ascii_lowercase() && pair[1].is_ascii_uppercase());
    humps.count() * 5 <= text.len() && is_plain(&text.to_ascii_lowercase())
}
