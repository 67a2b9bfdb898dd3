//! The functions of the Sprig library that Vault Agent's templates have as `sprig_NAME`. Arguments come in Sprig's order.
//!
//! Vault Agent leaves out those whose results differ each time, and that read the environment. Maps cannot be changed in place here.

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::{TemplateError, Value};
use ring::digest;

use super::bytes;
use super::plain::{self, Function, Outcome, map, one, raw, regex, text, texts, wrong};

const REPEATED_BYTES_MAX: usize = 1024 * 1024;

/// Those that the agent's own functions are as well, with their names there.
pub const SAME: [(&str, &str); 22] = [
    ("sprig_upper", "toUpper"),
    ("sprig_lower", "toLower"),
    ("sprig_title", "toTitle"),
    ("sprig_trim", "trimSpace"),
    ("sprig_trimAll", "trim"),
    ("sprig_trimPrefix", "trimPrefix"),
    ("sprig_trimSuffix", "trimSuffix"),
    ("sprig_replace", "replaceAll"),
    ("sprig_join", "join"),
    ("sprig_b64enc", "base64Encode"),
    ("sprig_b64dec", "base64Decode"),
    ("sprig_sha256sum", "sha256Hex"),
    ("sprig_regexMatch", "regexMatch"),
    ("sprig_float64", "parseFloat"),
    ("sprig_fromJson", "parseJSON"),
    ("sprig_mustFromJson", "parseJSON"),
    ("sprig_mustToJson", "toJSON"),
    ("sprig_mustToPrettyJson", "toJSONPretty"),
    ("sprig_mustToRawJson", "toUnescapedJSON"),
    ("sprig_toJson", "toJSON"),
    ("sprig_toPrettyJson", "toJSONPretty"),
    ("sprig_toRawJson", "toUnescapedJSON"),
];

pub const SPRIG: [(&str, Function); 68] = [
    // Defaults and choices.
    ("sprig_default", |given| match given {
        [default] => Ok(default.clone()),
        [default, value] => Ok(if value.is_truthy() { value } else { default }.clone()),
        _ => Err(wrong("default needs a default and a value")),
    }),
    ("sprig_empty", |given| Ok(Value::Bool(!one(given)?.is_truthy()))),
    ("sprig_coalesce", |given| {
        Ok(given.iter().find(|value| value.is_truthy()).cloned().unwrap_or(Value::Nil))
    }),
    ("sprig_ternary", |given| match given {
        [yes, no, Value::Bool(choice)] => Ok(if *choice { yes } else { no }.clone()),
        _ => Err(wrong("ternary needs two values, and true or false")),
    }),
    ("sprig_all", |given| Ok(Value::Bool(given.iter().all(Value::is_truthy)))),
    ("sprig_any", |given| Ok(Value::Bool(given.iter().any(Value::is_truthy)))),
    ("sprig_fail", |_| Err(wrong("the template calls fail"))),
    ("sprig_kindIs", |given| {
        let [kind, value] = two(given)?;
        let found = match value.type_name() {
            "list" => "slice",
            "nil" => "invalid",
            other => other,
        };
        Ok(Value::Bool(kind.as_str() == Some(found)))
    }),
    // Texts.
    ("sprig_nospace", |given| texts(given).map(|[value]| text(value.split_whitespace().collect::<String>()))),
    ("sprig_contains", |given| texts(given).map(|[part, value]| Value::Bool(value.contains(&part)))),
    ("sprig_hasPrefix", |given| texts(given).map(|[part, value]| Value::Bool(value.starts_with(&part)))),
    ("sprig_hasSuffix", |given| texts(given).map(|[part, value]| Value::Bool(value.ends_with(&part)))),
    ("sprig_trunc", |given| {
        let [count, value] = two(given)?;
        let (count, value) = (whole(count)?, bytes::of_text(&value.to_string()));
        let length = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        Ok(text(match value.len().checked_sub(length) {
            Some(cut) if count < 0 => part_of(&value, cut, value.len())?,
            Some(_) => part_of(&value, 0, length)?,
            None => bytes::to_text(&value),
        }))
    }),
    ("sprig_substr", |given| {
        let [from, to, value] = given else { return Err(wrong("substr needs two numbers and a text")) };
        let value = bytes::of_text(&value.to_string());
        let from = usize::try_from(whole(from)?).unwrap_or(0);
        let to = usize::try_from(whole(to)?).unwrap_or(usize::MAX).min(value.len());
        part_of(&value, from, to).map(text)
    }),
    ("sprig_repeat", |given| {
        let [count, value] = two(given)?;
        let (count, value) = (usize::try_from(whole(count)?).unwrap_or(0), value.to_string());
        if value.len().saturating_mul(count) > REPEATED_BYTES_MAX {
            return Err(wrong("repeat gives too long a text"));
        }
        Ok(text(value.repeat(count)))
    }),
    ("sprig_indent", |given| indented(given).map(text)),
    ("sprig_nindent", |given| indented(given).map(|value| text(format!("\n{value}")))),
    ("sprig_quote", |given| Ok(text(joined(given, |value| quoted(&value))))),
    ("sprig_squote", |given| Ok(text(joined(given, |value| format!("'{value}'"))))),
    ("sprig_cat", |given| Ok(text(joined(given, |value| value)))),
    ("sprig_toString", |given| Ok(text(one(given)?.to_string()))),
    ("sprig_sha1sum", |given| {
        let [value] = raw(given)?;
        Ok(text(hex::encode(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &value))))
    }),
    ("sprig_regexReplaceAllLiteral", |given| {
        let [pattern, value, by] = texts(given)?;
        Ok(text(regex(&pattern)?.replace_all(&value, regex::NoExpand(&by))))
    }),
    ("sprig_regexFindAll", |given| {
        let [pattern, value, count] = texts(given)?;
        let found = regex(&pattern)?
            .find_iter(&value)
            .take(at_most(&count))
            .map(|found| text(found.as_str()))
            .collect();
        Ok(Value::List(found))
    }),
    ("sprig_regexSplit", |given| {
        let [pattern, value, count] = texts(given)?;
        let parts = regex(&pattern)?.splitn(&value, at_most(&count)).map(text).collect();
        Ok(Value::List(parts))
    }),
    ("sprig_split", |given| {
        let [separator, value] = texts(given)?;
        Ok(map(value
            .split(&*separator)
            .enumerate()
            .map(|(index, part)| (format!("_{index}").into(), text(part)))))
    }),
    ("sprig_base", |given| {
        let [path] = texts(given)?;
        let last = path.rsplit('/').find(|part| !part.is_empty());
        Ok(text(last.unwrap_or(if path.is_empty() { "." } else { "/" })))
    }),
    ("sprig_regexFind", |given| {
        let [pattern, value] = texts(given)?;
        Ok(text(regex(&pattern)?.find(&value).map_or("", |found| found.as_str())))
    }),
    ("sprig_regexReplaceAll", |given| {
        let [pattern, value, by] = texts(given)?;
        Ok(text(regex(&pattern)?.replace_all(&value, by.as_str())))
    }),
    // Numbers.
    ("sprig_int", |given| whole(one(given)?).map(Value::Int)),
    ("sprig_int64", |given| whole(one(given)?).map(Value::Int)),
    ("sprig_atoi", |given| whole(one(given)?).map(Value::Int)),
    ("sprig_add", |given| calculated(given, i64::checked_add)),
    ("sprig_add1", |given| calculated(&[one(given)?.clone(), Value::Int(1)], i64::checked_add)),
    ("sprig_sub", |given| calculated(&two(given)?.map(Value::clone), i64::checked_sub)),
    ("sprig_mul", |given| calculated(given, i64::checked_mul)),
    ("sprig_div", |given| calculated(&two(given)?.map(Value::clone), i64::checked_div)),
    ("sprig_mod", |given| calculated(&two(given)?.map(Value::clone), i64::checked_rem)),
    ("sprig_max", |given| calculated(given, |one, other| Some(one.max(other)))),
    ("sprig_min", |given| calculated(given, |one, other| Some(one.min(other)))),
    // Lists.
    ("sprig_list", |given| Ok(Value::List(given.into()))),
    ("sprig_until", |given| {
        let count = whole(one(given)?)?;
        if count.unsigned_abs() > plain::LOOP_MAX.unsigned_abs() {
            return Err(wrong("until gives too many numbers"));
        }
        Ok(Value::List((0..count.abs()).map(|index| Value::Int(index * count.signum())).collect()))
    }),
    ("sprig_tuple", |given| Ok(Value::List(given.into()))),
    ("sprig_first", |given| Ok(items(one(given)?)?.first().cloned().unwrap_or(Value::Nil))),
    ("sprig_last", |given| Ok(items(one(given)?)?.last().cloned().unwrap_or(Value::Nil))),
    ("sprig_rest", |given| Ok(Value::List(items(one(given)?)?.get(1..).unwrap_or_default().into()))),
    ("sprig_initial", |given| {
        let items = items(one(given)?)?;
        Ok(Value::List(items[..items.len().saturating_sub(1)].into()))
    }),
    ("sprig_append", |given| {
        let [list, item] = two(given)?;
        Ok(Value::List(items(list)?.iter().chain([item]).cloned().collect()))
    }),
    ("sprig_prepend", |given| {
        let [list, item] = two(given)?;
        Ok(Value::List([item].into_iter().chain(items(list)?).cloned().collect()))
    }),
    ("sprig_concat", |given| {
        let lists = given.iter().map(items).collect::<Result<Vec<_>, _>>()?;
        Ok(Value::List(lists.concat().into()))
    }),
    ("sprig_reverse", |given| Ok(Value::List(items(one(given)?)?.iter().rev().cloned().collect()))),
    ("sprig_uniq", |given| {
        let mut found: Vec<Value> = Vec::new();
        for item in items(one(given)?)? {
            if !found.contains(item) {
                found.push(item.clone());
            }
        }
        Ok(Value::List(found.into()))
    }),
    ("sprig_compact", |given| {
        Ok(Value::List(items(one(given)?)?.iter().filter(|item| item.is_truthy()).cloned().collect()))
    }),
    ("sprig_without", |given| {
        let (list, left_out) = given.split_first().ok_or_else(|| wrong("without needs a list"))?;
        Ok(Value::List(items(list)?.iter().filter(|item| !left_out.contains(item)).cloned().collect()))
    }),
    ("sprig_has", |given| {
        let [item, list] = two(given)?;
        Ok(Value::Bool(items(list)?.contains(item)))
    }),
    ("sprig_sortAlpha", |given| {
        let mut texts: Vec<String> = items(one(given)?)?.iter().map(ToString::to_string).collect();
        texts.sort_unstable();
        Ok(Value::List(texts.into_iter().map(text).collect()))
    }),
    ("sprig_toStrings", |given| {
        Ok(Value::List(items(one(given)?)?.iter().map(|item| text(item.to_string())).collect()))
    }),
    ("sprig_splitList", |given| {
        let [separator, value] = texts(given)?;
        Ok(Value::List(value.split(&*separator).map(text).collect()))
    }),
    // Maps.
    ("sprig_dict", |given| {
        let pairs = given
            .chunks(2)
            .map(|pair| (Arc::from(pair[0].to_string()), pair.get(1).cloned().unwrap_or_else(|| text(""))));
        Ok(map(pairs))
    }),
    ("sprig_get", |given| {
        let [from, name] = two(given)?;
        Ok(fields(from)?.get(&*name.to_string()).cloned().unwrap_or_else(|| text("")))
    }),
    ("sprig_hasKey", |given| {
        let [from, name] = two(given)?;
        Ok(Value::Bool(fields(from)?.contains_key(&*name.to_string())))
    }),
    ("sprig_dig", |given| {
        let [names @ .., default, from] = given else {
            return Err(wrong("dig needs names, a default and a map"));
        };
        fields(from)?;
        Ok(names
            .iter()
            .try_fold(from, |value, name| value.field(&name.to_string()))
            .unwrap_or(default)
            .clone())
    }),
    ("sprig_pluck", |given| {
        let (name, maps) = given.split_first().ok_or_else(|| wrong("pluck needs a name"))?;
        Ok(Value::List(maps.iter().filter_map(|from| from.field(&name.to_string())).cloned().collect()))
    }),
    ("sprig_keys", |given| {
        let maps = given.iter().map(fields).collect::<Result<Vec<_>, _>>()?;
        Ok(Value::List(maps.into_iter().flat_map(BTreeMap::keys).map(|name| text(&**name)).collect()))
    }),
    ("sprig_values", |given| Ok(Value::List(fields(one(given)?)?.values().cloned().collect()))),
    ("sprig_pick", |given| chosen(given, true)),
    ("sprig_omit", |given| chosen(given, false)),
    ("sprig_merge", |given| {
        // The first that has a name gives its value.
        let maps = given.iter().rev().map(fields).collect::<Result<Vec<_>, _>>()?;
        Ok(map(maps.into_iter().flatten().map(|(name, value)| (Arc::clone(name), value.clone()))))
    }),
];

fn two(given: &[Value]) -> Result<[&Value; 2], TemplateError> {
    let [one, other] = given else { return Err(wrong("two arguments are needed")) };
    Ok([one, other])
}

/// A count below 0 sets no limit.
fn at_most(count: &str) -> usize {
    count.parse().unwrap_or(usize::MAX)
}

fn items(value: &Value) -> Result<&[Value], TemplateError> {
    let Value::List(items) = value else { return Err(wrong("a list is needed")) };
    Ok(items)
}

fn fields(value: &Value) -> Result<&BTreeMap<Arc<str>, Value>, TemplateError> {
    let Value::Map(fields) = value else { return Err(wrong("a map is needed")) };
    Ok(fields)
}

fn chosen(given: &[Value], are_kept: bool) -> Outcome {
    let (from, names) = given.split_first().ok_or_else(|| wrong("a map is needed"))?;
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let is_kept = |name: &str| names.iter().any(|named| named == name) == are_kept;
    let kept = fields(from)?.iter().filter(|(name, _)| is_kept(name));
    Ok(map(kept.map(|(name, value)| (Arc::clone(name), value.clone()))))
}

/// Fractions are cut off.
fn whole(value: &Value) -> Result<i64, TemplateError> {
    match value {
        Value::Float(number) => Ok(*number as i64),
        Value::Bool(truth) => Ok(i64::from(*truth)),
        other => plain::whole(other),
    }
}

fn calculated(given: &[Value], next: fn(i64, i64) -> Option<i64>) -> Outcome {
    let mut numbers = given.iter().map(whole);
    let first = numbers.next().unwrap_or(Ok(0))?;
    let result = numbers.try_fold(first, |result, number| {
        next(result, number?).ok_or_else(|| wrong("the result is no number"))
    });
    result.map(Value::Int)
}

fn part_of(value: &[u8], from: usize, to: usize) -> Result<String, TemplateError> {
    value.get(from..to).map(bytes::to_text).ok_or_else(|| wrong("a text has no such part"))
}

fn indented(given: &[Value]) -> Result<String, TemplateError> {
    let [spaces, value] = two(given)?;
    let spaces = " ".repeat(usize::try_from(whole(spaces)?).unwrap_or(0).min(1_000));
    Ok(format!("{spaces}{}", value.to_string().replace('\n', &format!("\n{spaces}"))))
}

/// What there is, with spaces between.
fn joined(given: &[Value], shown: fn(String) -> String) -> String {
    let there = given.iter().filter(|value| !matches!(value, Value::Nil));
    there.map(|value| shown(value.to_string())).collect::<Vec<_>>().join(" ")
}

/// As Go writes a text in a program.
fn quoted(value: &str) -> String {
    let mut quoted = String::from('"');
    for letter in value.chars() {
        match letter {
            '"' | '\\' => quoted.extend(['\\', letter]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x07' => quoted.push_str("\\a"),
            '\x08' => quoted.push_str("\\b"),
            '\x0b' => quoted.push_str("\\v"),
            '\x0c' => quoted.push_str("\\f"),
            '\0'..' ' | '\x7f' => quoted.push_str(&format!("\\x{:02x}", u32::from(letter))),
            _ => quoted.push(letter),
        }
    }
    quoted.push('"');
    quoted
}
