//! The functions of the Sprig library that Vault Agent's templates have as `sprig_NAME`. Arguments come in Sprig's order.
//!
//! Vault Agent leaves out the functions whose results differ each time, and those that read the environment.
//! Maps cannot be changed in place here.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest;
use gotmpl::{TemplateError, Value};

use super::bytes;
use super::plain::{self, FuncResult, Function, exec_error, map, one, raw, regex, text, texts};

const REPEATED_BYTES_MAX: usize = 1024 * 1024;

/// Sprig's names for functions that the agent has already.
pub const ALIASES: [(&str, &str); 22] = [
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
    ("sprig_default", |args| match args {
        [default] => Ok(default.clone()),
        [default, value] => Ok(if value.is_truthy() { value } else { default }.clone()),
        _ => Err(exec_error("default needs a default and a value")),
    }),
    ("sprig_empty", |args| Ok(Value::Bool(!one(args)?.is_truthy()))),
    ("sprig_coalesce", |args| Ok(args.iter().find(|value| value.is_truthy()).cloned().unwrap_or(Value::Nil))),
    ("sprig_ternary", |args| match args {
        [yes, no, Value::Bool(choice)] => Ok(if *choice { yes } else { no }.clone()),
        _ => Err(exec_error("ternary needs two values, and true or false")),
    }),
    ("sprig_all", |args| Ok(Value::Bool(args.iter().all(Value::is_truthy)))),
    ("sprig_any", |args| Ok(Value::Bool(args.iter().any(Value::is_truthy)))),
    ("sprig_fail", |_| Err(exec_error("the template calls fail"))),
    ("sprig_kindIs", |args| {
        let [kind, value] = two(args)?;
        let found = match value.type_name() {
            "list" => "slice",
            "nil" => "invalid",
            other => other,
        };
        Ok(Value::Bool(kind.as_str() == Some(found)))
    }),
    // Strings.
    ("sprig_nospace", |args| texts(args).map(|[value]| text(value.split_whitespace().collect::<String>()))),
    ("sprig_contains", |args| texts(args).map(|[part, value]| Value::Bool(value.contains(&part)))),
    ("sprig_hasPrefix", |args| texts(args).map(|[part, value]| Value::Bool(value.starts_with(&part)))),
    ("sprig_hasSuffix", |args| texts(args).map(|[part, value]| Value::Bool(value.ends_with(&part)))),
    ("sprig_trunc", |args| {
        let [count, value] = two(args)?;
        let count = integer(count)?;
        let value = bytes::from_text(&value.to_string());
        let length = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        Ok(text(match value.len().checked_sub(length) {
            Some(cut) if count < 0 => substring(&value, cut, value.len())?,
            Some(_) => substring(&value, 0, length)?,
            None => bytes::to_text(&value),
        }))
    }),
    ("sprig_substr", |args| {
        let [from, to, value] = args else { return Err(exec_error("substr needs two numbers and a string")) };
        let value = bytes::from_text(&value.to_string());
        let from = usize::try_from(integer(from)?).unwrap_or(0);
        let to = usize::try_from(integer(to)?).unwrap_or(usize::MAX).min(value.len());
        substring(&value, from, to).map(text)
    }),
    ("sprig_repeat", |args| {
        let [count, value] = two(args)?;
        let count = usize::try_from(integer(count)?).unwrap_or(0);
        let value = value.to_string();
        if value.len().saturating_mul(count) > REPEATED_BYTES_MAX {
            return Err(exec_error("the result of repeat is too long"));
        }
        Ok(text(value.repeat(count)))
    }),
    ("sprig_indent", |args| indent(args).map(text)),
    ("sprig_nindent", |args| indent(args).map(|value| text(format!("\n{value}")))),
    ("sprig_quote", |args| Ok(text(join_non_nil(args, |value| quote(&value))))),
    ("sprig_squote", |args| Ok(text(join_non_nil(args, |value| format!("'{value}'"))))),
    ("sprig_cat", |args| Ok(text(join_non_nil(args, |value| value)))),
    ("sprig_toString", |args| Ok(text(one(args)?.to_string()))),
    ("sprig_sha1sum", |args| {
        let [value] = raw(args)?;
        Ok(text(hex::encode(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, &value))))
    }),
    ("sprig_regexReplaceAllLiteral", |args| {
        let [pattern, value, by] = texts(args)?;
        Ok(text(regex(&pattern)?.replace_all(&value, regex::NoExpand(&by))))
    }),
    ("sprig_regexFindAll", |args| {
        let [pattern, value, count] = texts(args)?;
        let found = regex(&pattern)?
            .find_iter(&value)
            .take(at_most(&count))
            .map(|found| text(found.as_str()))
            .collect();
        Ok(Value::List(found))
    }),
    ("sprig_regexSplit", |args| {
        let [pattern, value, count] = texts(args)?;
        let parts = regex(&pattern)?.splitn(&value, at_most(&count)).map(text).collect();
        Ok(Value::List(parts))
    }),
    ("sprig_split", |args| {
        let [separator, value] = texts(args)?;
        Ok(map(value
            .split(&*separator)
            .enumerate()
            .map(|(index, part)| (format!("_{index}").into(), text(part)))))
    }),
    ("sprig_base", |args| {
        let [path] = texts(args)?;
        let last = path.rsplit('/').find(|part| !part.is_empty());
        Ok(text(last.unwrap_or(if path.is_empty() { "." } else { "/" })))
    }),
    ("sprig_regexFind", |args| {
        let [pattern, value] = texts(args)?;
        Ok(text(regex(&pattern)?.find(&value).map_or("", |found| found.as_str())))
    }),
    ("sprig_regexReplaceAll", |args| {
        let [pattern, value, by] = texts(args)?;
        Ok(text(regex(&pattern)?.replace_all(&value, by.as_str())))
    }),
    // Numbers.
    ("sprig_int", |args| integer(one(args)?).map(Value::Int)),
    ("sprig_int64", |args| integer(one(args)?).map(Value::Int)),
    ("sprig_atoi", |args| integer(one(args)?).map(Value::Int)),
    ("sprig_add", |args| arithmetic(args, i64::checked_add)),
    ("sprig_add1", |args| arithmetic(&[one(args)?.clone(), Value::Int(1)], i64::checked_add)),
    ("sprig_sub", |args| arithmetic(&two(args)?.map(Value::clone), i64::checked_sub)),
    ("sprig_mul", |args| arithmetic(args, i64::checked_mul)),
    ("sprig_div", |args| arithmetic(&two(args)?.map(Value::clone), i64::checked_div)),
    ("sprig_mod", |args| arithmetic(&two(args)?.map(Value::clone), i64::checked_rem)),
    ("sprig_max", |args| arithmetic(args, |one, other| Some(one.max(other)))),
    ("sprig_min", |args| arithmetic(args, |one, other| Some(one.min(other)))),
    // Lists.
    ("sprig_list", |args| Ok(Value::List(args.into()))),
    ("sprig_until", |args| {
        let count = integer(one(args)?)?;
        if count.unsigned_abs() > plain::LOOP_MAX.unsigned_abs() {
            return Err(exec_error("until gives too many numbers"));
        }
        Ok(Value::List((0..count.abs()).map(|index| Value::Int(index * count.signum())).collect()))
    }),
    ("sprig_tuple", |args| Ok(Value::List(args.into()))),
    ("sprig_first", |args| Ok(items(one(args)?)?.first().cloned().unwrap_or(Value::Nil))),
    ("sprig_last", |args| Ok(items(one(args)?)?.last().cloned().unwrap_or(Value::Nil))),
    ("sprig_rest", |args| Ok(Value::List(items(one(args)?)?.get(1..).unwrap_or_default().into()))),
    ("sprig_initial", |args| {
        let items = items(one(args)?)?;
        Ok(Value::List(items[..items.len().saturating_sub(1)].into()))
    }),
    ("sprig_append", |args| {
        let [list, item] = two(args)?;
        Ok(Value::List(items(list)?.iter().chain([item]).cloned().collect()))
    }),
    ("sprig_prepend", |args| {
        let [list, item] = two(args)?;
        Ok(Value::List([item].into_iter().chain(items(list)?).cloned().collect()))
    }),
    ("sprig_concat", |args| {
        let lists = args.iter().map(items).collect::<Result<Vec<_>, _>>()?;
        Ok(Value::List(lists.concat().into()))
    }),
    ("sprig_reverse", |args| Ok(Value::List(items(one(args)?)?.iter().rev().cloned().collect()))),
    ("sprig_uniq", |args| {
        let mut found: Vec<Value> = Vec::new();
        for item in items(one(args)?)? {
            if !found.contains(item) {
                found.push(item.clone());
            }
        }
        Ok(Value::List(found.into()))
    }),
    ("sprig_compact", |args| {
        Ok(Value::List(items(one(args)?)?.iter().filter(|item| item.is_truthy()).cloned().collect()))
    }),
    ("sprig_without", |args| {
        let (list, left_out) = args.split_first().ok_or_else(|| exec_error("without needs a list"))?;
        Ok(Value::List(items(list)?.iter().filter(|item| !left_out.contains(item)).cloned().collect()))
    }),
    ("sprig_has", |args| {
        let [item, list] = two(args)?;
        Ok(Value::Bool(items(list)?.contains(item)))
    }),
    ("sprig_sortAlpha", |args| {
        let mut texts: Vec<String> = items(one(args)?)?.iter().map(ToString::to_string).collect();
        texts.sort_unstable();
        Ok(Value::List(texts.into_iter().map(text).collect()))
    }),
    ("sprig_toStrings", |args| {
        Ok(Value::List(items(one(args)?)?.iter().map(|item| text(item.to_string())).collect()))
    }),
    ("sprig_splitList", |args| {
        let [separator, value] = texts(args)?;
        Ok(Value::List(value.split(&*separator).map(text).collect()))
    }),
    // Maps.
    ("sprig_dict", |args| {
        let pairs = args
            .chunks(2)
            .map(|pair| (Arc::from(pair[0].to_string()), pair.get(1).cloned().unwrap_or_else(|| text(""))));
        Ok(map(pairs))
    }),
    ("sprig_get", |args| {
        let [from, name] = two(args)?;
        Ok(fields(from)?.get(&*name.to_string()).cloned().unwrap_or_else(|| text("")))
    }),
    ("sprig_hasKey", |args| {
        let [from, name] = two(args)?;
        Ok(Value::Bool(fields(from)?.contains_key(&*name.to_string())))
    }),
    ("sprig_dig", |args| {
        let [names @ .., default, from] = args else {
            return Err(exec_error("dig needs names, a default and a map"));
        };
        fields(from)?;
        Ok(names
            .iter()
            .try_fold(from, |value, name| value.field(&name.to_string()))
            .unwrap_or(default)
            .clone())
    }),
    ("sprig_pluck", |args| {
        let (name, maps) = args.split_first().ok_or_else(|| exec_error("pluck needs a name"))?;
        Ok(Value::List(maps.iter().filter_map(|from| from.field(&name.to_string())).cloned().collect()))
    }),
    ("sprig_keys", |args| {
        let maps = args.iter().map(fields).collect::<Result<Vec<_>, _>>()?;
        Ok(Value::List(maps.into_iter().flat_map(BTreeMap::keys).map(|name| text(&**name)).collect()))
    }),
    ("sprig_values", |args| Ok(Value::List(fields(one(args)?)?.values().cloned().collect()))),
    ("sprig_pick", |args| select_keys(args, true)),
    ("sprig_omit", |args| select_keys(args, false)),
    ("sprig_merge", |args| {
        // Reversed, because the first map that has a key wins.
        let maps = args.iter().rev().map(fields).collect::<Result<Vec<_>, _>>()?;
        Ok(map(maps.into_iter().flatten().map(|(name, value)| (Arc::clone(name), value.clone()))))
    }),
];

fn two(args: &[Value]) -> Result<[&Value; 2], TemplateError> {
    let [one, other] = args else { return Err(exec_error("two arguments are needed")) };
    Ok([one, other])
}

/// Parses a maximum count. A negative count means no limit.
fn at_most(count: &str) -> usize {
    count.parse().unwrap_or(usize::MAX)
}

fn items(value: &Value) -> Result<&[Value], TemplateError> {
    let Value::List(items) = value else { return Err(exec_error("a list is needed")) };
    Ok(items)
}

fn fields(value: &Value) -> Result<&BTreeMap<Arc<str>, Value>, TemplateError> {
    let Value::Map(fields) = value else { return Err(exec_error("a map is needed")) };
    Ok(fields)
}

/// Returns a map with only the named keys if `are_kept` is set, and otherwise without them.
fn select_keys(args: &[Value], are_kept: bool) -> FuncResult {
    let (from, names) = args.split_first().ok_or_else(|| exec_error("a map is needed"))?;
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let is_kept = |name: &str| names.iter().any(|named| named == name) == are_kept;
    let kept = fields(from)?.iter().filter(|(name, _)| is_kept(name));
    Ok(map(kept.map(|(name, value)| (Arc::clone(name), value.clone()))))
}

/// Converts a value to an integer. Fractions are truncated.
fn integer(value: &Value) -> Result<i64, TemplateError> {
    match value {
        Value::Float(number) => Ok(*number as i64),
        Value::Bool(boolean) => Ok(i64::from(*boolean)),
        other => plain::integer(other),
    }
}

/// Combines all arguments from left to right with `next`, which returns `None` if there is no result.
fn arithmetic(args: &[Value], next: fn(i64, i64) -> Option<i64>) -> FuncResult {
    let mut numbers = args.iter().map(integer);
    let first = numbers.next().unwrap_or(Ok(0))?;
    let result = numbers.try_fold(first, |result, number| {
        next(result, number?).ok_or_else(|| exec_error("the calculation overflows or divides by zero"))
    });
    result.map(Value::Int)
}

fn substring(value: &[u8], from: usize, to: usize) -> Result<String, TemplateError> {
    value.get(from..to).map(bytes::to_text).ok_or_else(|| exec_error("the range is outside of the string"))
}

fn indent(args: &[Value]) -> Result<String, TemplateError> {
    let [spaces, value] = two(args)?;
    let spaces = " ".repeat(usize::try_from(integer(spaces)?).unwrap_or(0).min(1_000));
    Ok(format!("{spaces}{}", value.to_string().replace('\n', &format!("\n{spaces}"))))
}

/// Joins the arguments that are not nil, with spaces.
fn join_non_nil(args: &[Value], decorate: fn(String) -> String) -> String {
    let values = args.iter().filter(|value| !matches!(value, Value::Nil));
    values.map(|value| decorate(value.to_string())).collect::<Vec<_>>().join(" ")
}

/// Formats a value as a Go string literal.
fn quote(value: &str) -> String {
    let mut quoted = String::from('"');
    for character in value.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            '\x07' => quoted.push_str("\\a"),
            '\x08' => quoted.push_str("\\b"),
            '\x0b' => quoted.push_str("\\v"),
            '\x0c' => quoted.push_str("\\f"),
            '\0'..' ' | '\x7f' => quoted.push_str(&format!("\\x{:02x}", u32::from(character))),
            _ => quoted.push(character),
        }
    }
    quoted.push('"');
    quoted
}
