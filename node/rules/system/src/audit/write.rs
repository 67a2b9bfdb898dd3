//! How records are written: JSON, member by member, into one buffer.

use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;
use serde::Serialize;

use super::hash::Salt;

/// Replaces data that is omitted.
pub const OMITTED: &[u8] = b"{\"omitted\":true}";

/// Appends an object whose members `write` appends. Each member must begin with a comma, and the first comma
/// becomes the opening brace.
pub(super) fn object<T>(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    let begin = out.len();
    let result = write(out);
    match out.get_mut(begin) {
        Some(comma) => *comma = b'{',
        None => out.push(b'{'),
    }
    out.push(b'}');
    result
}

/// Appends a member whose value is a constant of this program, and so needs no escapes.
pub(super) fn word(name: &str, value: &'static str, out: &mut Vec<u8>) {
    debug_assert!(value.bytes().all(|byte| byte >= b' ' && !b"\"\\".contains(&byte)));
    key(name, out);
    out.push(b'"');
    out.extend_from_slice(value.as_bytes());
    out.push(b'"');
}

/// Appends a member whose value is JSON already.
pub(super) fn raw(name: &str, json: &[u8], out: &mut Vec<u8>) {
    key(name, out);
    out.extend_from_slice(json);
}

/// Appends a member with the keyed hash of `secret`, unless that is empty.
pub(super) fn raw_hash(name: &str, salt: &Salt, secret: &str, out: &mut Vec<u8>) {
    if !secret.is_empty() {
        key(name, out);
        salt.write_hash(secret, out);
    }
}

pub(super) fn member(name: &str, value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    key(name, out);
    text(value, out);
}

/// Appends a member, unless its text is empty.
pub(super) fn member_if_any(name: &str, value: &str, out: &mut Vec<u8>) {
    if !value.is_empty() {
        member(name, value, out);
    }
}

pub(super) fn text(value: &(impl Serialize + ?Sized), out: &mut Vec<u8>) {
    serde_json::to_writer(out, value).expect("text always becomes JSON");
}

/// Appends a moment of this node's clock, given in Unix nanoseconds.
pub(super) fn time(unix_ns: i128, out: &mut Vec<u8>) {
    let time = Timestamp::from_nanosecond(unix_ns).unwrap_or(Timestamp::MIN);
    out.push(b'"');
    DateTimePrinter::new().print_timestamp(&time, &mut *out).expect("memory takes all that is written");
    out.push(b'"');
}

fn key(name: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(b",\"");
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}
