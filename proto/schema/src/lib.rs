//! One declaration for each request and response of the API. Parsing, help, OpenAPI and the clients' types come from it.
//!
//! ```text
//! #[derive(Request)]                                  #[derive(Response)]
//! struct LeaseRequest {                               struct Lease {
//!     /// Lifetime. Default: the mount's.                 ttl: u64,
//!     #[api(duration)]                                    #[api(omit_empty)]
//!     ttl: Option<u64>,                                   note: String,
//! }                                                   }
//!
//! fn renew(.., payload: Payload<'_, LeaseRequest>) -> Result<Plan<Lease>, Error>
//! payload.parse()?                                    Reply::of(&lease), Lease::from_json(answer.data())?
//! ```
//!
//! The first paragraph of a field's doc comment is its help for users.
//!
//! These are not serde's and schemars' macros, for three reasons. Serde's errors repeat the value, which may be a secret, and do
//! not name the field. Vault's spellings and its meanings of `null` would need an attribute on every field. And their code takes
//! several times as long to compile.
//!
//! # Requests
//!
//! A field's type says how it is read: [`input`] has the types. An absent field is `None`, or else the type's default.
//!
//! | on the struct | |
//! |---|---|
//! | `ignored = "a b"` | see [`field::ignored`] |
//! | `settings` | adds `updated(self, body)`: an absent field keeps its value. As in Vault, `null` keeps a duration, turns a `bool` off and empties a list. It restores any other field to that of `Self::default()` |
//! | `client` | adds `to_body(&self)`, which leaves out `None`, and empty values of fields without `default` |
//!
//! | on a field | |
//! |---|---|
//! | `duration`, `time` | the number is seconds, also as `1h30m`; or Unix milliseconds, from RFC 3339 or seconds |
//! | `drop_blanks` | `[""]` is an empty list. Only for lists that lift no restriction by being empty: see [`lenient::texts`] |
//! | `paths` | the items of a list are not trimmed, because they may name secrets: see [`lenient::paths`] |
//! | `null_is_default` | in `settings`, `null` restores the default of this duration, `bool` or list too |
//! | `default = VALUE` | for an absent field |
//! | `bytes_max = N` | longer text is refused |
//! | `with = FUNCTION` | reads the field instead: `fn(&Object, name: &str) -> Result<FieldType, Invalid>` |
//! | `required` | for the description. The handler checks, since clients match Vault's messages |
//! | `secret`, `kind = Objects` | the described [`field::Type`], where it does not follow from Rust's |
//! | `members = FIELDS` | the known members of a map, so that a misspelling of one is noticed |
//! | `hidden` | read, but not described |
//! | `only_for = List` | a query parameter of one operation |
//!
//! # Responses
//!
//! Members are sent in the order of their names, as Vault sends them. `None` is `null`. With `omit_empty`, a member is left out if
//! it is `None`, or if it is no `Option` and is 0, false or empty.
//!
//! Clients also talk to other releases. So they skip unknown members, and read a missing one as `None`, or else as empty. A member
//! whose absence must not be taken for "none" has to be an `Option`.
//!
//! # Both
//!
//! A field with a fixed set of values is a [`OneOf`] of an enum with `#[derive(Choice)]`. A variant's name on the wire is in snake
//! case, unless it has `#[api(rename = "name")]`.
//!
//! `rename = "name"` and `flatten` are as in serde. One struct can be the request, the response and the stored record: `read_only`
//! keeps a field out of the request, `write_only` out of the response, and `skip` out of both.

// The derived code refers to `::conclave_schema`, so that name must also resolve inside this crate.
extern crate self as conclave_schema;

mod choice;
pub mod encode;
pub mod field;
pub mod input;
pub mod lenient;
pub mod list;
mod operation;
pub mod payload;
pub mod response;
#[cfg(test)]
mod tests;

pub use conclave_schema_derive::{Choice, Request, Response};
pub use serde_json::Value;

pub use self::choice::{Choice, OneOf};
pub use self::encode::Encode;
pub use self::input::Deferred;
pub use self::lenient::Invalid;
pub use self::operation::Operation;
pub use self::payload::{AnyFields, Payload};
pub use self::response::{Either, Mismatch, Response};

pub type Object = serde_json::Map<String, Value>;
