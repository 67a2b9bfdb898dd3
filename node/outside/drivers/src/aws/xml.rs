//! Parses the responses of AWS's query APIs. Only the elements with text matter, so the result is flat and
//! the parser does not recurse.

use std::collections::BTreeMap;

use zeroize::Zeroizing;

/// The texts of the innermost elements, by the elements' names and in their order.
pub type Leaves = BTreeMap<String, Vec<Zeroizing<String>>>;

/// Collects the text of each element that contains no other element.
pub fn leaves(document: &str) -> Leaves {
    let mut leaves = Leaves::new();
    // The name of the previous tag and the text after it, if that tag has opened an element.
    let mut open: Option<(&str, &str)> = None;
    for piece in document.split('<').skip(1) {
        let (tag, text) = piece.split_once('>').unwrap_or((piece, ""));
        let name = tag.split_whitespace().next().unwrap_or_default();

        if let Some((opened, content)) = open
            && name.strip_prefix('/') == Some(opened)
        {
            leaves.entry(opened.to_owned()).or_default().push(Zeroizing::new(unescape(content)));
        }

        let is_opening = !name.starts_with('/') && !tag.ends_with('/');
        open = if is_opening { Some((name, text.trim())) } else { None };
    }
    leaves
}

/// Replaces entities by their characters. An ampersand that begins no entity is kept.
fn unescape(text: &str) -> String {
    let mut parts = text.split('&');
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match part.split_once(';').and_then(|(name, rest)| Some((entity(name)?, rest))) {
            Some((character, rest)) => plain.extend(std::iter::once(character).chain(rest.chars())),
            None => plain.extend(std::iter::once('&').chain(part.chars())),
        }
    }
    plain
}

fn entity(name: &str) -> Option<char> {
    let named = [("amp", '&'), ("lt", '<'), ("gt", '>'), ("quot", '"'), ("apos", '\'')];
    let number = match (name.strip_prefix("#x"), name.strip_prefix('#')) {
        (Some(digits), _) => u32::from_str_radix(digits, 16),
        (None, Some(digits)) => digits.parse(),
        (None, None) => return named.iter().find(|(known, _)| *known == name).map(|(_, sign)| *sign),
    };
    char::from_u32(number.ok()?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_elements_with_text_are_read() {
        let document = "<?xml version=\"1.0\"?>\n<R xmlns=\"https://x/\">\n <Names><member>a&amp;b</member>\n\
                        <member> &#x2B;&#47;&no;& </member></Names><Empty/><Id>1</Id><Open>x<Id>2</Id></R><Cut>3";
        assert_eq!(json!(leaves(document)), json!({ "member": ["a&b", "+/&no;&"], "Id": ["1", "2"] }));
        assert!(leaves(&"<a>".repeat(100_000)).is_empty());
    }
}
