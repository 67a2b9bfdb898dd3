//! Distinguished names (RFC 4514), and Active Directory's security identifiers.

use super::filter::is_attribute;

/// Returns the first common name in a DN, or `None` if there is none or the DN is malformed. With
/// `needs_capitals`, only `CN=` counts, and not `cn=`.
pub fn common_name(dn: &str, needs_capitals: bool) -> Option<String> {
    let mut rest = dn;
    loop {
        let (attribute, after) =
            rest.split_once('=').filter(|(attribute, _)| is_attribute(attribute.trim()))?;
        let (value, after) = parse_value(after.trim_start_matches(' '))?;
        let attribute = attribute.trim();
        if attribute == "CN" || (!needs_capitals && attribute.eq_ignore_ascii_case("cn")) {
            return Some(value);
        }
        rest = after;
    }
}

/// Returns the first value of a DN, if it belongs to `attribute`.
pub fn leading_value(dn: &str, attribute: &str) -> Option<String> {
    let (_, rest) = dn.split_once('=').filter(|(own, _)| own.eq_ignore_ascii_case(attribute))?;
    Some(parse_value(rest)?.0)
}

/// Parses the value at the start of `text`. Returns the unescaped value, and the text after its separator.
fn parse_value(text: &str) -> Option<(String, &str)> {
    let bytes = text.as_bytes();
    let mut value = Vec::new();
    let mut trimmed_len = 0;
    let mut position = 0;

    while let Some(&byte) = bytes.get(position) {
        position += 1;
        match byte {
            b',' | b'+' | b';' => break,
            b'\\' => {
                // A backslash is followed by two hex digits, or by the escaped character itself.
                let decoded = bytes.get(position..position + 2).and_then(|digits| hex::decode(digits).ok());
                if let Some(decoded) = decoded {
                    value.extend(decoded);
                    position += 2;
                } else {
                    value.push(*bytes.get(position)?);
                    position += 1;
                }
            }
            _ => value.push(byte),
        }
        // Spaces at the end count only if they are escaped.
        if byte != b' ' {
            trimmed_len = value.len();
        }
    }

    value.truncate(trimmed_len);
    Some((String::from_utf8(value).ok()?, text.get(position..)?))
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
