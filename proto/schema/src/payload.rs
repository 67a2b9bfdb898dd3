//! The body of a request, as a handler's signature names it.
//!
//! A row of a table takes its description of the body from the handler's [`Payload`], so the description and
//! the parser cannot differ. The handler chooses when to parse, because clients rely on the order of errors:
//! a missing role is reported before a bad field.

use std::marker::PhantomData;

use crate::field::{Body, Field, Fields};
use crate::{Invalid, Object};

/// A JSON body that has the fields of `T` and has not been parsed yet.
///
/// `T` is a struct with `#[derive(Request)]`, a tuple of such structs, or [`AnyFields`]. A struct that borrows
/// from the body is named with the lifetime `'static`.
pub struct Payload<'body, T> {
    json: &'body Object,
    fields: PhantomData<fn() -> T>,
}

impl<T> Clone for Payload<'_, T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Payload<'_, T> {}

impl<'body, T> Payload<'body, T> {
    pub fn new(json: &'body Object) -> Self {
        Self { json, fields: PhantomData }
    }

    pub fn parse(self) -> Result<T, Invalid>
    where
        T: Parse<'body>,
    {
        T::parse_body(self.json)
    }

    /// Applies the body to the `current` settings. A field that the body lacks keeps its value.
    pub fn update(self, current: T) -> Result<T, Invalid>
    where
        T: Settings,
    {
        current.update_from(self.json)
    }

    /// Returns the body as the client sent it, for rules that depend on which fields were sent.
    pub fn json(self) -> &'body Object {
        self.json
    }
}

/// A type that can be the parameter of a [`Payload`]. It describes the body.
pub trait Contents {
    const BODY: Body;
}

/// A body whose field names the client chooses, such as a secret of KV v1.
pub struct AnyFields;

impl Contents for AnyFields {
    const BODY: Body = Body::Any;
}

/// The description of a struct's fields. `#[derive(Request)]` implements it.
pub trait FieldGroup {
    const FIELDS: &'static [Field];
}

impl<T: FieldGroup> Contents for T {
    const BODY: Body = Body::Checked(Fields(&[T::FIELDS]));
}

/// The parser of a struct's fields. `#[derive(Request)]` implements it.
pub trait Parse<'body>: Sized {
    fn parse_body(body: &'body Object) -> Result<Self, Invalid>;
}

/// A struct that a request changes field by field. `#[api(settings)]` implements it.
pub trait Settings: Sized {
    fn update_from(self, body: &Object) -> Result<Self, Invalid>;
}

/// Lets a body consist of several groups of fields.
macro_rules! groups {
    ($($group:ident),+) => {
        impl<$($group: FieldGroup),+> Contents for ($($group,)+) {
            const BODY: Body = Body::Checked(Fields(&[$($group::FIELDS),+]));
        }

        impl<'body, $($group: Parse<'body>),+> Parse<'body> for ($($group,)+) {
            fn parse_body(body: &'body Object) -> Result<Self, Invalid> {
                Ok(($($group::parse_body(body)?,)+))
            }
        }

        impl<'body, $($group),+> Payload<'body, ($($group,)+)> {
            /// Returns a payload for each group, so that each can be parsed when it is needed.
            pub fn split(self) -> ($(Payload<'body, $group>,)+) {
                ($(Payload::<$group>::new(self.json),)+)
            }
        }
    };
}

groups!(A, B);
groups!(A, B, C);
groups!(A, B, C, D);
groups!(A, B, C, D, E);
groups!(A, B, C, D, E, F);
groups!(A, B, C, D, E, F, G);
groups!(A, B, C, D, E, F, G, H);
