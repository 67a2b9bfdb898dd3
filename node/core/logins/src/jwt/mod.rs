//! `jwt` and `oidc`, two names of one method: the client sends a token of a trusted issuer, or the
//! user logs in at an OpenID Connect provider.

mod claims;
mod config;
mod document;
mod exchange;
mod identity;
mod login;
mod oidc;
mod provider;
mod role;

use conclave_access::method::{self, LoginOutcome, Method, RenewalTerms};
use conclave_kernel::backend::{Request, Endpoint};
use conclave_access::token::LoginOrigin;
use conclave_kernel::mount::Mount;
use conclave_kernel::error::Error;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write, self};
use conclave_kernel::context::Context;
use conclave_kernel::plan::{PlanOutcome, Reply};
use conclave_kernel::query::Query;

pub use self::claims::glob;
pub use self::config::since_format;
pub use crate::jose::document::{Library, Unread};
use crate::named;

const LOGIN: &str = "login";
const AUTH_URL: &str = "oidc/auth_url";
const CALLBACK: &str = "oidc/callback";

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::login(&[Write], LOGIN, "Log in with a JWT of a trusted issuer."),
    Endpoint::login(&[Write], AUTH_URL, "Return the URL for a login at the OpenID Connect provider."),
    Endpoint::login(&[Read, Write], CALLBACK, "Complete a login after the provider has sent the user back."),
    Endpoint::new(&[Read, Write], "config", "Read or change the trusted issuer or OpenID Connect provider."),
    Endpoint::new(&[List], "role", "List roles."),
    Endpoint::new(&[Read, Write, Delete], "role/{name}", "Create, read, update or delete a role."),
];

/// Whether a client without a token may call this.
pub fn is_login(path: &str) -> bool {
    matches!(path, LOGIN | AUTH_URL | CALLBACK)
}

/// The role of a login whose request names `named`, or no role.
///
/// # Errors
/// [`Error::Corrupt`], [`Error::View`].
pub fn role_of(
    ctx: &Context<'_>,
    mount: &Mount,
    path: &str,
    query: &Query,
    named: Option<String>,
) -> Result<Option<String>, Error> {
    match (path, named) {
        // The role is in the state, whatever the request names.
        (CALLBACK, _) => Ok(oidc::role_in_state(ctx, mount, query)),
        (_, None) => Ok(config::load(ctx, mount)?.map(|config| config.value.default_role)),
        (_, named) => Ok(named),
    }
}

/// Whether a write creates a role.
///
/// # Errors
/// [`Error::View`].
pub fn creates(ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
    let name = path.strip_prefix("role/").and_then(|name| method::subject(name).ok());
    let Some(name) = name else { return Ok(false) };
    Ok(!named::exists::<role::Role>(ctx, mount, &name)?)
}

/// Handles requests that need no token.
///
/// # Errors
/// As the rules say.
pub fn login(
    ctx: &mut Context<'_>,
    mount: &Mount,
    method: Method,
    request: &MethodRequest<'_>,
) -> Result<LoginOutcome, Error> {
    match (request.path, request.operation) {
        (LOGIN, Operation::Write) => LoginOutcome::of(login::login(ctx, mount, method, request)),
        (AUTH_URL, Operation::Write) => PlanOutcome::of(oidc::auth_url(ctx, mount, request)).map(Into::into),
        (CALLBACK, Operation::Read) => oidc::callback(ctx, mount, method, request),
        (CALLBACK, Operation::Write) => Ok(PlanOutcome::Ready(oidc::posted(ctx, mount, request)?).into()),
        _ => Err(Error::Unsupported),
    }
}

/// Handles requests about the settings and roles.
///
/// # Errors
/// As the rules say.
pub fn handle(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &MethodRequest<'_>,
) -> Result<PlanOutcome, Error> {
    use Operation as O;
    let path = request.path.strip_suffix('/').unwrap_or(request.path);
    match (path, request.operation) {
        ("config", O::Read) => return PlanOutcome::of(config::read(ctx, mount, request)),
        ("config", O::Write) => return PlanOutcome::of(config::write(ctx, mount, request)),
        ("role", O::List) => {
            return named::list::<role::Role>(ctx, mount, request.query).map(PlanOutcome::Ready);
        }
        ("config" | "role", _) => return Err(Error::Unsupported),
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
        _ => return Err(Error::Unsupported),
    };
    Ok(PlanOutcome::Ready(plan))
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
