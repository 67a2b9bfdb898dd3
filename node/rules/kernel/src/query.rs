//! The parameters of a request's URL.

use std::borrow::Cow;

use serde_json::{Map, Value};

/// The parameter that limits a page of a list.
pub const LIMIT: &str = "limit";

/// The decoded query parameters, in order.
#[derive(Debug, Clone, Default)]
pub struct Query(pub Vec<(String, String)>);

impl Query {
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(key, _)| key.as_str())
    }

    pub fn first(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Converts the query to a body, for requests that have none, such as GET. A repeated parameter becomes a
    /// list.
    pub fn fields(&self) -> Map<String, Value> {
        let mut fields = Map::new();
        for (name, value) in &self.0 {
            match fields.get_mut(name) {
                None => drop(fields.insert(name.clone(), value.as_str().into())),
                Some(Value::Array(values)) => values.push(value.as_str().into()),
                Some(single) => *single = Value::Array(vec![single.take(), value.as_str().into()]),
            }
        }
        fields
    }

    /// Like [`Self::fields`], but a repeated parameter keeps only its first value.
    pub fn first_fields(&self) -> Map<String, Value> {
        self.0.iter().rev().map(|(name, value)| (name.clone(), value.as_str().into())).collect()
    }

    /// Replaces the requested page size of a list with the one that policies allow.
    pub fn paged(&self, page: Option<u64>) -> Cow<'_, Self> {
        let Some(page) = page else { return Cow::Borrowed(self) };
        let others = self.0.iter().filter(|(key, _)| key != LIMIT).cloned();
        Cow::Owned(Self(others.chain([(LIMIT.to_owned(), page.to_string())]).collect()))
    }
}
