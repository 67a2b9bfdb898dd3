//! Writes declared types as JSON. Each type only lends its members to one shared serializer. So little code
//! is generated for each type, and no secret is copied on the way.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Serialize, Serializer};
use serde_json::Value;
use zeroize::{Zeroize, Zeroizing};

use crate::Object;

/// A value that can be written as JSON.
pub trait Encode {
    /// Lends the top level of the value.
    fn view(&self) -> View<'_>;

    /// Whether `omit_empty` leaves this value out.
    fn is_omitted(&self) -> bool {
        match self.view() {
            View::Null | View::Boolean(false) | View::Integer(0) | View::Text("") => true,
            View::List(items) => items.is_empty(),
            View::Object(members) => members.is_empty(),
            _ => false,
        }
    }

    fn to_json(&self) -> Value {
        self.view().to_json()
    }
}

/// The top level of a JSON value.
pub enum View<'a> {
    Null,
    Boolean(bool),
    Integer(i128),
    Float(f64),
    /// A number that keeps the digits as a user has written them.
    Number(&'a serde_json::Number),
    Text(&'a str),
    List(Vec<&'a dyn Encode>),
    Object(Vec<(&'a str, &'a dyn Encode)>),
}

impl View<'_> {
    fn to_json(&self) -> Value {
        serde_json::to_value(self).expect("the names of members are text")
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("the names of members are text")
    }
}

impl Serialize for View<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Boolean(value) => value.serialize(serializer),
            Self::Integer(value) => value.serialize(serializer),
            Self::Float(value) => value.serialize(serializer),
            Self::Number(value) => value.serialize(serializer),
            Self::Text(value) => value.serialize(serializer),
            Self::List(items) => serializer.collect_seq(items.iter().map(|item| item.view())),
            Self::Object(members) => {
                serializer.collect_map(members.iter().map(|(name, value)| (name, value.view())))
            }
        }
    }
}

/// Collects the members of a struct.
#[derive(Default)]
pub struct Members<'a>(Vec<(&'a str, &'a dyn Encode)>);

impl<'a> Members<'a> {
    pub fn with_capacity(capacity: usize) -> Self {
        Self(Vec::with_capacity(capacity))
    }

    pub fn add(&mut self, name: &'a str, value: &'a dyn Encode) {
        self.0.push((name, value));
    }

    pub fn add_unless_empty(&mut self, name: &'a str, value: &'a dyn Encode) {
        if !value.is_omitted() {
            self.add(name, value);
        }
    }

    /// Adds the members of `value`, if it is an object.
    pub fn flatten(&mut self, value: &'a dyn Encode) {
        if let View::Object(members) = value.view() {
            self.0.extend(members);
        }
    }

    /// Returns the members as an object, sorted by name. If several have the same name, the first is kept.
    pub fn into_view(mut self) -> View<'a> {
        self.0.sort_by_key(|(name, _)| *name);
        self.0.dedup_by_key(|(name, _)| *name);
        View::Object(self.0)
    }

    pub fn into_json(self) -> Value {
        self.into_view().to_json()
    }
}

/// Implements [`Encode`] for types without parameters. Each row is `TYPES => |value| VIEW;`.
macro_rules! views {
    ($($($ty:ty),+ => |$value:ident| $view:expr;)*) => {$($(
        impl Encode for $ty {
            fn view(&self) -> View<'_> {
                let $value = self;
                $view
            }
        }
    )+)*};
}

views! {
    bool => |value| View::Boolean(*value);
    u8, u16, u32, u64, usize, i32, i64 => |value| View::Integer(*value as i128);
    f64 => |value| View::Float(*value);
    String, Cow<'_, str> => |value| View::Text(value);
    Object => |value| object(value);
    Cow<'_, Object> => |value| object(value.iter());
    Value => |value| match value {
        Value::Null => View::Null,
        Value::Bool(value) => value.view(),
        Value::Number(value) => View::Number(value),
        Value::String(value) => value.view(),
        Value::Array(items) => items.view(),
        Value::Object(members) => members.view(),
    };
}

impl<T: Encode> Encode for Option<T> {
    fn view(&self) -> View<'_> {
        self.as_ref().map_or(View::Null, T::view)
    }

    fn is_omitted(&self) -> bool {
        self.is_none()
    }
}

impl<T: Encode> Encode for &T {
    fn view(&self) -> View<'_> {
        T::view(self)
    }
}

impl<T: Encode + Zeroize> Encode for Zeroizing<T> {
    fn view(&self) -> View<'_> {
        T::view(self)
    }
}

impl<T: Encode> Encode for Vec<T> {
    fn view(&self) -> View<'_> {
        list(self)
    }
}

impl<T: Encode> Encode for BTreeSet<T> {
    fn view(&self) -> View<'_> {
        list(self)
    }
}

impl<T: Encode> Encode for BTreeMap<String, T> {
    fn view(&self) -> View<'_> {
        object(self)
    }
}

// These generic functions use plain loops, because a chain of iterators would be compiled again for each type.
fn list<'a, T: Encode + 'a>(items: impl IntoIterator<Item = &'a T>) -> View<'a> {
    let mut list = Vec::<&dyn Encode>::new();
    for item in items {
        list.push(item);
    }
    View::List(list)
}

fn object<'a, T: Encode + 'a>(entries: impl IntoIterator<Item = (&'a String, &'a T)>) -> View<'a> {
    let mut members = Members::default();
    for (name, value) in entries {
        members.add(name, value);
    }
    View::Object(members.0)
}
