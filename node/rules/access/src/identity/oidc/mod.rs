//! Identity tokens: signed JWTs that prove an entity's identity to other services; and an OpenID provider, so
//! that users log in to those services through Conclave.
//!
//! ```text
//! key       signs, and is rotated automatically (key)
//! role      the claims of a token               token/NAME -> a token for the caller's entity (role)
//! provider  an issuer with clients and scopes   (provider, client, scope, assignment)
//!             authorize  the caller's entity    -> a code   (authorize): sealed, and not stored
//!             token      the client, by a code  -> an access token and an ID token   (exchange)
//!             userinfo   the access token       -> claims   (user_info)
//! ```
//!
//! All settings and keys are one record (`table.rs`), so that no reference can be dangling.
//!
//! An access token opens only `userinfo`.

mod algorithm;
pub mod assignment;
pub mod authorize;
mod claims;
pub mod client;
pub mod exchange;
pub mod introspect;
pub mod key;
pub mod key_import;
mod merge;
pub mod provider;
mod public_key;
mod records;
mod refusal;
pub mod role;
pub mod scope;
pub mod settings;
mod table;
#[cfg(test)]
mod tests;
pub mod user_info;

use conclave_kernel::{Context, Error, Reply, fields};
use conclave_proto::log::Txn;
use conclave_schema::list::Keys;
use conclave_schema::{Invalid, lenient};
use serde_json::{Map, Value};

pub use self::records::{CREDENTIAL_TYPES, RECORD_TYPES};
pub use self::scope::scope_with_name;

/// A request and its caller.
#[derive(Clone, Copy)]
pub struct OidcCall<'a> {
    /// The name in the path.
    pub captured: &'a str,
    /// The API address of this node. It is used in the claim `iss` if no issuer is configured.
    pub address: &'a str,
    /// The entity of the caller; empty: it is not known.
    pub entity_id: &'a str,
    /// When the caller logged in, Unix milliseconds.
    pub logged_in_ms: u64,
    /// The credentials of an OpenID client, from the `Authorization` header.
    pub client: Option<(&'a str, &'a str)>,
    /// The bearer token of the request.
    pub bearer: Option<&'a str>,
}

/// Rotates a key that is due, or deletes an expired public key. `None`: there is nothing to do now.
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    key::next_batch(ctx)
}

/// Builds the response to a list request.
fn names<'n>(names: impl Iterator<Item = &'n String>) -> Result<Reply<Keys>, Error> {
    let keys: Vec<String> = names.cloned().collect();
    if keys.is_empty() { Err(Error::NotFound) } else { Ok(Reply::of(&Keys { keys })) }
}

/// Like [`lenient::seconds`], with another error message.
fn seconds(body: &Map<String, Value>, name: &str) -> Result<Option<u64>, Invalid> {
    let negative = |_| Invalid::new(format!("{name} cannot be negative"));
    lenient::duration_s(body, name)?.map(|seconds| u64::try_from(seconds).map_err(negative)).transpose()
}

/// Checks the name of a key, role or other object.
///
/// # Errors
/// [`Error::Invalid`]: the name is not valid.
fn check_name(name: &str) -> Result<(), Error> {
    if name.len() <= table::NAME_BYTES_MAX && fields::is_name(name) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "a name must consist of letters, digits, '_', '-' and '.', begin and end with a letter, a digit or \
         '_', and have at most {} bytes",
        table::NAME_BYTES_MAX
    )))
}
