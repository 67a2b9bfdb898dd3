//! `kubernetes`: logins of Kubernetes service accounts with their tokens. The cluster's API server
//! reviews each token (TokenReview), unless the mount is configured to verify signatures only.

mod access;
mod account;
mod config;
mod keys;
mod login;
mod review;
mod role;

use conclave_access::method::{self, RenewalTerms};
use conclave_kernel::backend::{Request, Endpoint};
use conclave_access::token::LoginOrigin;
use conclave_kernel::mount::Mount;
use conclave_kernel::error::Error;
use conclave_kernel::effect::Halt;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write, self};
use conclave_kernel::context::Context;
use conclave_kernel::plan::{Plan, Reply};

pub use self::login::login;
use crate::named;

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::login(&[Write], "login", "Log in with a service account's token."),
    Endpoint::new(
        &[Read, Write],
        "config",
        "Read or change how to reach the Kubernetes cluster, and how tokens are verified.",
    ),
    Endpoint::new(&[List], "role", "List roles."),
    Endpoint::new(&[Read, Write, Delete], "role/{name}", "Create, read, update or delete a role."),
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

/// Handles requests about the settings and roles.
///
/// # Errors
/// [`Halt::Blocked`]: files of the pod must be read first. [`Halt::Refused`]: the request is
/// refused.
pub fn handle(ctx: &mut Context<'_>, mount: &Mount, request: &MethodRequest<'_>) -> Result<Plan, Halt> {
    use Operation as O;
    let path = request.path.strip_suffix('/').unwrap_or(request.path);
    match (path, request.operation) {
        ("config", O::Read) => return Ok(config::read(ctx, mount)?),
        ("config", O::Write) => return config::write(ctx, mount, request),
        ("role", O::List) => {
            return Ok(named::list::<role::Role>(ctx, mount, request.query)?);
        }
        ("config" | "role", _) => return Err(Error::Unsupported.into()),
        _ => {}
    }
    let name = method::subject(path.strip_prefix("role/").ok_or(Error::NotFound)?)?;
    let plan = match request.operation {
        O::Read => Reply::json(
            &named::load::<role::Role>(ctx, mount.uuid(), &name)?.ok_or(Error::NotFound)?.value.show(),
        )
        .into(),
        O::Write => role::write(ctx, mount, &name, request.body)?,
        O::Delete => named::delete::<role::Role>(ctx, mount, &name)?,
        _ => return Err(Error::Unsupported.into()),
    };
    Ok(plan)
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
