//! `approle`: logins of services with a role ID and, usually, a secret ID.

pub mod clear;
mod login;
mod role;
mod role_field;
mod secret_id;
mod secret_id_api;

use conclave_access::method::{self, RenewalTerms};
use conclave_kernel::backend::{Request, Endpoint};
use conclave_access::token::LoginOrigin;
use conclave_kernel::mount::Mount;
use conclave_kernel::error::Error;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write, self};
use conclave_kernel::context::Context;
use conclave_kernel::plan::{Plan, Reply};

pub use self::login::{login, role_of};
pub use self::role::uuid;
use self::role_field::RoleField;
use crate::named;

/// OpenBao checks all secret IDs then; here each one is deleted when it expires.
const TIDY_WARNING: &str = "Secret IDs are deleted when they expire: there is nothing to tidy.";

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::login(&[Write], "login", "Log in with a role ID and a secret ID."),
    Endpoint::new(&[List], "role", "List roles."),
    Endpoint::new(&[Read, Write, Delete], "role/{name}", "Create, read, update or delete a role."),
    Endpoint::new(
        &[Read, Write, Delete],
        "role/{name}/{field}",
        "Read, change or reset one setting of a role.",
    ),
    Endpoint::new(
        &[Write, List],
        "role/{name}/secret-id",
        "Create a secret ID, or list the accessors of all.",
    ),
    Endpoint::new(
        &[Write],
        "role/{name}/custom-secret-id",
        "Register a secret ID that the operator chooses.",
    ),
    Endpoint::new(&[Write], "role/{name}/secret-id/lookup", "Look up a secret ID."),
    Endpoint::new(&[Write, Delete], "role/{name}/secret-id/destroy", "Destroy a secret ID."),
    Endpoint::new(&[Write], "role/{name}/secret-id-accessor/lookup", "Look up a secret ID by its accessor."),
    Endpoint::new(
        &[Write, Delete],
        "role/{name}/secret-id-accessor/destroy",
        "Destroy a secret ID by its accessor.",
    ),
    Endpoint::new(
        &[Write],
        "tidy/secret-id",
        "Accepted for compatibility; has no effect: secret IDs are deleted when they expire.",
    ),
];

/// Whether a write creates a role.
///
/// # Errors
/// [`Error::View`].
pub fn creates(ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
    let name = path.strip_prefix("role/").and_then(|name| method::subject(name).ok());
    let Some(name) = name else { return Ok(false) };
    Ok(!named::exists::<role::Role>(ctx, mount, &name)?)
}

/// Handles requests about roles and secret IDs.
///
/// # Errors
/// As the rules say.
pub fn handle(ctx: &mut Context<'_>, mount: &Mount, request: &MethodRequest<'_>) -> Result<Plan, Error> {
    use Operation as O;
    let path = request.path.strip_suffix('/').unwrap_or(request.path);
    match (path, request.operation) {
        ("role", O::List) => {
            return named::list::<role::Role>(ctx, mount, request.query);
        }
        ("tidy/secret-id", O::Write) => {
            return Ok(Reply { warnings: vec![TIDY_WARNING.to_owned()], ..Reply::empty(202) }.into());
        }
        ("role" | "tidy/secret-id", _) => return Err(Error::Unsupported),
        _ => {}
    }
    let rest = path.strip_prefix("role/").ok_or(Error::NotFound)?;
    let (name, part) = rest.split_once('/').map_or((rest, None), |(name, part)| (name, Some(part)));
    let name = method::subject(name)?;
    let Some(part) = part else {
        return match request.operation {
            O::Read => Ok(Reply::json(&role::expect(ctx, mount, &name)?.value.show()).into()),
            O::Write => role::write(ctx, mount, &name, request.body),
            O::Delete => role::delete(ctx, mount, &name),
            _ => Err(Error::Unsupported),
        };
    };
    if let Some(field) = RoleField::named(part) {
        return role_field::handle(ctx, mount, &name, field, request);
    }
    secret_id_api::handle(ctx, mount, &name, part, request)
}

/// The settings of a token's role.
///
/// # Errors
/// [`Error::Invalid`]: the role no longer exists.
pub fn renewal_terms(ctx: &Context<'_>, origin: &LoginOrigin) -> Result<RenewalTerms, Error> {
    let found = named::of_login::<role::Role>(ctx, origin)?;
    let (role, unchanged) =
        found.ok_or_else(|| Error::invalid("the role of this token no longer exists, cannot renew"))?;
    Ok(RenewalTerms { unchanged, params: role.params })
}

#[cfg(test)]
mod tests;
