//! Reads a request's fields as leniently as Vault does, and as strictly: numbers may come as text,
//! but anything that is neither is refused. Error messages name fields, which are known words,
//! never values.

use std::collections::BTreeMap;

use conclave_schema::lenient::{self, integer_in};
pub use conclave_schema::lenient::{boolean_of, integer_of, moment_ms_of, text_of};
use ipnet::IpNet;
use serde_json::{Map, Value};
use zeroize::Zeroizing;

use crate::error::Error;
pub use crate::known_fields::{body_warnings, query_warnings, unknown_warning};
use crate::query::Query;

pub fn integer(body: &Map<String, Value>, name: &str) -> Result<Option<i64>, Error> {
    Ok(lenient::integer(body, name)?)
}

pub fn boolean(body: &Map<String, Value>, name: &str) -> Result<Option<bool>, Error> {
    Ok(lenient::boolean(body, name)?)
}

pub fn duration_s(body: &Map<String, Value>, name: &str) -> Result<Option<i64>, Error> {
    Ok(lenient::duration_s(body, name)?)
}

pub fn seconds(body: &Map<String, Value>, name: &str) -> Result<Option<u64>, Error> {
    Ok(lenient::seconds(body, name)?)
}

pub fn not_negative(name: &str, given: i64) -> Result<u64, Error> {
    Ok(lenient::not_negative(name, given)?)
}

pub fn moment_ms(body: &Map<String, Value>, name: &str) -> Result<Option<u64>, Error> {
    Ok(lenient::moment_ms(body, name)?)
}

pub fn text(body: &Map<String, Value>, name: &str) -> Result<Option<String>, Error> {
    Ok(lenient::text(body, name)?)
}

pub fn jwt(body: &Map<String, Value>, name: &str) -> Result<Option<Zeroizing<String>>, Error> {
    Ok(lenient::jwt(body, name)?)
}

pub fn texts(body: &Map<String, Value>, name: &str) -> Result<Option<Vec<String>>, Error> {
    Ok(lenient::texts(body, name)?)
}

pub fn pems(body: &Map<String, Value>, name: &str) -> Result<Vec<String>, Error> {
    Ok(lenient::pems(body, name)?)
}

pub fn object<'a>(body: &'a Map<String, Value>, name: &str) -> Result<Option<&'a Map<String, Value>>, Error> {
    Ok(lenient::object(body, name)?)
}

pub fn pairs(body: &Map<String, Value>, name: &str) -> Result<Option<BTreeMap<String, String>>, Error> {
    Ok(lenient::pairs(body, name)?)
}

pub fn networks(body: &Map<String, Value>, name: &str) -> Result<Option<Vec<IpNet>>, Error> {
    Ok(lenient::networks(body, name)?)
}

pub fn required_id(body: &Map<String, Value>, field: &str) -> Result<String, Error> {
    Ok(lenient::required_id(body, field)?)
}

/// A whole number from the query; empty counts as absent.
pub fn query_integer(query: &Query, name: &str) -> Result<Option<i64>, Error> {
    let refuse = |expected: &str| {
        Error::invalid(format!("error converting input for field {name:?}: expected {expected}"))
    };
    let mut given = query.0.iter().filter(|(key, _)| key == name).map(|(_, value)| value.as_str());
    let first = given.next().filter(|text| !text.is_empty());
    if given.next().is_some() {
        return Err(refuse("one integer"));
    }
    first.map(|text| integer_in(text).ok_or_else(|| refuse("an integer"))).transpose()
}

/// Whether a name has only letters, digits and `_`, and between them also `-` and `.`.
pub fn is_name(name: &str) -> bool {
    let is_word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    let bytes = name.as_bytes();
    let ends = bytes.first().zip(bytes.last());
    ends.is_some_and(|(first, last)| is_word(*first) && is_word(*last))
        && bytes.iter().all(|byte| is_word(*byte) || matches!(byte, b'-' | b'.'))
}

/// A string of at most `bytes_max` bytes; empty if there is none.
pub fn bounded_text(body: &Map<String, Value>, name: &str, bytes_max: usize) -> Result<String, Error> {
    let text = text(body, name)?.unwrap_or_default();
    if text.len() > bytes_max {
        return Err(Error::invalid(format!("{name} has at most {bytes_max} bytes")));
    }
    Ok(text)
}

/// As Vault prints a network: a single address without its length.
pub fn network_text(network: &IpNet) -> String {
    if network.prefix_len() == network.max_prefix_len() {
        network.addr().to_string()
    } else {
        network.to_string()
    }
}

/// Whether all of `text` matches `pattern`, in which each `*` matches any text.
pub fn glob(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = text.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts {
        // The first match leaves the most text for the remaining parts.
        let Some(at) = rest.find(part) else { return false };
        rest = &rest[at + part.len()..];
    }
    rest.ends_with(last)
}

/// The settings `current`, with the values that `body` has for them. Each is read by the type that it has now, a number as
/// [`seconds`]; `null` restores its default.
pub fn merged<T>(current: &T, body: &Map<String, Value>) -> Result<T, Error>
where
    T: Default + serde::Serialize + serde::de::DeserializeOwned,
{
    let as_value =
        |settings: &T| serde_json::to_value(settings).expect("settings are texts, numbers and lists");
    let (mut settings, defaults) = (as_value(current), as_value(&T::default()));
    for (name, value) in settings.as_object_mut().into_iter().flatten() {
        *value = match (body.get(name), &*value) {
            (None, _) => continue,
            (Some(Value::Null), _) => defaults[name].clone(),
            (_, Value::Bool(_)) => boolean(body, name)?.into(),
            (_, Value::Number(_)) => seconds(body, name)?.into(),
            (_, Value::Array(_)) => texts(body, name)?.into(),
            (_, Value::Object(_)) => serde_json::json!(pairs(body, name)?),
            _ => text(body, name)?.into(),
        };
    }
    serde_json::from_value(settings).map_err(|_| Error::invalid("a number in the request is too large"))
}

/// Settings of tokens that also have a name with `token_` in front.
pub const DEPRECATED_TOKEN_NAMES: [&str; 6] =
    ["policies", "bound_cidrs", "num_uses", "ttl", "max_ttl", "period"];

/// The other name of a setting that has two, in either direction.
pub fn other_name(name: &str) -> Option<String> {
    match name.strip_prefix("token_") {
        Some(old) => DEPRECATED_TOKEN_NAMES.contains(&old).then(|| old.to_owned()),
        None => DEPRECATED_TOKEN_NAMES.contains(&name).then(|| format!("token_{name}")),
    }
}

/// The field `after` of a request that works in batches: the key at which the last one has stopped.
pub fn cursor(body: &Map<String, Value>) -> Result<Option<Vec<u8>>, Error> {
    let refuse = |_| Error::invalid("after must be the value of next in the previous answer");
    text(body, "after")?
        .filter(|text| !text.is_empty())
        .map(|text| hex::decode(text).map_err(refuse))
        .transpose()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn body(value: &Value) -> Map<String, Value> {
        Map::from_iter([("field".to_owned(), value.clone())])
    }

    #[test]
    fn byte_order_marks_are_dropped_only_before_pem() {
        let body = serde_json::json!({ "a": "\u{feff}-----BEGIN A\n\u{feff}-----BEGIN B", "b": "\u{feff}x" });
        let body = body.as_object().unwrap();
        assert_eq!(text(body, "a").unwrap().unwrap(), "-----BEGIN A\n-----BEGIN B");
        assert_eq!(pems(body, "a").unwrap(), ["-----BEGIN A\n-----BEGIN B"]);
        assert_eq!(text(body, "b").unwrap().unwrap(), "\u{feff}x");
    }

    #[test]
    fn integers_come_as_numbers_or_text_and_never_as_anything_else() {
        for (value, expect) in [
            (json!(3), Some(3)),
            (json!(-3), Some(-3)),
            (json!("3"), Some(3)),
            (json!(""), Some(0)),
            (json!(null), Some(0)),
            (json!("x"), None),
            (json!("+3"), None),
            (json!("010"), None),
            (json!("0x2"), None),
            (json!(" 3"), None),
            (json!(1.0), None),
            (json!(true), None),
            (json!([3]), None),
            (json!("18446744073709551616"), None),
        ] {
            assert_eq!(integer(&body(&value), "field").ok().flatten(), expect, "{value}");
        }
        assert_eq!(integer(&Map::new(), "field"), Ok(None));
    }

    #[test]
    fn booleans_are_read_as_go_reads_them() {
        for (value, expect) in [
            (json!(true), Some(true)),
            (json!("True"), Some(true)),
            (json!("1"), Some(true)),
            (json!(0), Some(false)),
            (json!("f"), Some(false)),
            (json!("yes"), None),
            (json!(2), None),
            (json!({}), None),
        ] {
            assert_eq!(boolean(&body(&value), "field").ok().flatten(), expect, "{value}");
        }
    }

    #[test]
    fn lists_of_texts_come_as_lists_or_with_commas() {
        assert_eq!(texts(&body(&json!("a, b,,c")), "field").unwrap().unwrap(), ["a", "b", "c"]);
        assert_eq!(texts(&body(&json!(["a", "b"])), "field").unwrap().unwrap(), ["a", "b"]);
        assert!(texts(&body(&json!([1])), "field").is_err());
    }

    #[test]
    fn names_with_texts_come_as_an_object_or_as_a_list() {
        let expected = BTreeMap::from([("a".to_owned(), "1".to_owned()), ("b".to_owned(), "x=y".to_owned())]);
        for value in [
            json!({"a": 1, "b": "x=y"}),
            json!([{"a": 1}, {"b": "x=y"}]),
            json!(["a=1", "b=x=y"]),
            json!("a=1,b=x=y"),
        ] {
            assert_eq!(pairs(&body(&value), "field").unwrap().unwrap(), expected, "{value}");
        }
        assert_eq!(pairs(&body(&json!(null)), "field"), Ok(None));
        assert_eq!(pairs(&body(&json!({})), "field"), Ok(Some(BTreeMap::new())));
        for wrong in [json!("canary"), json!(["canary"]), json!({"a": {"canary": 1}}), json!([1]), json!(3)] {
            let error = pairs(&body(&wrong), "field").unwrap_err().to_string();
            assert!(error.contains("field") && !error.contains("canary"), "{error}");
        }
    }

    #[test]
    fn networks_are_shown_as_they_were_given() {
        let given = json!(["10.0.0.1", "127.0.0.1/8", "::1", "fd00::/8"]);
        let found = networks(&body(&given), "field").unwrap().unwrap();
        assert_eq!(json!(found.iter().map(network_text).collect::<Vec<_>>()), given);
        for wrong in ["10.0.0.0/33", "host", "10.0.0", "/8"] {
            assert!(networks(&body(&json!(wrong)), "field").is_err(), "{wrong}");
        }
        let many = vec!["10.0.0.1"; NETWORKS_MAX + 1];
        assert!(networks(&body(&json!(many)), "field").is_err());
    }

    #[test]
    fn refusals_never_repeat_a_value() {
        let secret = json!("hunter2-canary");
        let body = body(&secret);
        for error in [
            integer(&body, "field").unwrap_err(),
            boolean(&body, "field").unwrap_err(),
            duration_s(&body, "field").unwrap_err(),
            object(&body, "field").unwrap_err(),
        ] {
            assert!(!error.to_string().contains("canary"), "{error}");
        }
    }

    #[test]
    fn a_query_gives_a_number_once() {
        let query = |text: &[&str]| Query(text.iter().map(|v| ("n".to_owned(), (*v).to_owned())).collect());
        assert_eq!(query_integer(&query(&["2"]), "n"), Ok(Some(2)));
        assert_eq!(query_integer(&query(&[""]), "n"), Ok(None));
        assert_eq!(query_integer(&query(&[]), "n"), Ok(None));
        assert!(query_integer(&query(&["1", "2"]), "n").is_err());
        assert!(query_integer(&query(&["1.0"]), "n").is_err());
    }
}
