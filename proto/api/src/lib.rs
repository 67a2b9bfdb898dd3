//! The requests and responses that the server shares with our clients. Types that only the server uses are
//! declared beside their handlers.
//!
//! [`conclave_schema`] says how they are declared. The first paragraph of a field's doc comment is its help for
//! users, so changing it changes `path-help`, the reference and the OpenAPI document.
//!
//! The names in this crate are not promised to other programs. Only the client library's are.

/// Lets a struct with `#[api(client)]` be a field of another request, where it is a JSON object.
macro_rules! nested_request {
    ($request:ty) => {
        const _: () = {
            use conclave_schema::encode::{Encode, Members, View};
            use conclave_schema::field::{Field, Type};
            use conclave_schema::input::Input;
            use conclave_schema::{Invalid, Object, lenient};

            impl Input<'_> for $request {
                const TYPE: Type = Type::Object;
                const MEMBERS: &'static [Field] = Self::FIELDS;

                fn read(body: &Object, name: &str) -> Result<Option<Self>, Invalid> {
                    lenient::object(body, name)?.as_deref().map(Self::parse).transpose()
                }
            }

            impl Encode for $request {
                fn view(&self) -> View<'_> {
                    let mut members = Members::default();
                    self.add_to(&mut members);
                    members.into_view()
                }
            }
        };
    };
}

pub mod auth;
pub mod cluster;
pub mod database;
pub mod guarded;
pub mod identity;
pub mod kv;
pub mod pki;
pub mod policy;
pub mod restart;
pub mod review;
pub mod rotation;
pub mod system;
pub mod teams;
pub mod token;
pub mod transit;
