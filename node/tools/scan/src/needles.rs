//! Derives the byte strings to search for from a field: its text, and the parts that can leak by themselves,
//! such as the password in a URL.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::ordinary::{is_ordinary, is_varied};
use crate::quoting;

/// Maximum number of times that a text is unpacked. JSON inside Base64 is unpacked twice.
const DEPTH_MAX: usize = 4;
/// A shorter text is not treated as Base64.
const BASE64_BYTES_MIN: usize = 24;
const PEM_BEGIN: &str = "-----BEGIN ";

/// Returns the needles for the field `name`. The list is empty if the value is short or ordinary.
pub fn for_field(name: &str, value: &Value) -> Vec<Zeroizing<Vec<u8>>> {
    let mut needles = Needles(Vec::new());
    needles.add_value(name, value, 0);
    needles.0.sort_unstable_by(|one, other| one[..].cmp(&other[..]));
    needles.0.dedup();
    needles.0
}

/// Returns the password in `scheme://user:password@host`, as it is written there.
pub fn url_password(text: &str) -> Option<&str> {
    let (user, _) = text.split_once("://")?.1.rsplit_once('@')?;
    Some(user.split_once(':')?.1)
}

struct Needles(Vec<Zeroizing<Vec<u8>>>);

impl Needles {
    fn add(&mut self, bytes: impl Into<Vec<u8>>) {
        let bytes = Zeroizing::new(bytes.into());
        if is_varied(&bytes) {
            self.0.push(bytes);
        }
    }

    fn add_value(&mut self, name: &str, value: &Value, depth: usize) {
        match value {
            Value::String(text) => self.add_text(name, text, depth),
            Value::Number(number) => self.add_text(name, &number.to_string(), depth),
            Value::Array(items) => {
                for item in items {
                    self.add_value(name, item, depth);
                }
            }
            Value::Object(members) => {
                for (name, item) in members {
                    self.add_value(name, item, depth);
                }
            }
            Value::Null | Value::Bool(_) => {}
        }
    }

    fn add_text(&mut self, name: &str, text: &str, depth: usize) {
        let text = text.trim();
        if depth > DEPTH_MAX {
            return;
        }
        if let Ok(nested @ (Value::Object(_) | Value::Array(_))) = serde_json::from_str::<Value>(text) {
            self.add_value(name, &nested, depth + 1);
        } else if text.contains('\n') || text.starts_with(PEM_BEGIN) {
            self.add_lines(name, text, depth);
        } else {
            self.add_line(name, text, depth);
        }
    }

    /// Adds the needles of a text with several lines. Its PEM blocks and settings each become needles,
    /// because a file is often indented or changed when it is pasted.
    fn add_lines(&mut self, name: &str, text: &str, depth: usize) {
        let mut parts = text.split(PEM_BEGIN);
        // The pieces of the text before, between and after its PEM blocks.
        let mut outside = Vec::from_iter(parts.next());
        if !text.contains(PEM_BEGIN) && !is_ordinary(name, text) {
            self.add(text);
        }

        for part in parts {
            let (block, after) = part.split_once("-----END ").unwrap_or((part, ""));
            outside.extend(after.split_once("-----").map(|(_, rest)| rest));
            let (label, body) = block.split_once("-----").unwrap_or_default();
            let is_public = ["CERTIFICATE", "PUBLIC", "PARAMETERS"].iter().any(|word| label.contains(word));
            if !is_public {
                self.add(body.trim());
                // Add the decoded key as a whole, not line by line, because different keys can have the same
                // first lines.
                let lines = Zeroizing::new(body.replace("\\n", "\n"));
                let lines = lines.lines().filter(|line| !line.contains(':') && !line.starts_with('='));
                let digits = Zeroizing::new(lines.flat_map(str::split_whitespace).collect::<String>());
                self.add(STANDARD.decode(&*digits).unwrap_or_default());
            }
        }

        for line in outside.into_iter().flat_map(str::lines) {
            let setting = line.split_once(": ").or_else(|| line.split_once('='));
            let (name, value) = setting.filter(|(_, value)| value.len() > 1).unwrap_or(("", line));
            self.add_text(name, value.trim().trim_matches(['"', '\'', ',']), depth + 1);
        }
    }

    fn add_line(&mut self, name: &str, text: &str, depth: usize) {
        // Add embedded passwords, as in `user:password@host` and `?password=` in a URL, and `;Password=` in a
        // connection string.
        let user = text.split_once("://").and_then(|(_, rest)| rest.rsplit_once('@'));
        let password = url_password(text).map(|password| ("password", password));
        let parameters = text.split(['?', '&', ';', ' ']).skip(1).filter_map(|pair| pair.split_once('='));
        for (name, part) in password.into_iter().chain(parameters) {
            self.add_text(name, &percent_decode_str(part).decode_utf8_lossy(), depth + 1);
        }

        // Together with its user and host, even a weak password is worth reporting, unless the host is the
        // developer's own machine.
        let is_remote =
            |host: &str| host.contains('.') && !host.starts_with("127.") && !host.starts_with("localhost");
        let is_login = password.is_some_and(|(_, password)| !password.contains("${"))
            && user.is_some_and(|(_, host)| is_remote(host));
        if !is_login && is_ordinary(name, text) {
            return;
        }

        if text.len() >= BASE64_BYTES_MIN
            && let Ok(bytes) = STANDARD.decode(text).map(Zeroizing::new)
        {
            match str::from_utf8(&bytes) {
                Ok(pem) if pem.starts_with(PEM_BEGIN) => return self.add_text(name, pem, depth + 1),
                Ok(decoded) => self.add_text(name, decoded, depth + 1),
                Err(_) => self.add(&bytes[..]),
            }
        }

        self.add(text);
        // Add the spelling of a web form. The search cannot decode `+` in the file, where it may be a real
        // plus.
        self.add(text.replace(' ', "+"));
        // Add the JSON-escaped spelling, to find JSON inside Base64 and JSON inside JSON.
        self.add(text.replace('\\', "\\\\").replace('"', "\\\""));
        // Add the spellings that `conclave env` prints.
        self.add(quoting::escape_for_sh(text));
        self.add(quoting::escape_for_compose(text));
        self.add(quoting::escape_for_powershell(text));
    }
}
