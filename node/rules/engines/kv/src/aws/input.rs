//! Parses the members of a request, and validates them as AWS does against its model. No error repeats a
//! value.

use std::borrow::Cow;
use std::fmt::Display;
use std::ops::RangeInclusive;

use conclave_kernel::Error;
use serde_json::{Map, Value};

use super::errors;
use crate::cloud::Request;

/// The allowed length of a version's ID, and of the `ClientRequestToken` that becomes one.
pub(super) const ID_CHARS: RangeInclusive<usize> = 32..=64;
pub(super) const LABEL_CHARS: RangeInclusive<usize> = 1..=256;
pub(super) const NEXT_TOKEN_CHARS: RangeInclusive<usize> = 1..=8_192;

/// The members of a request, or of a structure in it.
#[derive(Clone, Copy)]
pub(crate) struct Input<'a> {
    members: &'a Map<String, Value>,
    /// Whether the members come from the query of a read, in which every value that is not a string is
    /// encoded as JSON text.
    is_query: bool,
}

impl<'a> Input<'a> {
    pub(crate) fn from_request(request: &Request<'a>) -> Result<Self, Error> {
        Ok(Self { members: request.inner.body, is_query: !request.inner.operation.changes() })
    }

    pub(crate) fn from_members(members: &'a Map<String, Value>) -> Self {
        Self { members, is_query: false }
    }

    /// Parses a structure that is the member `name`, or an item of that member.
    pub(crate) fn from_structure(name: &str, value: &'a Value) -> Result<Self, Error> {
        value.as_object().map(Self::from_members).ok_or_else(|| wrong_type(name, "a structure"))
    }

    pub(crate) fn has(self, name: &str) -> bool {
        self.get(name).is_some()
    }

    fn get(self, name: &str) -> Option<&'a Value> {
        self.members.get(name).filter(|value| !value.is_null())
    }

    /// Returns a member that is not a string, decoding it if it comes from a query.
    pub(crate) fn value(self, name: &str) -> Result<Option<Cow<'a, Value>>, Error> {
        match self.get(name) {
            Some(Value::String(json)) if self.is_query => serde_json::from_str(json)
                .map(|value| Some(Cow::Owned(value)))
                .map_err(|_| wrong_type(name, "JSON")),
            found => Ok(found.map(Cow::Borrowed)),
        }
    }

    pub(crate) fn text(self, name: &str, chars: RangeInclusive<usize>) -> Result<Option<&'a str>, Error> {
        self.get(name).map(|value| checked_text(name, value, &chars)).transpose()
    }

    pub(crate) fn required_text(self, name: &str, chars: RangeInclusive<usize>) -> Result<&'a str, Error> {
        self.text(name, chars)?.ok_or_else(|| missing(name))
    }

    /// Parses a member that is an enumeration, and returns the choice that its text stands for.
    pub(crate) fn choice<T: Copy>(self, name: &str, choices: &[(&str, T)]) -> Result<Option<T>, Error> {
        let Some(given) = self.text(name, 0..=usize::MAX)? else { return Ok(None) };
        let chosen = choices.iter().find(|(text, _)| *text == given).map(|(_, choice)| Some(*choice));
        chosen.ok_or_else(|| {
            let texts: Vec<&str> = choices.iter().map(|(text, _)| *text).collect();
            violation(name, format_args!("satisfy enum value set: [{}]", texts.join(", ")))
        })
    }

    pub(crate) fn flag(self, name: &str) -> Result<Option<bool>, Error> {
        self.value(name)?
            .map(|value| value.as_bool().ok_or_else(|| wrong_type(name, "a boolean")))
            .transpose()
    }

    pub(crate) fn integer(self, name: &str, range: RangeInclusive<i64>) -> Result<Option<i64>, Error> {
        let Some(value) = self.value(name)? else { return Ok(None) };
        let number = value.as_i64().ok_or_else(|| wrong_type(name, "an integer"))?;
        check_range(name, "value", number, &range).map(|()| Some(number))
    }

    /// Parses an integer from 1 to `max`.
    pub(crate) fn count(self, name: &str, max: u16) -> Result<Option<usize>, Error> {
        Ok(self.integer(name, 1..=max.into())?.and_then(|count| usize::try_from(count).ok()))
    }

    /// Parses a list, with `item` parsing each of its items.
    pub(crate) fn list<T>(
        self,
        name: &str,
        length: RangeInclusive<usize>,
        item: impl Fn(&Value) -> Result<T, Error>,
    ) -> Result<Option<Vec<T>>, Error> {
        let Some(value) = self.value(name)? else { return Ok(None) };
        let items = value.as_array().ok_or_else(|| wrong_type(name, "a list"))?;
        check_range(name, "length", items.len(), &length)?;
        items.iter().map(item).collect::<Result<_, _>>().map(Some)
    }

    pub(crate) fn texts(
        self,
        name: &str,
        length: RangeInclusive<usize>,
        chars: RangeInclusive<usize>,
    ) -> Result<Option<Vec<String>>, Error> {
        self.list(name, length, |item| checked_text(name, item, &chars).map(str::to_owned))
    }
}

fn checked_text<'v>(name: &str, value: &'v Value, chars: &RangeInclusive<usize>) -> Result<&'v str, Error> {
    let text = value.as_str().ok_or_else(|| wrong_type(name, "a string"))?;
    check_range(name, "length", text.chars().count(), chars).map(|()| text)
}

pub(super) fn check_range<T: PartialOrd + Display>(
    name: &str,
    what: &str,
    given: T,
    range: &RangeInclusive<T>,
) -> Result<(), Error> {
    if range.contains(&given) {
        return Ok(());
    }
    let (side, bound) =
        if given < *range.start() { ("greater", range.start()) } else { ("less", range.end()) };
    Err(violation(name, format_args!("have {what} {side} than or equal to {bound}")))
}

pub(crate) fn missing(name: &str) -> Error {
    violation(name, "not be null")
}

pub(crate) fn violation(name: &str, constraint: impl Display) -> Error {
    let (first, rest) = name.split_at_checked(1).unwrap_or_default();
    errors::validation(format_args!(
        "1 validation error detected: Value at '{}{rest}' failed to satisfy constraint: Member must {constraint}",
        first.to_ascii_lowercase()
    ))
}

pub(super) fn wrong_type(name: &str, expected: &str) -> Error {
    errors::refusal("SerializationException", format_args!("{name} must be {expected}."))
}
