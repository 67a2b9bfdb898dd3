//! Go's own functions that work on the bytes of a text. The library's would see the characters that stand in for some of them.

use std::sync::LazyLock;

use gotmpl::{Template, Value};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use regex::{Captures, Regex};

use super::bytes;
use super::plain::{Function, Outcome, one, text, whole, wrong};

const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub const BUILTINS: [(&str, Function); 4] = [
    ("len", |given| {
        let value = one(given)?;
        let length = value.as_str().map(|text| bytes::of_text(text).len()).or_else(|| value.len());
        let length = length.ok_or_else(|| wrong("len needs a text, a list or a map"))?;
        Ok(Value::Int(length.try_into().unwrap_or(i64::MAX)))
    }),
    ("slice", slice),
    ("printf", printf),
    ("urlquery", |given| {
        let value = bytes::of_text(&one(given)?.to_string());
        Ok(text(percent_encode(&value, IN_QUERY).to_string().replace("%20", "+")))
    }),
];

fn slice(given: &[Value]) -> Outcome {
    let (value, limits) = given.split_first().ok_or_else(|| wrong("slice needs a text or a list"))?;
    let (from, to) = (limits.first().map(whole).transpose()?, limits.get(1).map(whole).transpose()?);
    let Some(all) = value.as_str().map(bytes::of_text) else { return value.slice(from, to) };
    let index = |given: Option<i64>, usual| given.map_or(Some(usual), |index| usize::try_from(index).ok());
    let part = index(from, 0).zip(index(to, all.len())).and_then(|(from, to)| all.get(from..to));
    part.map(|part| text(bytes::to_text(part))).ok_or_else(|| wrong("a text has no such part"))
}

/// The library's, once the bytes that are to be hexadecimal are so.
fn printf(given: &[Value]) -> Outcome {
    static VERB: LazyLock<Regex> =
        LazyLock::new(|| Regex::new("%[^a-zA-Z%]*[a-zA-Z%]").expect("it is valid"));
    let mut given = given.to_vec();
    if let Some((Value::String(form), values)) = given.split_first_mut()
        && values.iter().any(is_binary)
    {
        let (mut values, mut is_possible) = (values.iter_mut(), true);
        let plain = VERB.replace_all(form, |found: &Captures<'_>| {
            let verb = &found[0];
            let value = if verb == "%%" { None } else { values.next() };
            let Some(value) = value.filter(|value| is_binary(value)) else { return verb.to_owned() };
            match verb {
                "%x" => *value = text(hex::encode(bytes::of_text(&value.to_string()))),
                "%X" => *value = text(hex::encode_upper(bytes::of_text(&value.to_string()))),
                other => is_possible &= matches!(other, "%s" | "%v"),
            }
            "%s".to_owned()
        });
        *form = plain.into_owned().into();
        if !is_possible {
            return Err(wrong("printf takes bytes that are no text only for %s, %v, %x and %X"));
        }
    }
    let arguments: String = (0..given.len()).map(|index| format!(" (index . {index})")).collect();
    let call = Template::new("printf").parse(&format!("{{{{ printf{arguments} }}}}"))?;
    call.execute_to_string(&Value::List(given.into())).map(text)
}

fn is_binary(value: &Value) -> bool {
    value.as_str().is_some_and(bytes::has_stand_ins)
}
