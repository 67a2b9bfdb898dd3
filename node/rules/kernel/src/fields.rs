//! Rules for fields that many handlers share. [`conclave_schema`] reads the fields themselves.

use conclave_schema::input::Input;
pub use conclave_schema::lenient::{boolean_of, integer_of, moment_ms_of, network_text, text_of};
use conclave_schema::{Invalid, lenient};
use serde_json::{Map, Value};

use crate::error::Error;
pub use crate::known_fields::{body_warnings, query_warnings, unknown_warning};

/// Reads an integer from [`crate::Query::fields`]. An empty parameter counts as absent, and a repeated one is
/// refused.
pub fn query_integer(query: &Map<String, Value>, name: &str) -> Result<Option<i64>, Invalid> {
    match query.get(name) {
        Some(Value::Array(_)) => {
            Err(Invalid::new(format!("error converting input for field {name:?}: expected one integer")))
        }
        Some(Value::String(text)) if text.is_empty() => Ok(None),
        _ => lenient::integer(query, name),
    }
}

/// Reads a field for which `null` means "absent", and not 0, false or the empty string.
pub fn unless_null<'a, T: Input<'a> + Default>(
    body: &'a Map<String, Value>,
    name: &str,
) -> Result<T, Invalid> {
    if body.get(name).is_some_and(Value::is_null) {
        return Ok(T::default());
    }
    Ok(T::read(body, name)?.unwrap_or_default())
}

/// Whether a name consists of letters, digits, `_`, `-` and `.`, and neither begins nor ends with `-` or `.`.
pub fn is_name(name: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let bytes = name.as_bytes();
    let ends = bytes.first().zip(bytes.last());
    ends.is_some_and(|(first, last)| is_word(*first) && is_word(*last))
        && bytes.iter().all(|byte| is_word(*byte) || matches!(byte, b'-' | b'.'))
}

/// The deprecated names of token settings. The current name of each has `token_` in front.
pub const DEPRECATED_TOKEN_NAMES: [&str; 6] =
    ["policies", "bound_cidrs", "num_uses", "ttl", "max_ttl", "period"];

/// Converts between a token setting's deprecated name and its name with `token_`, in either direction.
pub fn other_name(name: &str) -> Option<String> {
    match name.strip_prefix("token_") {
        Some(old) => DEPRECATED_TOKEN_NAMES.contains(&old).then(|| old.to_owned()),
        None => DEPRECATED_TOKEN_NAMES.contains(&name).then(|| format!("token_{name}")),
    }
}

/// Reads the field `after` of a request that works in batches: the key at which the previous batch stopped.
pub fn cursor(body: &Map<String, Value>) -> Result<Option<Vec<u8>>, Error> {
    let refuse = |_| Error::invalid("after must be the value of next in the previous response");
    lenient::text(body, "after")?
        .filter(|text| !text.is_empty())
        .map(|text| hex::decode(text).map_err(refuse))
        .transpose()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::query::Query;

    #[test]
    fn a_query_gives_a_number_once() {
        let query =
            |text: &[&str]| Query(text.iter().map(|v| ("n".to_owned(), (*v).to_owned())).collect()).fields();
        assert_eq!(query_integer(&query(&["2"]), "n"), Ok(Some(2)));
        assert_eq!(query_integer(&query(&[""]), "n"), Ok(None));
        assert_eq!(query_integer(&query(&[]), "n"), Ok(None));
        assert!(query_integer(&query(&["1", "2"]), "n").is_err());
        assert!(query_integer(&query(&["1.0"]), "n").is_err());
    }
}
