//! The functions of Vault Agent's templates that need nothing but their arguments. A value comes last, so that it can be piped in.

use std::sync::Arc;

use base64::Engine as _;
use base64::alphabet::{self, Alphabet};
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use gotmpl::{TemplateError, Value};
use md5::{Digest as _, Md5};
use regex::Regex;
use ring::{digest, hmac};
use serde_json::Value as Json;

use super::sockaddr::sockaddr;
use super::timestamp::timestamp;
use super::value::{Numbers, of_parsed};
use super::{OWN_MESSAGE, bytes};

pub type Outcome = Result<Value, TemplateError>;
pub type Function = fn(&[Value]) -> Outcome;

/// Numbers that `loop` gives at most.
pub const LOOP_MAX: i64 = 1_000_000;

pub const PLAIN: [(&str, Function); 49] = [
    ("env", |given| {
        let [name] = texts(given)?;
        Ok(text(std::env::var(name).unwrap_or_default()))
    }),
    ("mustEnv", |given| {
        let [name] = texts(given)?;
        std::env::var(name).map(text).map_err(|_| wrong("a variable is not set"))
    }),
    ("envOrDefault", |given| {
        let [name, default] = texts(given)?;
        Ok(text(std::env::var(name).unwrap_or(default)))
    }),
    ("sockaddr", sockaddr),
    ("base64Encode", |given| raw(given).map(|[value]| text(STANDARD.encode(value)))),
    ("base64URLEncode", |given| raw(given).map(|[value]| text(URL_SAFE.encode(value)))),
    ("base64Decode", |given| decoded(given, &alphabet::STANDARD)),
    ("base64URLDecode", |given| decoded(given, &alphabet::URL_SAFE)),
    ("toUpper", |given| texts(given).map(|[value]| text(value.to_uppercase()))),
    ("toLower", |given| texts(given).map(|[value]| text(value.to_lowercase()))),
    ("toTitle", |given| texts(given).map(|[value]| text(titled(&value)))),
    ("trimSpace", |given| texts(given).map(|[value]| text(value.trim()))),
    ("trim", |given| texts(given).map(|[set, value]| text(value.trim_matches(|c| set.contains(c))))),
    ("trimPrefix", |given| texts(given).map(|[cut, value]| text(value.strip_prefix(&cut).unwrap_or(&value)))),
    ("trimSuffix", |given| texts(given).map(|[cut, value]| text(value.strip_suffix(&cut).unwrap_or(&value)))),
    ("replaceAll", |given| texts(given).map(|[from, to, value]| text(value.replace(&from, &to)))),
    ("split", |given| {
        let [separator, value] = texts(given)?;
        let value = value.trim();
        let parts = if value.is_empty() { Vec::new() } else { value.split(&separator).map(text).collect() };
        Ok(Value::List(parts.into()))
    }),
    ("join", |given| {
        let [separator, Value::List(items)] = given else { return Err(wrong("join needs a list")) };
        let items: Vec<String> = items.iter().map(ToString::to_string).collect();
        Ok(text(items.join(&separator.to_string())))
    }),
    ("indent", |given| {
        let [spaces, value] = given else { return Err(wrong("indent needs a number and a text")) };
        let spaces = usize::try_from(whole(spaces)?).map_err(|_| wrong("indent needs a number"))?;
        let space = " ".repeat(spaces.min(1_000));
        let value = value.to_string();
        let lines = value.split_inclusive('\n');
        // Empty lines stay empty.
        Ok(text(lines.flat_map(|line| [if line == "\n" { "" } else { &space }, line]).collect::<String>()))
    }),
    ("regexMatch", |given| {
        let [pattern, value] = texts(given)?;
        Ok(Value::Bool(regex(&pattern)?.is_match(&value)))
    }),
    ("regexReplaceAll", |given| {
        let [pattern, by, value] = texts(given)?;
        Ok(text(regex(&pattern)?.replace_all(&value, by.as_str())))
    }),
    ("sha256Hex", |given| {
        let [value] = raw(given)?;
        Ok(text(hex::encode(digest::digest(&digest::SHA256, &value))))
    }),
    ("hmacSHA256Hex", |given| {
        let [value, key] = raw(given)?;
        let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
        Ok(text(hex::encode(hmac::sign(&key, &value))))
    }),
    ("md5sum", |given| raw(given).map(|[value]| text(hex::encode(Md5::digest(value))))),
    ("timestamp", timestamp),
    ("parseYAML", |given| {
        let [value] = texts(given)?;
        if value.is_empty() {
            return Ok(Value::Map(Arc::default()));
        }
        yaml_serde::from_str(&bytes::readable(&value))
            .map(|value: Json| of_parsed(&value))
            .map_err(|_| wrong("it is not YAML"))
    }),
    ("splitToMap", |given| {
        let [items, parts, value] = texts(given)?;
        let pairs = value.trim().split(&items).filter_map(|item| item.split_once(&*parts));
        Ok(map(pairs.map(|(name, value)| (name.into(), text(value)))))
    }),
    ("explodeMap", |given| {
        let Value::Map(fields) = one(given)? else { return Err(wrong("explodeMap needs a map")) };
        let mut deep = Json::Object(serde_json::Map::new());
        for (name, value) in &**fields {
            let mut at = &mut deep;
            for part in name.split('/').filter(|part| !part.is_empty()) {
                let Json::Object(inner) = at else {
                    return Err(wrong("a name is both a value and a folder"));
                };
                at = inner.entry(part).or_insert_with(|| Json::Object(serde_json::Map::new()));
            }
            *at = Numbers::default().to_json(value);
        }
        Ok(of_parsed(&deep))
    }),
    ("mergeMap", |given| {
        let [Value::Map(more), Value::Map(first)] = given else {
            return Err(wrong("two maps are needed"));
        };
        let all = more.iter().chain(&**first);
        Ok(map(all.map(|(name, value)| (Arc::clone(name), value.clone()))))
    }),
    ("mergeMapWithOverride", |given| {
        let [Value::Map(more), Value::Map(first)] = given else {
            return Err(wrong("two maps are needed"));
        };
        let all = first.iter().chain(&**more);
        Ok(map(all.map(|(name, value)| (Arc::clone(name), value.clone()))))
    }),
    ("parseJSON", |given| {
        let [value] = texts(given)?;
        if value.is_empty() {
            return Ok(Value::Map(Arc::default()));
        }
        serde_json::from_str(&bytes::readable(&value))
            .map(|json: Json| of_parsed(&json))
            .map_err(|_| wrong("it is not JSON"))
    }),
    ("parseInt", parsed_whole),
    ("parseUint", parsed_whole),
    ("parseFloat", |given| {
        let [value] = texts(given)?;
        let value = if value.is_empty() { "0" } else { &value };
        value.parse().map(Value::Float).map_err(|_| wrong("it is no number"))
    }),
    ("parseBool", |given| match texts(given)? {
        [value] if matches!(&*value, "1" | "t" | "T" | "true" | "TRUE" | "True") => Ok(Value::Bool(true)),
        [value] if matches!(&*value, "" | "0" | "f" | "F" | "false" | "FALSE" | "False") => {
            Ok(Value::Bool(false))
        }
        [_] => Err(wrong("it is neither true nor false")),
    }),
    ("contains", |given| {
        let [wanted, list] = given else { return Err(wrong("contains needs a value and a list")) };
        Ok(Value::Bool(has(list, wanted)))
    }),
    ("in", |given| {
        let [list, wanted] = given else { return Err(wrong("in needs a list and a value")) };
        Ok(Value::Bool(has(list, wanted)))
    }),
    ("containsAll", |given| quantified(given, |found, all| found == all)),
    ("containsAny", |given| quantified(given, |found, _| found > 0)),
    ("containsNone", |given| quantified(given, |found, _| found == 0)),
    ("containsNotAll", |given| quantified(given, |found, all| found < all)),
    ("loop", |given| {
        let numbers = given.iter().map(whole).collect::<Result<Vec<_>, _>>()?;
        let (from, to) = match numbers[..] {
            [to] => (0, to),
            [from, to] => (from, to),
            _ => return Err(wrong("loop needs one or two numbers")),
        };
        if to.saturating_sub(from) > LOOP_MAX {
            return Err(wrong("loop gives too many numbers"));
        }
        Ok(Value::List((from..to).map(Value::Int).collect()))
    }),
    // The value that is piped in comes first here: 6 | divide 2 is 3.
    ("add", |given| calculated(given, |by, value| value.checked_add(by), |by, value| value + by)),
    ("subtract", |given| calculated(given, |by, value| value.checked_sub(by), |by, value| value - by)),
    ("multiply", |given| calculated(given, |by, value| value.checked_mul(by), |by, value| value * by)),
    ("divide", |given| calculated(given, |by, value| value.checked_div(by), |by, value| value / by)),
    ("modulo", |given| calculated(given, |by, value| value.checked_rem(by), |by, value| value % by)),
    ("minimum", |given| calculated(given, |by, value| Some(value.min(by)), |by, value| value.min(by))),
    ("maximum", |given| calculated(given, |by, value| Some(value.max(by)), |by, value| value.max(by))),
];

/// `what` names no value: the agent shows it.
pub fn wrong(what: &'static str) -> TemplateError {
    TemplateError::Exec(format!("{OWN_MESSAGE}{what}"))
}

pub fn text(value: impl Into<String>) -> Value {
    Value::String(value.into().into())
}

/// The arguments as texts; there must be so many.
pub fn texts<const COUNT: usize>(arguments: &[Value]) -> Result<[String; COUNT], TemplateError> {
    let texts: Vec<String> = arguments.iter().map(ToString::to_string).collect();
    texts.try_into().map_err(|_| wrong("the number of arguments is wrong"))
}

/// As [`texts`], for functions that work on bytes.
pub fn raw<const COUNT: usize>(arguments: &[Value]) -> Result<[Vec<u8>; COUNT], TemplateError> {
    texts(arguments).map(|texts: [String; COUNT]| texts.map(|text| bytes::of_text(&text)))
}

/// An empty text, such as a variable that is not set, is 0.
fn parsed_whole(given: &[Value]) -> Outcome {
    let value = one(given)?;
    if value.as_str() == Some("") { Ok(Value::Int(0)) } else { whole(value).map(Value::Int) }
}

pub fn whole(value: &Value) -> Result<i64, TemplateError> {
    let parsed = value.as_int().or_else(|| value.as_str()?.parse().ok());
    parsed.ok_or_else(|| wrong("a whole number is needed"))
}

pub fn map(fields: impl Iterator<Item = (Arc<str>, Value)>) -> Value {
    Value::Map(Arc::new(fields.collect()))
}

pub fn one(given: &[Value]) -> Result<&Value, TemplateError> {
    let [value] = given else { return Err(wrong("one argument is needed")) };
    Ok(value)
}

/// It may be in lines, as `base64` prints it.
fn decoded(given: &[Value], alphabet: &Alphabet) -> Outcome {
    let [value] = texts(given)?;
    let forgiving = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    let decoded = GeneralPurpose::new(alphabet, forgiving).decode(value.trim().replace(['\r', '\n'], ""));
    decoded.map(|decoded| text(bytes::to_text(&decoded))).map_err(|_| wrong("it is not Base64"))
}

fn titled(value: &str) -> String {
    let mut begins = true;
    let letter = |letter: char| {
        let shown = if begins { letter.to_uppercase().to_string() } else { letter.to_string() };
        begins = letter.is_whitespace();
        shown
    };
    value.chars().map(letter).collect()
}

pub fn regex(pattern: &str) -> Result<Regex, TemplateError> {
    Regex::new(pattern).map_err(|_| wrong("the pattern is no regular expression"))
}

fn has(list: &Value, wanted: &Value) -> bool {
    match (list, wanted) {
        (Value::List(items), _) => items.iter().any(|item| item == wanted),
        (Value::String(text), Value::String(wanted)) => text.contains(&**wanted),
        _ => false,
    }
}

fn quantified(given: &[Value], holds: fn(usize, usize) -> bool) -> Outcome {
    let [Value::List(wanted), list] = given else { return Err(wrong("two lists are needed")) };
    let found = wanted.iter().filter(|wanted| has(list, wanted)).count();
    Ok(Value::Bool(holds(found, wanted.len())))
}

/// With whole numbers, unless one is none.
fn calculated(given: &[Value], exact: fn(i64, i64) -> Option<i64>, real: fn(f64, f64) -> f64) -> Outcome {
    let [by, value] = given else { return Err(wrong("two numbers are needed")) };
    if matches!(by, Value::Float(_)) || matches!(value, Value::Float(_)) {
        let float =
            |value: &Value| value.to_string().parse::<f64>().map_err(|_| wrong("two numbers are needed"));
        return Ok(Value::Float(real(float(by)?, float(value)?)));
    }
    exact(whole(by)?, whole(value)?).map(Value::Int).ok_or_else(|| wrong("the result is no number"))
}
