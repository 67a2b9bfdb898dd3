//! Search filters (RFC 4515): fills in their templates, and encodes them.

use conclave_kernel::external_call::ldap::{OCTET_STRING, SEQUENCE, element};

/// Maximum nesting depth of a filter.
const DEPTH_MAX: usize = 32;
const UNBALANCED: &str = "each condition must be in parentheses of its own, as in (&(a=b)(c=d))";

// The BER tags of the kinds of filters (RFC 4511, section 4.5.1).
const AND: u8 = 0xa0;
pub const OR: u8 = 0xa1;
const NOT: u8 = 0xa2;
const EQUALITY: u8 = 0xa3;
const SUBSTRINGS: u8 = 0xa4;
const GREATER_OR_EQUAL: u8 = 0xa5;
const LESS_OR_EQUAL: u8 = 0xa6;
const PRESENT: u8 = 0x87;
const APPROXIMATE: u8 = 0xa8;
const EXTENSIBLE: u8 = 0xa9;

// The BER tags of the parts of a filter for substrings.
const INITIAL: u8 = 0x80;
const ANYWHERE: u8 = 0x81;
const FINAL: u8 = 0x82;

// The BER tags of the parts of an extensible match.
const MATCHING_RULE: u8 = 0x81;
const MATCH_ATTRIBUTE: u8 = 0x82;
const MATCH_VALUE: u8 = 0x83;
const DN_ATTRIBUTES: u8 = 0x84;

#[derive(Default)]
pub struct Filter {
    /// The filter in BER, as a search request carries it.
    pub encoded: Vec<u8>,
    /// The attributes that the filter compares for equality, each with the value that it is compared to.
    pub equalities: Vec<(String, String)>,
}

impl Filter {
    /// Parses a template in which `{{.NAME}}` stands for one of `values`. The values are escaped, so they
    /// cannot change the filter's structure.
    pub fn from_template(template: &str, values: &[(&str, &str)]) -> Result<Self, String> {
        let mut text = String::new();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once("{{") {
            let (action, after) = after.split_once("}}").ok_or("a {{ is not closed")?;
            let name = action.trim().strip_prefix('.');
            let (_, value) = values.iter().find(|(known, _)| Some(*known) == name).ok_or_else(|| {
                let known: Vec<_> = values.iter().map(|(name, _)| format!("{{{{.{name}}}}}")).collect();
                format!("only {} can be filled in", known.join(" and "))
            })?;
            text.extend([before, escape(value).as_str()]);
            rest = after;
        }
        text.push_str(rest);

        let mut filter = Self::default();
        let mut rest = text.trim_start();
        filter.encoded = filter.parse(&mut rest, DEPTH_MAX)?;
        if rest.is_empty() { Ok(filter) } else { Err(UNBALANCED.to_owned()) }
    }

    /// Returns the encoded filter `(objectClass=*)`, which matches every entry.
    pub fn any() -> Vec<u8> {
        element(PRESENT, &[b"objectClass"])
    }

    /// Parses and encodes the filter in parentheses at the start of `rest`, and advances `rest` past it.
    fn parse(&mut self, rest: &mut &str, depth_left: usize) -> Result<Vec<u8>, &'static str> {
        let depth_left = depth_left.checked_sub(1).ok_or("it is nested too deeply")?;
        *rest = rest.strip_prefix('(').ok_or(UNBALANCED)?;

        let encoded = match rest.as_bytes().first() {
            Some(b'(') => self.parse(rest, depth_left)?,
            Some(&operator @ (b'&' | b'|' | b'!')) => {
                *rest = rest[1..].trim_start();
                let mut operands = self.parse(rest, depth_left)?;
                while operator != b'!' && rest.starts_with('(') {
                    operands.extend(self.parse(rest, depth_left)?);
                }
                let tag = match operator {
                    b'&' => AND,
                    b'|' => OR,
                    _ => NOT,
                };
                element(tag, &[&operands])
            }
            _ => {
                let (condition, after) = rest.split_at(rest.find(')').ok_or(UNBALANCED)?);
                *rest = after;
                self.encode_condition(condition)
                    .ok_or("a condition must be ATTRIBUTE=VALUE, with \\XX for special characters")?
            }
        };

        *rest = rest.strip_prefix(')').ok_or(UNBALANCED)?.trim_start();
        Ok(encoded)
    }

    /// Encodes one condition, such as `a=b`. Returns `None` if the condition is malformed.
    fn encode_condition(&mut self, condition: &str) -> Option<Vec<u8>> {
        let (left, value) = condition.split_once('=')?;
        let name = |tag, name: &str| is_attribute(name).then(|| element(tag, &[name.as_bytes()]));
        let data = |tag, value: &str| Some(element(tag, &[&unescape(value)?]));
        let assertion =
            |tag, left| Some(element(tag, &[&name(OCTET_STRING, left)?, &data(OCTET_STRING, value)?]));

        // The comparisons `>=`, `<=` and `~=`.
        for (sign, tag) in [('>', GREATER_OR_EQUAL), ('<', LESS_OR_EQUAL), ('~', APPROXIMATE)] {
            if let Some(left) = left.strip_suffix(sign) {
                return assertion(tag, left);
            }
        }

        // An extensible match, `attribute:dn:rule:=value`. It needs an attribute or a rule.
        if let Some(left) = left.strip_suffix(':') {
            let mut parts = left.split(':').peekable();
            let attribute = parts.next().filter(|attribute| !attribute.is_empty());
            let matches_dn = parts.next_if(|part| part.eq_ignore_ascii_case("dn")).is_some();
            let rule = parts.next();
            if (attribute.is_none() && rule.is_none()) || parts.next().is_some() {
                return None;
            }

            let mut content = Vec::new();
            if let Some(rule) = rule {
                content.extend(name(MATCHING_RULE, rule)?);
            }
            if let Some(attribute) = attribute {
                content.extend(name(MATCH_ATTRIBUTE, attribute)?);
            }
            content.extend(data(MATCH_VALUE, value)?);
            if matches_dn {
                // In BER, 0xff is `true`.
                content.extend(element(DN_ATTRIBUTES, &[&[0xff]]));
            }
            return Some(element(EXTENSIBLE, &[&content]));
        }

        // A value without stars tests for equality, and one with only stars for presence.
        let stars = value.matches('*').count();
        if stars == 0 {
            self.equalities.push((left.to_owned(), String::from_utf8_lossy(&unescape(value)?).into_owned()));
            return assertion(EQUALITY, left);
        }
        if stars == value.len() {
            return name(PRESENT, left);
        }

        // Any other value is a match of substrings.
        let mut parts = Vec::new();
        for (index, part) in value.split('*').enumerate().filter(|(_, part)| !part.is_empty()) {
            let tag = if index == 0 {
                INITIAL
            } else if index == stars {
                FINAL
            } else {
                ANYWHERE
            };
            parts.extend(data(tag, part)?);
        }
        Some(element(SUBSTRINGS, &[&name(OCTET_STRING, left)?, &element(SEQUENCE, &[&parts])]))
    }
}

pub fn is_attribute(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| is_plain(byte) || byte == b';')
}

fn is_plain(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-._".contains(&byte)
}

/// Escapes a value for a filter or a DN. The two differ in what must be escaped, but both allow `\XX` for any
/// byte.
pub fn escape(value: &str) -> String {
    let escaped = |byte: u8| if is_plain(byte) { char::from(byte).into() } else { format!("\\{byte:02x}") };
    value.bytes().map(escaped).collect()
}

fn unescape(value: &str) -> Option<Vec<u8>> {
    let mut parts = value.split('\\');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.extend(hex::decode(digits).ok()?);
        bytes.extend(rest.bytes());
    }
    Some(bytes)
}
