//! Shortens records that are longer than a device can take, by leaving out their long values.
//! Otherwise a client could keep a request out of the audit log by sending much along with it.

use std::borrow::Cow;

use super::json::each_member;
use super::write::{OMITTED, member, object, raw};

/// Longest value of a member that is not shortened, in bytes.
const VALUE_BYTES_MAX: usize = 512;
const OMITTED_FROM_LIST: &[u8] = b"[\"omitted\"]";

/// Returns the record with its long texts cut, and `omitted` in place of long lists and objects.
pub fn shortened(record: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    object(&mut out, |out| {
        for (name, value) in each_member(record) {
            if !value.starts_with(b"{") {
                write_shortened(name, value, out);
                continue;
            }

            // An object such as `request` or `auth` has many members of its own, which are shortened one by
            // one.
            let mut part = Vec::new();
            object(&mut part, |part| {
                each_member(value).for_each(|(name, value)| write_shortened(name, value, part))
            });
            raw(&text(name), &part, out);
        }
    });
    out
}

fn write_shortened(name: &[u8], json: &[u8], out: &mut Vec<u8>) {
    let name = text(name);
    match json.first() {
        _ if json.len() <= VALUE_BYTES_MAX => raw(&name, json, out),
        Some(b'{') => raw(&name, OMITTED, out),
        Some(b'[') => raw(&name, OMITTED_FROM_LIST, out),
        _ => {
            // Measure the decoded text, so that the length of JSON's escapes does not count.
            let whole = serde_json::from_slice::<String>(json).unwrap_or_default();
            let begin = &whole[..whole.floor_char_boundary(VALUE_BYTES_MAX)];
            let more = if begin.len() < whole.len() { "..." } else { "" };
            member(&name, &format!("{begin}{more}"), out);
        }
    }
}

/// Converts a member's name to text. The name is already escaped.
fn text(name: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(name)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn a_record_tells_who_asked_for_what_however_much_was_sent_with_it() {
        let deep = format!("{}{}", "[".repeat(10_000), "]".repeat(10_000));
        let long = "ü".repeat(100_000);
        let record = format!(
            r#"{{"type":"request","auth":{{"accessor":"a","policies":["{long}"]}},
                "request":{{"id":"1","path":"secret/{long}","data":{{"x":{deep}}},"remote_port":1}},"error":"{long}"}}"#
        );
        let short = shortened(record.as_bytes());
        assert!(short.len() < 4_096 && short.ends_with(b"}"));
        let short: Value = serde_json::from_slice(&short).unwrap();
        assert_eq!(short["type"], "request");
        assert_eq!(short["auth"], json!({ "accessor": "a", "policies": ["omitted"] }));
        assert_eq!(short["request"]["data"], json!({ "omitted": true }));
        assert_eq!((&short["request"]["id"], &short["request"]["remote_port"]), (&json!("1"), &json!(1)));
        assert!(short["request"]["path"].as_str().unwrap().starts_with("secret/ü"));
    }
}
