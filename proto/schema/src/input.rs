//! The types that a request's fields can have.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ipnet::IpNet;
use serde_json::Value;
use zeroize::Zeroizing;

use crate::Object;
use crate::encode::{Encode, View};
use crate::field::{Field, Type};
use crate::lenient::{self, Invalid};

/// A type that a field of a request can have. `Format` selects among the ways to read one type, such as a number
/// and a duration.
pub trait Input<'body, Format = Plain>: Sized {
    const TYPE: Type;
    /// See [`Field::members`].
    const MEMBERS: &'static [Field] = &[];

    /// Reads the field `name` from `body`. Returns `None` if the field counts as absent.
    fn read(body: &'body Object, name: &str) -> Result<Option<Self>, Invalid>;
}

/// The format of a field without an attribute.
pub struct Plain;
/// The format of `#[api(duration)]`.
pub struct Duration;
/// The format of `#[api(time)]`.
pub struct Time;
/// The format of `#[api(drop_blanks)]`.
pub struct DropBlanks;
/// The format of `#[api(paths)]`.
pub struct Paths;

/// Implements [`Input`]. Each row is `RUST_TYPE, FORMAT => DESCRIBED_TYPE, READER;`.
macro_rules! inputs {
    ($($ty:ty, $format:ty => $kind:ident, $read:expr;)*) => {$(
        impl<'body> Input<'body, $format> for $ty {
            const TYPE: Type = Type::$kind;

            fn read(body: &'body Object, name: &str) -> Result<Option<Self>, Invalid> {
                let read: fn(&'body Object, &str) -> Result<Option<Self>, Invalid> = $read;
                read(body, name)
            }
        }
    )*};
}

inputs! {
    bool, Plain => Boolean, lenient::boolean;
    i64, Plain => Integer, lenient::integer;
    u64, Plain => Integer, lenient::unsigned;
    i64, Duration => Duration, lenient::duration_s;
    u64, Duration => Duration, lenient::seconds;
    u64, Time => Time, lenient::moment_ms;
    String, Plain => Text, lenient::text;
    Zeroizing<String>, Plain => Secret, |body, name| Ok(lenient::text(body, name)?.map(Zeroizing::new));
    Vec<String>, Plain => Texts, lenient::texts;
    Vec<String>, DropBlanks => Texts, lenient::filled_texts;
    Vec<String>, Paths => Texts, lenient::paths;
    Vec<IpNet>, Plain => Texts, lenient::networks;
    BTreeMap<String, String>, Plain => Pairs, lenient::pairs;
    Cow<'body, Object>, Plain => Object, lenient::object;
    &'body Object, Plain => Object, lenient::single_object;
    &'body Value, Plain => Object, |body, name| Ok(body.get(name));
}

impl<'body, Format, T: Input<'body, Format>> Input<'body, Format> for Option<T> {
    const TYPE: Type = T::TYPE;
    const MEMBERS: &'static [Field] = T::MEMBERS;

    fn read(body: &'body Object, name: &str) -> Result<Option<Self>, Invalid> {
        Ok(T::read(body, name)?.map(Some))
    }
}

/// A field whose parse error is reported only if the handler uses the field. Otherwise clients may send
/// anything in it.
#[derive(Clone)]
pub enum Deferred<T> {
    Parsed(Result<T, Invalid>),
    /// Text that the user has typed, which a client sends on for the server to parse.
    Text(String),
}

impl<T: Clone> Deferred<T> {
    /// Returns the value, or the error from parsing it.
    pub fn get(&self) -> Result<T, Invalid> {
        match self {
            Self::Parsed(parsed) => parsed.clone(),
            Self::Text(_) => Err(Invalid::new("a field of the request was not parsed")),
        }
    }
}

impl<T: Default> Deferred<T> {
    /// Wraps the text of a command's flag, or returns the default if the flag was not given.
    pub fn from_flag(text: Option<String>) -> Self {
        text.map(Self::Text).unwrap_or_default()
    }
}

impl<T> From<T> for Deferred<T> {
    fn from(value: T) -> Self {
        Self::Parsed(Ok(value))
    }
}

impl<T: Default> Default for Deferred<T> {
    fn default() -> Self {
        T::default().into()
    }
}

impl<'body, Format, T: Input<'body, Format>> Input<'body, Format> for Deferred<T> {
    const TYPE: Type = T::TYPE;
    const MEMBERS: &'static [Field] = T::MEMBERS;

    fn read(body: &'body Object, name: &str) -> Result<Option<Self>, Invalid> {
        Ok(T::read(body, name).transpose().map(Self::Parsed))
    }
}

impl<T: Encode> Encode for Deferred<T> {
    fn view(&self) -> View<'_> {
        match self {
            Self::Parsed(parsed) => parsed.as_ref().map_or(View::Null, T::view),
            Self::Text(text) => View::Text(text),
        }
    }

    fn is_omitted(&self) -> bool {
        matches!(self, Self::Parsed(Ok(value)) if value.is_omitted())
    }
}

/// Refuses a text that is longer than `bytes_max`. Implements `#[api(bytes_max)]`.
pub fn bounded<T: Encode>(value: T, name: &str, bytes_max: usize) -> Result<T, Invalid> {
    if matches!(value.view(), View::Text(text) if text.len() > bytes_max) {
        return Err(Invalid::new(format!("{name} has at most {bytes_max} bytes")));
    }
    Ok(value)
}
