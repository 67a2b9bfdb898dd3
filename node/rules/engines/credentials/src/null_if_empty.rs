//! Lists and maps that are `null` when empty, as in Vault's responses for roles.

use std::ops::{Deref, DerefMut};

use conclave_schema::encode::View;
use conclave_schema::field::Type;
use conclave_schema::input::Input;
use conclave_schema::response::Schema;
use conclave_schema::{Encode, Invalid, Mismatch, Response};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A collection that is parsed and stored as a `T`, but is `null` in a response if it is empty.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NullIfEmpty<T>(pub T);

impl<T> Deref for NullIfEmpty<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> DerefMut for NullIfEmpty<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0
    }
}

impl<'body, T: Input<'body>> Input<'body> for NullIfEmpty<T> {
    const TYPE: Type = T::TYPE;

    fn read(body: &'body Map<String, Value>, name: &str) -> Result<Option<Self>, Invalid> {
        Ok(T::read(body, name)?.map(Self))
    }
}

impl<T: Encode> Encode for NullIfEmpty<T> {
    fn view(&self) -> View<'_> {
        if self.0.is_omitted() { View::Null } else { self.0.view() }
    }
}

impl<T: Response> Response for NullIfEmpty<T> {
    const SCHEMA: &'static Schema = <Option<T>>::SCHEMA;

    fn from_json(json: &Value) -> Result<Self, Mismatch> {
        T::from_json(json).map(Self)
    }
}
