//! Fields that have one of a fixed set of values.

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

use crate::encode::{Encode, View};
use crate::field::Type;
use crate::input::Input;
use crate::response::{Mismatch, Response, Schema};
use crate::{Invalid, Object, lenient};

/// An enum whose variants have names on the wire. `#[derive(Choice)]` implements it.
pub trait Choice: Copy + 'static {
    /// All variants, in the order of their declaration.
    const ALL: &'static [Self];
    /// The names of all variants, separated by spaces. A request's description is made from this, so a name
    /// may contain a space only in an enum that no request uses.
    const NAMES: &'static str;

    fn name(self) -> &'static str;

    fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|choice| choice.name() == name)
    }

    fn from_name_ignoring_case(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|choice| choice.name().eq_ignore_ascii_case(name))
    }
}

/// A [`Choice`] as another program has sent it, which may be a value that this release does not know.
///
/// A handler refuses an unknown value itself, because clients match Vault's message for each field. A client
/// keeps it, because a later release may have added it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum OneOf<T> {
    Known(T),
    /// Any other text. It is empty if the field was empty or absent.
    Other(String),
}

impl<T: Choice> OneOf<T> {
    /// Returns the choice, or `None` if the text is empty or unknown.
    pub fn known(&self) -> Option<T> {
        match self {
            Self::Known(choice) => Some(*choice),
            Self::Other(_) => None,
        }
    }

    /// Like [`Self::known`], but an empty or absent field means `default`.
    pub fn known_or(&self, default: T) -> Option<T> {
        if self.is_empty() { Some(default) } else { self.known() }
    }

    pub fn known_ignoring_case(&self) -> Option<T> {
        T::from_name_ignoring_case(self.as_str())
    }

    pub fn is_empty(&self) -> bool {
        self.as_str().is_empty()
    }

    pub fn as_str(&self) -> &str {
        match self {
            Self::Known(choice) => choice.name(),
            Self::Other(text) => text,
        }
    }

    pub fn from_text(text: impl Into<String>) -> Self {
        let text = text.into();
        T::from_name(&text).map_or(Self::Other(text), Self::Known)
    }
}

impl<T> Default for OneOf<T> {
    fn default() -> Self {
        Self::Other(String::new())
    }
}

impl<T: Choice> From<T> for OneOf<T> {
    fn from(choice: T) -> Self {
        Self::Known(choice)
    }
}

impl<T: Choice + PartialEq> PartialEq<T> for OneOf<T> {
    fn eq(&self, choice: &T) -> bool {
        self.known() == Some(*choice)
    }
}

impl<T: Choice> fmt::Display for OneOf<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.as_str())
    }
}

impl<T: Choice> Input<'_> for OneOf<T> {
    const TYPE: Type = Type::Choice(T::NAMES);

    fn read(body: &Object, name: &str) -> Result<Option<Self>, Invalid> {
        Ok(lenient::text(body, name)?.map(Self::from_text))
    }
}

impl<T: Choice> Encode for OneOf<T> {
    fn view(&self) -> View<'_> {
        View::Text(self.as_str())
    }
}

impl<T: Choice> Response for OneOf<T> {
    const SCHEMA: &'static Schema = &Schema::Text;

    fn from_json(json: &Value) -> Result<Self, Mismatch> {
        String::from_json(json).map(Self::from_text)
    }
}

/// A record stores the text, so that it stays readable whichever release wrote it.
impl<T: Choice> Serialize for OneOf<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

impl<'de, T: Choice> Deserialize<'de> for OneOf<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer).map(Self::from_text)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[derive(Debug, Clone, Copy, PartialEq, crate::Choice)]
    enum Padding {
        NoPadding,
        #[api(rename = "OAEP")]
        Oaep,
    }

    #[test]
    fn a_variant_is_named_in_snake_case_unless_it_is_renamed() {
        assert_eq!(Padding::NAMES, "no_padding OAEP");
        assert_eq!(Padding::from_name("oaep"), None);
        assert_eq!(Padding::from_name_ignoring_case("oaep"), Some(Padding::Oaep));
    }

    #[test]
    fn a_value_of_a_later_release_is_kept_and_is_not_taken_for_the_default() {
        let later = OneOf::<Padding>::from_json(&json!("pss")).unwrap();
        assert_eq!(later.to_json(), json!("pss"));
        assert_eq!(later.known_or(Padding::Oaep), None);

        let absent = OneOf::<Padding>::from_json(&Value::Null).unwrap();
        assert_eq!(absent.known_or(Padding::Oaep), Some(Padding::Oaep));
    }
}
