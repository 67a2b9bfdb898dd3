//! Keyed hashes, which stand for secrets in the audit log: equal values have equal hashes, and
//! nothing else is revealed.
//!
//! JSON is rewritten as it is read, without a tree of values in between: every string that is a value is replaced,
//! unless it is a time or its member is exempt from hashing. Names of members, numbers, `true`, `false` and `null`
//! stay, as in Vault's records. Text that is not understood is refused and never copied.

use std::fmt;
use std::sync::Arc;

use conclave_kernel::Barrier;
use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha256;

use super::caller::{Caller, CallerFields, Callers};
use super::json::{Scanner, Token};
use super::reads::Reads;
use super::words::Words;

/// The start of every hash, as in Vault's records, with the opening quote.
const PREFIX: &[u8] = b"\"hmac-sha256:";
/// A hash as it stands in the audit log: a JSON string, with two digits for each of 32 bytes.
pub(super) type QuotedHash = [u8; PREFIX.len() + 2 * 32 + 1];

/// The key of one device's hashes.
pub struct Salt {
    key: Hmac<Sha256>,
    /// The hash of the empty string, which is common: each version of a secret has one for a timestamp that
    /// is not set.
    empty_hash: QuotedHash,
    words: Words,
    callers: Callers,
    pub(super) reads: Reads,
}

/// The kind of text that is hashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Texts {
    /// Secrets. Nothing may depend on their content, not even timing.
    Secrets,
    /// Valid tokens, their accessors, and their properties. These texts are repeated often, and their hashes may be
    /// cached: tokens and accessors cannot be guessed, and most properties are recorded in clear too.
    OfTokens,
}

impl fmt::Debug for Salt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Salt")
    }
}

/// JSON that cannot be rewritten: it is not well formed, or its record would be too long.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NotRewritten;

impl Salt {
    pub fn of_device(barrier: &Barrier, name: &str) -> Self {
        Self::new(&*barrier.audit_key(name))
    }

    pub fn new(key: &[u8]) -> Self {
        let words = Words::new(key);
        let reads = Reads::new(key);
        let key = Hmac::new_from_slice(key).expect("HMAC takes keys of any length");
        Self { empty_hash: quoted_hash(&key, ""), key, words, callers: Callers::default(), reads }
    }

    /// The members that describe the caller whose token is `token`.
    pub(super) fn caller_fields(&self, token: &str, caller: &Caller<'_>) -> Arc<CallerFields> {
        self.callers.caller_fields(self, token, caller)
    }

    /// Returns the hash that stands for `text` in the audit log, without quotes.
    pub fn hash(&self, text: &str) -> String {
        let quoted = self.hash_quoted(text);
        String::from_utf8_lossy(&quoted[1..quoted.len() - 1]).into_owned()
    }

    /// Appends `text`'s hash as a JSON string.
    pub(super) fn write_hash(&self, text: &str, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.hash_quoted(text));
    }

    /// Appends `text`'s hash like `write_hash`, but from the cache if this kind of text may be cached.
    pub(super) fn write_text(&self, texts: Texts, text: &str, out: &mut Vec<u8>) {
        match texts {
            // The hash of the empty text is precomputed, and needs no cache.
            Texts::OfTokens if !text.is_empty() => {
                out.extend_from_slice(&self.words.get_or_hash(text, |text| self.hash_quoted(text)));
            }
            _ => self.write_hash(text, out),
        }
    }

    /// Appends a string value. A time is written in clear, so that a reader of the audit log can follow it. Any
    /// other string is hashed.
    pub(super) fn write_value(&self, texts: Texts, text: &str, out: &mut Vec<u8>) {
        if !is_time(text) {
            return self.write_text(texts, text, out);
        }
        out.push(b'"');
        out.extend_from_slice(text.as_bytes());
        out.push(b'"');
    }

    fn hash_quoted(&self, text: &str) -> QuotedHash {
        if text.is_empty() { self.empty_hash } else { quoted_hash(&self.key, text) }
    }

    /// Appends `json` with every string value replaced by its hash, except in the members of the outermost
    /// object that `plain` names. At most `max_bytes` are appended.
    ///
    /// # Errors
    /// `NotRewritten`: the JSON is malformed or too long. `out` is left as it was.
    pub(super) fn rewrite(
        &self,
        texts: Texts,
        json: &[u8],
        plain: &[String],
        max_bytes: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), NotRewritten> {
        let begin = out.len();
        let done = self.try_rewrite(texts, json, plain, begin + max_bytes, out);
        if done.is_err() {
            out.truncate(begin);
        }
        done
    }

    fn try_rewrite(
        &self,
        texts: Texts,
        json: &[u8],
        plain: &[String],
        limit: usize,
        out: &mut Vec<u8>,
    ) -> Result<(), NotRewritten> {
        let mut scanner = Scanner::new(json)?;
        let mut is_plain = false;

        // Parts that stay as they are are copied in one piece, up to the next hash or whitespace.
        let mut kept_from = 0;
        let mut end = 0;
        while let Some(token) = scanner.next()? {
            let begin = scanner.begin();
            if begin != end {
                copy(&json[kept_from..end], limit, out)?;
                kept_from = begin;
            }
            end = scanner.end();

            match token {
                Token::Name if !plain.is_empty() && scanner.depth() == 1 => {
                    let name = scanner.decoded()?;
                    is_plain = plain.iter().any(|plain| *plain == name);
                }
                Token::Text if is_plain => {
                    scanner.decoded()?;
                }
                Token::Text => {
                    copy(&json[kept_from..begin], limit, out)?;
                    self.write_value(texts, &scanner.decoded()?, out);
                    kept_from = end;
                }
                Token::Mark(_) | Token::Name | Token::Plain => {}
            }
        }

        copy(&json[kept_from..end], limit, out)
    }
}

/// Appends `json`, unless `out` would be longer than `limit` then.
fn copy(json: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), NotRewritten> {
    if out.len() + json.len() > limit {
        return Err(NotRewritten);
    }
    out.extend_from_slice(json);
    Ok(())
}

fn quoted_hash(key: &Hmac<Sha256>, text: &str) -> QuotedHash {
    let mut quoted = [b'"'; size_of::<QuotedHash>()];
    let (prefix, digits) = quoted.split_at_mut(PREFIX.len());
    prefix.copy_from_slice(PREFIX);
    let end = digits.len() - 1;
    let hash = key.clone().chain_update(text).finalize().into_bytes();
    const_hex::encode_to_slice(hash, &mut digits[..end]).expect("two digits for each of 32 bytes");
    quoted
}

/// Whether `text` is a time as servers write it (RFC 3339, to the nanosecond at most), and nothing more.
fn is_time(text: &str) -> bool {
    const DATE_AND_TIME: &[u8] = b"0000-00-00T00:00:00";
    const OFFSET: &[u8] = b"+00:00";
    const FRACTION_DIGITS_MAX: usize = 9;

    let Some((begin, rest)) = text.as_bytes().split_at_checked(DATE_AND_TIME.len()) else { return false };
    if !has_form(begin, DATE_AND_TIME) {
        return false;
    }

    let zone = match rest.strip_prefix(b".") {
        None => rest,
        Some(fraction) => {
            let digits = fraction.iter().take_while(|byte| byte.is_ascii_digit()).count();
            if !(1..=FRACTION_DIGITS_MAX).contains(&digits) {
                return false;
            }
            &fraction[digits..]
        }
    };

    is_real_time(begin) && (zone == b"Z" || has_form(zone, OFFSET) && text.parse::<jiff::Timestamp>().is_ok())
}

/// Whether a date and time exists. The caller has checked that `text` has digits in the right places. Leap
/// seconds are refused, because no server's clock shows one.
fn is_real_time(text: &[u8]) -> bool {
    let two = |at: usize| ((text[at] - b'0') * 10 + (text[at + 1] - b'0')).cast_signed();
    let year = i16::from(two(0)) * 100 + i16::from(two(2));
    jiff::civil::DateTime::new(year, two(5), two(8), two(11), two(14), two(17), 0).is_ok()
}

/// Whether `text` matches `form`, in which `0` stands for any digit, `+` for either sign, and every other
/// byte for itself.
fn has_form(text: &[u8], form: &[u8]) -> bool {
    let fits = |(byte, form): (&u8, &u8)| match form {
        b'0' => byte.is_ascii_digit(),
        b'+' => b"+-".contains(byte),
        _ => byte == form,
    };
    text.len() == form.len() && text.iter().zip(form).all(fits)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    const PLENTY: usize = 1 << 20;

    fn rewritten(salt: &Salt, json: &str) -> Result<String, NotRewritten> {
        let mut out = Vec::new();
        salt.rewrite(Texts::Secrets, json.as_bytes(), &[], PLENTY, &mut out)?;
        Ok(String::from_utf8(out).unwrap())
    }

    /// The record that OpenBao 2.7.2 wrote for this body, with the salt that it had made for its
    /// device.
    #[test]
    fn hashes_are_those_of_openbao() {
        let salt = Salt::new(b"91106db0-0049-3515-a64a-e2c330460fcb");
        let body = r#"{"data":{"a":"canary","b":true,"z":null,"arr":["x",2,{"k":"v"}],"o":{"in":"deep"},"e":"","uni":"héß"},"options":{"cas":0}}"#;
        let theirs: Value = json!({
            "data": {
                "a": "hmac-sha256:a93b80d0e42caa5f887411622f6bbabe269481dbee91baa5687447805e6ff2fd",
                "arr": [
                    "hmac-sha256:90b21e3a407174db8521bc1dbe0e9bf7aec2a17beecab6c008ae968dec35d775",
                    2,
                    { "k": "hmac-sha256:81ec8952b89e02f648a640a2cb653520b25ccefc75129ba438acc4e6cf73884c" },
                ],
                "b": true,
                "e": "hmac-sha256:0747d9a50289fa70c046c36123f21a3f1ad85762db881077fced1fe9bc4218ed",
                "o": { "in": "hmac-sha256:2d0363285e981cdfeb100af2445f87b7d49ad95d1082e568ab365387f2874907" },
                "uni": "hmac-sha256:5b42df736858f252f4fc1c31b8d4a18d9814a095148d76a46d52e34776e113db",
                "z": null,
            },
            "options": { "cas": 0 },
        });
        let ours: Value = serde_json::from_str(&rewritten(&salt, body).unwrap()).unwrap();
        assert_eq!(ours, theirs);
        // Its root token's text was "root".
        let root = "hmac-sha256:6bc8dc9900c5a067e5451c3af2f14fdf13f30239f87e2ae1cc44cd6e16e3d4da";
        assert_eq!(salt.hash("root"), root);
    }

    #[test]
    fn a_string_is_hashed_as_what_it_means_and_not_as_it_is_spelled() {
        let salt = Salt::new(b"k");
        assert_eq!(rewritten(&salt, r#""a\u0062c\n""#).unwrap(), format!("\"{}\"", salt.hash("abc\n")));
        assert_eq!(rewritten(&salt, "[ 1.50 , -2e9,true ]").unwrap(), "[1.50,-2e9,true]");
    }

    /// The texts that OpenBao 2.7.2 left in clear, but for fractions that no clock has; and some
    /// that it did not.
    #[test]
    fn times_stay_and_nothing_that_only_looks_like_one() {
        let salt = Salt::new(b"k");
        let all = |texts: &[&str]| rewritten(&salt, &json!(texts).to_string()).unwrap();
        let times = [
            "2026-12-18T16:39:31Z",
            "2026-12-18T16:39:31.626595088Z",
            "2026-12-18T16:39:31.5+01:00",
            "2026-12-18T16:39:31-23:59",
            "0001-01-01T00:00:00Z",
            "9999-12-31T23:59:59Z",
        ];
        assert_eq!(all(&times), json!(times).to_string());
        for other in [
            "2026-12-18T16:39:31",
            "2026-12-18T16:39:31.Z",
            "2026-12-18T16:39:31.1234567890Z",
            "2026-12-18T16:39:31Zcanary",
            "2026-12-18T16:39:31+01:00canary",
            "2026-12-18 16:39:31Z",
            "2026-12-18t16:39:31z",
            "2026-12-18T24:39:31Z",
            "2026-12-18T16:39:60Z",
            "2026-02-30T16:39:31Z",
            " 2026-12-18T16:39:31Z",
            "20261218163931",
            "é026-12-18T16:39:31Z",
            "",
        ] {
            assert_eq!(all(&[other]), json!([salt.hash(other)]).to_string(), "{other}");
        }
    }

    #[test]
    fn members_that_a_mount_names_stay_as_they_are_and_only_the_outermost() {
        let salt = Salt::new(b"k");
        let mut out = Vec::new();
        let json = br#"{"a":"x","b":{"a":"y","b":"z"},"c":["x"]}"#;
        salt.rewrite(Texts::Secrets, json, &["a".to_owned(), "c".to_owned()], PLENTY, &mut out).unwrap();
        let expected =
            format!(r#"{{"a":"x","b":{{"a":"{}","b":"{}"}},"c":["x"]}}"#, salt.hash("y"), salt.hash("z"));
        assert_eq!(String::from_utf8(out).unwrap(), expected);
    }

    #[test]
    fn what_is_not_json_is_not_copied() {
        let salt = Salt::new(b"k");
        for bad in
            [r#"{"a":canary}"#, r#"{"a":"x"#, "[1", "{]", "12canary", "truefalse", "1null", "\"a\nb\"", "}"]
        {
            assert_eq!(rewritten(&salt, bad), Err(NotRewritten), "{bad}");
        }
        let mut out = b"before".to_vec();
        assert!(salt.rewrite(Texts::Secrets, br#"["long","longer"]"#, &[], 90, &mut out).is_err());
        assert_eq!(out, b"before");
    }

    fn any_json() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            any::<String>().prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 5, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
                prop::collection::btree_map("[a-z\"\\\\ ]{0,6}", inner, 0..5)
                    .prop_map(|map| Value::Object(map.into_iter().collect())),
            ]
        })
    }

    /// The same, on a tree of values.
    fn by_tree(salt: &Salt, value: &Value) -> Value {
        match value {
            Value::String(text) => Value::from(salt.hash(text)),
            Value::Array(items) => items.iter().map(|item| by_tree(salt, item)).collect(),
            Value::Object(map) => {
                Value::Object(map.iter().map(|(name, value)| (name.clone(), by_tree(salt, value))).collect())
            }
            other => other.clone(),
        }
    }

    proptest! {
        #[test]
        fn any_json_is_rewritten_as_its_tree_would_be(value in any_json()) {
            let salt = Salt::new(b"k");
            let text = rewritten(&salt, &value.to_string()).unwrap();
            prop_assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), by_tree(&salt, &value));
            // A repeated text has the same hash.
            for _ in 0..2 {
                let mut again = Vec::new();
                salt.rewrite(Texts::OfTokens, value.to_string().as_bytes(), &[], PLENTY, &mut again).unwrap();
                prop_assert_eq!(str::from_utf8(&again).unwrap(), &text);
            }
        }

        #[test]
        fn no_bytes_make_it_fail_badly(bytes in prop::collection::vec(any::<u8>(), 0..60)) {
            let mut out = Vec::new();
            let _ = Salt::new(b"k").rewrite(Texts::Secrets, &bytes, &[], PLENTY, &mut out);
            let _ = crate::audit::members(&bytes, ["data"]);
        }
    }
}
