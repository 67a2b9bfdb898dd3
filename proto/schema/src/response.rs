//! The types that a response can have: how each is described, and how a client reads it.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use zeroize::Zeroizing;

use crate::Object;
use crate::encode::{Encode, View};

/// A type that a response, or a member of one, can have.
pub trait Response: Encode + Sized {
    const SCHEMA: &'static Schema;

    /// Reads the value from a response's JSON. `null` counts as empty.
    fn from_json(json: &Value) -> Result<Self, Mismatch>;
}

/// What a handler's signature can name as the `data` of its reply: a [`Response`], or [`Undeclared`].
pub trait ReplyData {
    const DECLARED: Option<&'static Schema>;
}

impl<T: Response> ReplyData for T {
    const DECLARED: Option<&'static Schema> = Some(T::SCHEMA);
}

/// Stands for a reply that has no `data`, or whose `data` has no declared type.
pub enum Undeclared {}

impl ReplyData for Undeclared {
    const DECLARED: Option<&'static Schema> = None;
}

/// The description of a JSON value, from which OpenAPI and the reference are made.
#[derive(Debug, PartialEq, Eq)]
pub enum Schema {
    Any,
    Boolean,
    Integer,
    Number,
    Text,
    Nullable(&'static Self),
    List(&'static Self),
    Map(&'static Self),
    Either(&'static Self, &'static Self),
    /// A declared struct. `path` is its Rust path, or `None` for a generic struct.
    Struct {
        path: Option<&'static str>,
        members: &'static [Member],
    },
}

#[derive(Debug, PartialEq, Eq)]
pub struct Member {
    pub name: &'static str,
    pub help: &'static str,
    pub schema: &'static Schema,
    pub presence: Presence,
}

/// When a member of a struct is sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presence {
    Always,
    UnlessEmpty,
    /// The member is a struct whose own members are sent in its place.
    Flattened,
}

impl Schema {
    /// Whether `json` contains any member of the struct that this schema describes. True for other types.
    fn has_member_in(&self, json: &Value) -> bool {
        match self {
            Self::Nullable(inner) => inner.has_member_in(json),
            Self::Struct { members, .. } => members.iter().any(|member| match member.presence {
                Presence::Flattened => member.schema.has_member_in(json),
                _ => json.get(member.name).is_some(),
            }),
            _ => true,
        }
    }
}

/// The error for a response that does not match its declared type. The message contains only declared names,
/// and no value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "the server's response is not understood: data{path} should be {expected}. Use a client of the server's release"
)]
pub struct Mismatch {
    path: String,
    expected: &'static str,
}

impl Mismatch {
    pub fn expected(expected: &'static str) -> Self {
        Self { path: String::new(), expected }
    }

    /// Puts the name of the enclosing member before the path.
    fn within(self, name: &str) -> Self {
        Self { path: format!(".{name}{}", self.path), ..self }
    }
}

/// Accepts an object or `null`.
pub fn expect_object(json: &Value) -> Result<(), Mismatch> {
    if json.is_object() || json.is_null() { Ok(()) } else { Err(Mismatch::expected("an object")) }
}

/// Reads a member of an object. A missing member is read as `null`.
pub fn member<T: Response>(json: &Value, name: &'static str) -> Result<T, Mismatch> {
    T::from_json(&json[name]).map_err(|mismatch| mismatch.within(name))
}

/// Reads a flattened member from the enclosing object. An `Option` is `None` if none of its members is
/// present.
pub fn flattened<T: Response>(json: &Value) -> Result<T, Mismatch> {
    T::from_json(if T::SCHEMA.has_member_in(json) { json } else { &Value::Null })
}

/// Implements [`Response`] for types without parameters. Each row is `TYPES => SCHEMA, EXPECTED, |json| READER;`,
/// where `EXPECTED` names the type in a [`Mismatch`].
macro_rules! responses {
    ($($($ty:ty),+ => $schema:expr, $expected:literal, |$json:ident| $read:expr;)*) => {$($(
        impl Response for $ty {
            const SCHEMA: &'static Schema = &$schema;

            fn from_json($json: &Value) -> Result<Self, Mismatch> {
                if $json.is_null() {
                    return Ok(Self::default());
                }
                $read.ok_or_else(|| Mismatch::expected($expected))
            }
        }
    )+)*};
}

responses! {
    bool => Schema::Boolean, "true or false", |json| json.as_bool();
    u8, u16, u32, u64, usize, i32, i64 => Schema::Integer, "an integer", |json| integer(json);
    f64 => Schema::Number, "a number", |json| json.as_f64();
    String, Cow<'_, str>, Zeroizing<String> => Schema::Text, "a string", |json| text(json);
    Object => Schema::Map(&Schema::Any), "an object", |json| json.as_object().cloned();
}

fn integer<T: TryFrom<i128>>(json: &Value) -> Option<T> {
    json.as_number()?.as_i128()?.try_into().ok()
}

fn text<T: From<String>>(json: &Value) -> Option<T> {
    Some(json.as_str()?.to_owned().into())
}

impl Response for Value {
    const SCHEMA: &'static Schema = &Schema::Any;

    fn from_json(json: &Value) -> Result<Self, Mismatch> {
        Ok(json.clone())
    }
}

impl<T: Response> Response for Option<T> {
    const SCHEMA: &'static Schema = &Schema::Nullable(T::SCHEMA);

    fn from_json(json: &Value) -> Result<Self, Mismatch> {
        Ok(if json.is_null() { None } else { Some(T::from_json(json)?) })
    }
}

impl<T: Response> Response for Vec<T> {
    const SCHEMA: &'static Schema = &Schema::List(T::SCHEMA);

    fn from_json(json: &Value) -> Result<Self, Mismatch> {
        if !json.is_array() && !json.is_null() {
            return Err(Mismatch::expected("a list"));
        }
        let mut list = Self::new();
        for item in json.as_array().into_iter().flatten() {
            list.push(T::from_json(item)?);
        }
        Ok(list)
    }
}

impl<T: Response + Ord> Response for BTreeSet<T> {
    const SCHEMA: &'static Schema = &Schema::List(T::SCHEMA);

    fn from_json(json: &Value) -> Result<Self, Mismatch> {
        Vec::from_json(json).map(Self::from_iter)
    }
}

impl<T: Response> Response for BTreeMap<String, T> {
    const SCHEMA: &'static Schema = &Schema::Map(T::SCHEMA);

    fn from_json(json: &Value) -> Result<Self, Mismatch> {
        expect_object(json)?;
        let mut map = Self::new();
        for (name, value) in json.as_object().into_iter().flatten() {
            map.insert(name.clone(), T::from_json(value)?);
        }
        Ok(map)
    }
}

/// A response or member that has two forms. A client gets the first form that parses, so this type cannot
/// tell two structs apart.
#[derive(Clone, PartialEq, Eq)]
pub enum Either<L, R> {
    Left(L),
    Right(R),
}

impl<L: Encode, R: Encode> Encode for Either<L, R> {
    fn view(&self) -> View<'_> {
        match self {
            Self::Left(value) => value.view(),
            Self::Right(value) => value.view(),
        }
    }
}

impl<L: Response, R: Response> Response for Either<L, R> {
    const SCHEMA: &'static Schema = &Schema::Either(L::SCHEMA, R::SCHEMA);

    fn from_json(json: &Value) -> Result<Self, Mismatch> {
        L::from_json(json).map(Self::Left).or_else(|_| R::from_json(json).map(Self::Right))
    }
}
