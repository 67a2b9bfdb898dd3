//! `userpass`: logins with a username and a password.

mod failures;
pub mod locked;
mod login;
mod user;

use conclave_access::login::policies_of;
use conclave_access::method::{self, RenewalTerms};
use conclave_kernel::backend::{Request, Endpoint};
use conclave_access::token::{LoginOrigin, TokenEntry};
use conclave_kernel::mount::Mount;
use conclave_kernel::error::Error;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write, self};
use conclave_kernel::context::Context;
use conclave_kernel::plan::{Plan, PlanOutcome, Reply};

pub use self::login::login;
use self::user::User;
use crate::named;

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::login(&[Write], "login/{name}", "Log in with a username and a password."),
    Endpoint::new(&[List], "users", "List users."),
    Endpoint::new(&[Read, Write, Delete], "users/{name}", "Create, read, update or delete a user."),
    Endpoint::new(&[Write], "users/{name}/password", "Change a user's password."),
    Endpoint::new(&[Write], "users/{name}/policies", "Change a user's policies."),
];

/// Whether a write creates a user.
///
/// # Errors
/// [`Error::View`].
pub fn creates(ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
    let name = path.strip_prefix("users/").and_then(|name| method::subject(name).ok());
    let Some(name) = name else { return Ok(false) };
    Ok(!named::exists::<user::User>(ctx, mount, &name)?)
}

/// Handles requests about users.
///
/// # Errors
/// As the rules say.
pub fn handle(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &MethodRequest<'_>,
) -> Result<PlanOutcome, Error> {
    let path = request.path.strip_suffix('/').unwrap_or(request.path);
    if path == "users" {
        return match request.operation {
            Operation::List => named::list::<user::User>(ctx, mount, request.query).map(PlanOutcome::Ready),
            _ => Err(Error::Unsupported),
        };
    }
    let rest = path.strip_prefix("users/").ok_or(Error::NotFound)?;
    let (name, part) = rest.split_once('/').map_or((rest, None), |(name, part)| (name, Some(part)));
    let name = method::subject(name)?;
    match (part, request.operation) {
        (None, Operation::Read) => {
            let user = named::load::<user::User>(ctx, mount.uuid(), &name)?.ok_or(Error::NotFound)?;
            Ok(Plan::from(Reply::json(&user.value.show())).into())
        }
        (None, Operation::Write) => user::write(ctx, mount, &name, request),
        (None, Operation::Delete) => user::delete(ctx, mount, &name).map(PlanOutcome::Ready),
        (Some("password"), Operation::Write) => user::write_password(ctx, mount, &name, request),
        (Some("policies"), Operation::Write) => {
            user::write_policies(ctx, mount, &name, request).map(PlanOutcome::Ready)
        }
        (None | Some("password" | "policies"), _) => Err(Error::Unsupported),
        _ => Err(Error::NotFound),
    }
}

/// The settings of a token's user. The user must still exist and have the token's policies.
///
/// # Errors
/// [`Error::Invalid`]: the user was deleted, or has other policies.
pub fn renewal_terms(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
    entry: &TokenEntry,
) -> Result<RenewalTerms, Error> {
    let found = named::of_login::<User>(ctx, origin)?;
    let (user, unchanged) = found.ok_or_else(|| Error::invalid("user no longer exists, cannot renew"))?;
    if policies_of(&user.params)? != entry.policies {
        return Err(Error::invalid("policies have changed, not renewing"));
    }
    Ok(RenewalTerms { unchanged, params: user.params })
}

#[cfg(test)]
mod tests;
