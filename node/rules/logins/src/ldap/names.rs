//! Distinguished names (RFC 4514), and Active Directory's security identifiers.

use super::filter::is_attribute;

/// Returns the first common name in a DN, or `None` if there is none or the DN is malformed. With
/// `needs_capitals`, only `CN=` counts, and not `cn=`.
pub fn common_name(dn: &str, needs_capitals: bool) -> Option<String> {
    let mut rest = dn;
    loop {
        let (attribute, after) =
            rest.split_once('=').filter(|(attribute, _)| is_attribute(attribute.trim()))?;
        let (value, after) = value(after.trim_start_matches(' '))?;
        let attribute = attribute.trim();
        if attribute == "CN" || (!needs_capitals && attribute.eq_ignore_ascii_case("cn")) {
            return Some(value);
        }
        rest = after;
    }
}

/// Returns the first value of a DN, if it belongs to `attribute`.
pub fn leading(dn: &str, attribute: &str) -> Option<String> {
    let (_, rest) = dn.split_once('=').filter(|(own, _)| own.eq_ignore_ascii_case(attribute))?;
    Some(value(rest)?.0)
}

/// Parses the value at the start of `text`. Returns the unescaped value, and the text after its separator.
fn value(text: &str) -> Option<(String, &str)> {
    let (bytes, mut value, mut kept, mut at) = (text.as_bytes(), Vec::new(), 0, 0);
    while let Some(&byte) = bytes.get(at) {
        at += 1;
        match byte {
            b',' | b'+' | b';' => break,
            b'\\' => {
                // A backslash is followed by two hex digits, or by the escaped character itself.
                let pair = bytes.get(at..at + 2).and_then(|digits| hex::decode(digits).ok());
                value.push(*pair.as_ref().map_or(bytes.get(at), |decoded| decoded.first())?);
                at += 1 + usize::from(pair.is_some());
            }
            _ => value.push(byte),
        }
        // Spaces at the end count only if they are escaped.
        if byte != b' ' {
            kept = value.len();
        }
    }
    value.truncate(kept);
    Some((String::from_utf8(value).ok()?, text.get(at..)?))
}

/// Converts a binary SID to the form `<SID=S-...>`, which Active Directory accepts as the object's DN.
pub fn dn_of_sid(sid: &[u8]) -> Option<String> {
    let (&[revision, count], rest) = sid.split_first_chunk()?;
    let (authority, parts) =
        rest.split_at_checked(6).filter(|(_, parts)| parts.len() == 4 * usize::from(count))?;
    let authority = authority.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte));

    let mut dn = format!("<SID=S-{revision}-{authority}");
    for part in parts.chunks(4) {
        dn.push_str(&format!("-{}", u32::from_le_bytes(part.try_into().ok()?)));
    }
    Some(dn + ">")
}
