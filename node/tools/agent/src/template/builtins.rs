//! Go's built-in functions that work on the bytes of a string. They replace the library's versions, which would
//! work on the placeholders of `bytes.rs` instead of the real bytes.

use std::sync::LazyLock;

use gotmpl::{Template, Value};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use regex::{Captures, Regex};

use super::bytes;
use super::plain::{FuncResult, Function, exec_error, integer, one, text};

/// The characters that `urlquery` percent-encodes.
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

pub const BUILTINS: [(&str, Function); 4] = [
    ("len", |args| {
        let value = one(args)?;
        let length = value.as_str().map(|text| bytes::from_text(text).len()).or_else(|| value.len());
        let length = length.ok_or_else(|| exec_error("len needs a string, a list or a map"))?;
        Ok(Value::Int(length.try_into().unwrap_or(i64::MAX)))
    }),
    ("slice", slice),
    ("printf", printf),
    ("urlquery", |args| {
        let value = bytes::from_text(&one(args)?.to_string());
        Ok(text(percent_encode(&value, IN_QUERY).to_string().replace("%20", "+")))
    }),
];

fn slice(args: &[Value]) -> FuncResult {
    let (value, limits) = args.split_first().ok_or_else(|| exec_error("slice needs a string or a list"))?;
    let from = limits.first().map(integer).transpose()?;
    let to = limits.get(1).map(integer).transpose()?;
    let Some(all) = value.as_str().map(bytes::from_text) else { return value.slice(from, to) };

    let index =
        |limit: Option<i64>, default| limit.map_or(Some(default), |index| usize::try_from(index).ok());
    let part = index(from, 0).zip(index(to, all.len())).and_then(|(from, to)| all.get(from..to));
    part.map(|part| text(bytes::to_text(part)))
        .ok_or_else(|| exec_error("the range is outside of the string"))
}

/// Calls the library's `printf`, after encoding any binary arguments of `%x` and `%X` itself.
fn printf(args: &[Value]) -> FuncResult {
    static VERB: LazyLock<Regex> =
        LazyLock::new(|| Regex::new("%[^a-zA-Z%]*[a-zA-Z%]").expect("it is valid"));

    let mut args = args.to_vec();
    if let Some((Value::String(form), values)) = args.split_first_mut()
        && values.iter().any(is_binary)
    {
        let mut values = values.iter_mut();
        let mut is_possible = true;
        let plain = VERB.replace_all(form, |found: &Captures<'_>| {
            let verb = &found[0];
            let value = if verb == "%%" { None } else { values.next() };
            let Some(value) = value.filter(|value| is_binary(value)) else { return verb.to_owned() };
            match verb {
                "%x" => *value = text(hex::encode(bytes::from_text(&value.to_string()))),
                "%X" => *value = text(hex::encode_upper(bytes::from_text(&value.to_string()))),
                other => is_possible &= matches!(other, "%s" | "%v"),
            }
            "%s".to_owned()
        });
        *form = plain.into_owned().into();
        if !is_possible {
            return Err(exec_error("printf accepts binary data only for %s, %v, %x and %X"));
        }
    }

    // This function shadows the library's `printf`, so the original is called through a separate template.
    let arguments: String = (0..args.len()).map(|index| format!(" (index . {index})")).collect();
    let call = Template::new("printf").parse(&format!("{{{{ printf{arguments} }}}}"))?;
    call.execute_to_string(&Value::List(args.into())).map(text)
}

fn is_binary(value: &Value) -> bool {
    value.as_str().is_some_and(bytes::has_placeholders)
}
