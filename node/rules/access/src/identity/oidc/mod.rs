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

mod algorithm;
mod assignment;
mod authorize;
mod claims;
mod client;
mod exchange;
mod introspect;
mod key;
mod key_import;
mod merge;
mod provider;
mod public_key;
mod records;
mod refusal;
mod role;
mod scope;
mod settings;
mod table;
#[cfg(test)]
mod tests;
mod user_info;

use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_proto::log::Txn;
use conclave_schema::list::Keys;
use conclave_schema::{Invalid, lenient};
use serde_json::{Map, Value};

pub use self::assignment::Assignment;
pub use self::authorize::{Authorization, AuthorizationCheck, AuthorizationRequest, Prompt};
pub use self::client::{ClientRequest, ClientResponse, ImportedCredentials};
pub use self::exchange::{TokenRequest, TokenResponse};
pub use self::introspect::{Introspection, IntrospectionRequest};
pub use self::key::{KeyRequest, KeyResponse, RotationRequest};
pub use self::key_import::ImportedPairs;
pub use self::provider::{Provider, ProviderDiscovery, ProviderFilter, ProviderRequest};
pub use self::public_key::KeySet;
pub use self::records::{CREDENTIAL_TYPES, RECORD_TYPES};
pub use self::role::{IdentityToken, Role, RoleRequest};
pub use self::scope::{Scope, ScopeRequest, scope_with_name};
pub use self::settings::{Config, Discovery, IssuerRequest};
pub use self::user_info::UserInfo;

/// The storage format of releases that know these records.
pub const SINCE_FORMAT: u32 = 5;

/// The requests below `identity/oidc`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum OidcRequest {
    /// An operation on one of the kinds of objects that have names.
    Named(Named, Verb),
    ConfigRead,
    ConfigWrite,
    KeyRotate,
    KeyImport,
    ClientImport,
    Token,
    Introspect,
    Discovery,
    Keys,
    ProviderDiscovery,
    ProviderKeys,
    Authorize,
    /// Checks an authorization request before the user logs in.
    AuthorizeCheck,
    Exchange,
    UserInfo,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Named {
    Key,
    Role,
    Assignment,
    Scope,
    Client,
    Provider,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Verb {
    List,
    Read,
    Write,
    Delete,
}

/// A request and its caller.
#[derive(Clone, Copy)]
pub struct OidcCall<'a> {
    /// The name in the path.
    pub captured: &'a str,
    pub body: &'a Map<String, Value>,
    /// The API address of this node, which issues tokens where no other address is set.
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

/// Plans a request that policies have allowed, or that needs no token.
pub fn handle(ctx: &mut Context<'_>, request: OidcRequest, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    use OidcRequest as R;
    match request {
        R::Named(of, verb) => named(ctx, of, verb, asked),
        R::ConfigRead => settings::read(ctx),
        R::ConfigWrite => settings::write(ctx, asked),
        R::KeyRotate => key::rotate(ctx, asked),
        R::KeyImport => key_import::import(ctx, asked),
        R::ClientImport => client::import(ctx, asked),
        R::Token => role::token(ctx, asked),
        R::Introspect => introspect::introspect(ctx, asked),
        R::Discovery => settings::discovery(ctx, asked),
        R::Keys => settings::keys(ctx),
        R::ProviderDiscovery => provider::discovery(ctx, asked),
        R::ProviderKeys => provider::keys(ctx, asked),
        R::Authorize => authorize::authorize(ctx, asked),
        R::AuthorizeCheck => authorize::check(ctx, asked),
        R::Exchange => exchange::exchange(ctx, asked),
        R::UserInfo => user_info::user_info(ctx, asked),
    }
}

fn named(ctx: &mut Context<'_>, of: Named, verb: Verb, asked: &OidcCall<'_>) -> Result<Plan, Error> {
    match (of, verb) {
        (Named::Key, Verb::List) => key::list(ctx),
        (Named::Key, Verb::Read) => key::read(ctx, asked),
        (Named::Key, Verb::Write) => key::write(ctx, asked),
        (Named::Key, Verb::Delete) => key::delete(ctx, asked),
        (Named::Role, Verb::List) => role::list(ctx),
        (Named::Role, Verb::Read) => role::read(ctx, asked),
        (Named::Role, Verb::Write) => role::write(ctx, asked),
        (Named::Role, Verb::Delete) => role::delete(ctx, asked),
        (Named::Assignment, Verb::List) => assignment::list(ctx),
        (Named::Assignment, Verb::Read) => assignment::read(ctx, asked),
        (Named::Assignment, Verb::Write) => assignment::write(ctx, asked),
        (Named::Assignment, Verb::Delete) => assignment::delete(ctx, asked),
        (Named::Scope, Verb::List) => scope::list(ctx),
        (Named::Scope, Verb::Read) => scope::read(ctx, asked),
        (Named::Scope, Verb::Write) => scope::write(ctx, asked),
        (Named::Scope, Verb::Delete) => scope::delete(ctx, asked),
        (Named::Client, Verb::List) => client::list(ctx),
        (Named::Client, Verb::Read) => client::read(ctx, asked),
        (Named::Client, Verb::Write) => client::write(ctx, asked),
        (Named::Client, Verb::Delete) => client::delete(ctx, asked),
        (Named::Provider, Verb::List) => provider::list(ctx, asked),
        (Named::Provider, Verb::Read) => provider::read(ctx, asked),
        (Named::Provider, Verb::Write) => provider::write(ctx, asked),
        (Named::Provider, Verb::Delete) => provider::delete(ctx, asked),
    }
}

/// Rotates a key that is due, or deletes an expired public key. `None`: there is nothing to do now.
pub fn next_batch(ctx: &mut Context<'_>) -> Result<Option<Txn>, Error> {
    key::next_batch(ctx)
}

/// Builds the response to a list request.
fn names<'n>(names: impl Iterator<Item = &'n String>) -> Result<Plan, Error> {
    let keys: Vec<String> = names.cloned().collect();
    if keys.is_empty() { Err(Error::NotFound) } else { Ok(Reply::legacy(&Keys { keys }).into()) }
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
        "a name must consist of letters, digits, '_', '-' and '.', begin and end with one of the first \
         three, and have at most {} bytes",
        table::NAME_BYTES_MAX
    )))
}
