//! The record that a node writes before it deletes old files of an audit log. It is part of the hash chain, so verification can tell
//! that deletion from any other.

use super::json::members;
use super::write::{member, time};

/// The `type` of the record.
pub const RETENTION: &str = "retention";

/// Appends the record. `first_kept`: the number of the oldest line that stays.
pub fn write_retention(first_kept: u64, time_ns: i128, out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"time\":");
    time(time_ns, out);
    member("type", RETENTION, out);
    member("first_kept", &first_kept, out);
    out.push(b'}');
}

/// Returns the `first_kept` that [`write_retention`] was given, if `line` is such a record.
pub(super) fn first_kept(line: &[u8]) -> Option<u64> {
    // The type is the second member: the rest of other lines is not parsed.
    let [kind] = members(line, ["type"]);
    if kind?.strip_prefix(b"\"")?.strip_suffix(b"\"")? != RETENTION.as_bytes() {
        return None;
    }
    let [number] = members(line, ["first_kept"]);
    serde_json::from_slice(number?).ok()
}
