//! `cert`: logins with the client's certificate of the TLS handshake.
//!
//! The listener asks for a certificate and accepts any client that proves to have its key. The
//! roles of the mount decide which certificates can log in. Design: `docs/certificate-login.md`.

mod config;
mod crl;
mod login;
mod ocsp;
mod parsed;
mod renewal;
mod role;
mod trial;
mod trust;

use conclave_access::login::policies_of;
use conclave_access::method::{self, RenewalTerms};
use conclave_kernel::backend::{Request, Endpoint};
use conclave_access::token::{LoginOrigin, TokenEntry};
use conclave_kernel::mount::Mount;
use conclave_kernel::error::Error;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write, self};
use conclave_kernel::context::Context;
use conclave_kernel::plan::{Plan, Reply};

pub use self::login::{login, role_of};
pub use self::renewal::may_renew;
use crate::named;

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::login(&[Write], "login", "Log in with the client's TLS certificate."),
    Endpoint::new(&[Read, Write], "config", "Read or change the settings for all roles."),
    Endpoint::new(&[List], "certs", "List roles."),
    Endpoint::new(&[Read, Write, Delete], "certs/{name}", "Create, read, update or delete a role."),
    Endpoint::new(&[List], "crls", "List certificate revocation lists (CRLs)."),
    Endpoint::new(&[Read, Write, Delete], "crls/{name}", "Create, read, replace or delete a CRL."),
];

/// Whether a write creates a record, so that policies must allow `create`: never, for this method.
///
/// # Errors
/// [`Error::View`].
pub fn creates(_ctx: &Context<'_>, _mount: &Mount, _path: &str) -> Result<bool, Error> {
    // As in OpenBao, which does not check whether the role exists.
    Ok(false)
}

/// Handles requests about roles, CRLs and settings.
///
/// # Errors
/// As the rules say.
pub fn handle(ctx: &mut Context<'_>, mount: &Mount, request: &MethodRequest<'_>) -> Result<Plan, Error> {
    use Operation as O;
    let path = request.path.strip_suffix('/').unwrap_or(request.path);
    match (path, request.operation) {
        ("certs", O::List) => {
            return named::list::<role::Role>(ctx, mount, request.query);
        }
        ("crls", O::List) => return crl::list(ctx, mount, request.query),
        ("config", O::Read) => return config::read(ctx, mount),
        ("config", O::Write) => return config::write(ctx, mount, request.body),
        ("certs" | "crls" | "config", _) => return Err(Error::Unsupported),
        _ => {}
    }
    if let Some(name) = path.strip_prefix("crls/") {
        return crl::handle(ctx, mount, &method::subject(name)?, request);
    }
    let name = method::subject(path.strip_prefix("certs/").ok_or(Error::NotFound)?)?;
    match request.operation {
        O::Read => {
            let found = named::load::<role::Role>(ctx, mount.uuid(), &name)?.ok_or(Error::NotFound)?;
            Ok(Reply::json(&found.value.show()).into())
        }
        O::Write => role::write(ctx, mount, &name, request.body),
        O::Delete => named::delete::<role::Role>(ctx, mount, &name),
        _ => Err(Error::Unsupported),
    }
}

/// The settings of a token's role. The role must still exist and have the token's policies.
///
/// # Errors
/// [`Error::Invalid`]: the role was deleted, or has other policies.
pub fn renewal_terms(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
    entry: &TokenEntry,
) -> Result<RenewalTerms, Error> {
    let found = named::of_login::<role::Role>(ctx, origin)?;
    let (role, unchanged) =
        found.ok_or_else(|| Error::invalid("the role of this token no longer exists, cannot renew"))?;
    if policies_of(&role.params)? != entry.policies {
        return Err(Error::invalid("policies have changed, not renewing"));
    }
    Ok(RenewalTerms { unchanged, params: role.params })
}

#[cfg(test)]
mod tests;
