//! `userpass`: logins with a username and a password.

pub mod invited;
mod login;
mod record_types;
mod second_factor;
#[cfg(test)]
mod tests;
mod user;

use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::{Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::{Context, Error, Mount};

use self::user::User;
use crate::{named, rows};

pub struct Userpass;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "login/{name}",
        "Log in with a username and a password.",
        &[with_payload(Write, &login::login)],
    )
    .allow_unknown_fields()
    .open(),
    Endpoint::new(
        "change-password",
        "Change the caller's own password, given the current one.",
        &[with_payload(Write, &user::change_own_password)],
    ),
    Endpoint::new(
        "second-factor",
        "Get a new TOTP secret, or make one the caller's own second factor.",
        &[on(Read, &second_factor::offer), with_payload(Write, &second_factor::set)],
    ),
    rows::list::<User>("users", "List users."),
    Endpoint::new(
        "users/{name}",
        "Create, read, update or delete a user.",
        &[rows::read::<User>(), with_payload(Write, &user::write), on(Delete, &user::delete)],
    ),
    Endpoint::new(
        "users/{name}/password",
        "Change a user's password.",
        &[with_payload(Write, &user::write_password)],
    ),
    Endpoint::new(
        "users/{name}/policies",
        "Change a user's policies.",
        &[with_payload(Write, &user::write_policies)],
    ),
];

impl LoginMethod for Userpass {
    fn kind(&self) -> Method {
        Method::Userpass
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn record_types(&self) -> &'static [RecordType] {
        record_types::RECORD_TYPES
    }

    fn credential_types(&self) -> &'static [CredentialType] {
        record_types::CREDENTIAL_TYPES
    }

    fn subject_folder(&self) -> &'static str {
        "users"
    }

    fn each_subject(&self, ctx: &Context<'_>, mount: &Mount, visit: VisitSubject<'_>) -> Result<(), Error> {
        named::each(ctx, mount, |name, user: User| {
            let alias = Some((name.clone(), Default::default()));
            visit(LoginSubject { alias, ..LoginSubject::new(name, user.params) })
        })
    }

    /// Treats every path below `login/` as a login, even if no user can have that name. The client then gets
    /// "not found" instead of an error about a missing token.
    fn is_login(&self, path: &str) -> bool {
        path.strip_prefix("login/").is_some_and(|name| !name.is_empty())
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        named::creates::<User>(ctx, mount, "users/", path)
    }

    fn renewal_terms(
        &self,
        ctx: &Context<'_>,
        origin: &LoginOrigin,
        _: &TokenEntry,
    ) -> Result<RenewalTerms, Error> {
        let found = named::load_for_login::<User>(ctx, origin)?;
        let (user, unchanged) = found.ok_or_else(|| Error::invalid("user no longer exists, cannot renew"))?;
        Ok(RenewalTerms { unchanged, params: user.params })
    }
}
