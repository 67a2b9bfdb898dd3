//! `aws`: logins of IAM principals. The client sends a signed `GetCallerIdentity` request, the
//! server forwards it to STS, and STS returns the principal that signed it. Only STS can check the
//! signature.
//!
//! ```text
//! login: signed (is it that request, and no other?) -> client (STS's URL) -> Halt::Blocked
//!        sts (is the answer STS's?) -> arn (which principal?) -> role (is it allowed?) -> token
//!        bound (that depends on its path) -> signature -> iam (which path?)
//! ```
//!
//! Only logins of the type `iam` are supported. Settings that need lookups in EC2 are refused.

mod arn;
mod bound;
mod client;
mod iam;
mod identity_config;
mod login;
mod refusal;
mod role;
mod signed;
mod sts;
mod xml;

use conclave_access::method::{self, RenewalTerms};
use conclave_kernel::backend::{Request, Endpoint};
use conclave_access::token::{LoginOrigin, TokenEntry};
use conclave_kernel::mount::Mount;
use conclave_kernel::error::Error;
use conclave_kernel::effect::Halt;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write, self};
use conclave_kernel::context::Context;
use conclave_kernel::plan::Plan;

use self::bound::Holder;
use crate::named;
pub use self::login::{login, role_of};
pub use self::role::import_role_id;

const CLIENT_PATH: &str = "config/client";
const IDENTITY_PATH: &str = "config/identity";

pub const ENDPOINTS: &[Endpoint] = &[
    Endpoint::login(&[Write], "login", "Log in with a signed request to AWS STS."),
    Endpoint::new(
        &[Read, Write, Delete],
        CLIENT_PATH,
        "Read, change or delete the settings for requests to AWS.",
    ),
    Endpoint::new(
        &[Read, Write],
        IDENTITY_PATH,
        "Read or change which property of a principal identifies its entity.",
    ),
    Endpoint::new(&[List], "role", "List roles."),
    Endpoint::new(&[List], "roles", "List roles."),
    Endpoint::new(&[Read, Write, Delete], "role/{name}", "Create, read, update or delete a role."),
];

/// Whether a write creates a record, so that policies must allow `create`.
///
/// # Errors
/// [`Error::View`].
pub fn creates(ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
    if path == CLIENT_PATH {
        return Ok(ctx.view.stamp(&client::key(ctx.barrier, mount.uuid()))?.is_none());
    }
    let name = path.strip_prefix("role/").and_then(|name| method::subject(name).ok());
    let Some(name) = name else { return Ok(false) };
    Ok(!named::exists::<role::Role>(ctx, mount, &name)?)
}

/// Handles requests about settings and roles.
///
/// # Errors
/// [`Halt::Blocked`]: IAM must be asked first. [`Halt::Refused`]: the request is refused.
pub fn handle(ctx: &mut Context<'_>, mount: &Mount, request: &MethodRequest<'_>) -> Result<Plan, Halt> {
    use Operation as O;
    let path = request.path.strip_suffix('/').unwrap_or(request.path);
    Ok(match (path, request.operation) {
        ("role" | "roles", O::List) => named::list::<role::Role>(ctx, mount, request.query)?,
        (CLIENT_PATH, O::Read) => client::read(ctx, mount)?,
        (CLIENT_PATH, O::Write) => client::write(ctx, mount, request.body)?,
        (CLIENT_PATH, O::Delete) => client::delete(ctx, mount)?,
        (IDENTITY_PATH, O::Read) => identity_config::read(ctx, mount)?,
        (IDENTITY_PATH, O::Write) => identity_config::write(ctx, mount, request.body)?,
        ("role" | "roles" | CLIENT_PATH | IDENTITY_PATH, _) => return Err(Error::Unsupported.into()),
        _ => {
            let name = method::subject(path.strip_prefix("role/").ok_or(Error::NotFound)?)?;
            match request.operation {
                O::Read => role::read(ctx, mount, &name)?,
                O::Write => role::write(ctx, mount, &name, request)?,
                O::Delete => named::delete::<role::Role>(ctx, mount, &name)?,
                _ => return Err(Error::Unsupported.into()),
            }
        }
    })
}

/// The settings of a token's role. It must still be the same role, and be bound to the token's
/// principal.
///
/// # Errors
/// [`Error::Invalid`]: the role no longer exists, or is no longer bound to the principal.
pub fn renewal_terms(
    ctx: &Context<'_>,
    origin: &LoginOrigin,
    entry: &TokenEntry,
) -> Result<RenewalTerms, Error> {
    let found = named::of_login::<role::Role>(ctx, origin)?;
    // The role may have been deleted and created again under the same name.
    let found = found.filter(|(role, _)| entry.meta.get(login::ROLE_ID) == Some(&role.role_id));
    let (role, unchanged) =
        found.ok_or_else(|| Error::invalid("the role of this token no longer exists, cannot renew"))?;
    if role.bound.has(&Holder::of(&origin.principal)) != Some(true) {
        return Err(Error::invalid("the role is no longer bound to this IAM principal, cannot renew"));
    }
    Ok(RenewalTerms { unchanged, params: role.params })
}

#[cfg(test)]
pub mod testing;
#[cfg(test)]
mod tests;
