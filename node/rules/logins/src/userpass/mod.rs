//! `userpass`: logins with a username and a password.

pub mod invited;
mod login;
mod record_types;
mod second_factor;
#[cfg(test)]
mod tests;
mod user;

use conclave_access::login::policies_of;
use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::old_names::{OldCidrs, OldTtls};
use conclave_access::params::TokenRequest;
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_api::auth::UserpassLogin;
use conclave_api::identity::EnrolmentRequest;
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::backend::endpoint::{legacy_on, with_effects};
use conclave_kernel::backend::{Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::{Context, Error, Mount};

use self::second_factor::{PresentFactors, SecondFactor};
use self::user::{ChangePasswordRequest, PasswordRequest, User};
use crate::{named, rows};

pub struct Userpass;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "login/{name}",
        "Log in with a username and a password.",
        &[with_effects(Write, |ctx, mount, request| {
            login::login(ctx, mount, request)?.complete(ctx, mount, request)
        })],
    )
    .unchecked_fields(&[UserpassLogin::FIELDS])
    .open(),
    Endpoint::new(
        "change-password",
        "Change the caller's own password, given the current one.",
        &[with_effects(Write, user::change_own_password)],
    )
    .fields(&[ChangePasswordRequest::FIELDS]),
    Endpoint::new(
        "second-factor",
        "Get a new TOTP secret, or make one the caller's own second factor.",
        &[
            legacy_on(Read, second_factor::offer).returns::<SecondFactor>(),
            with_effects(Write, second_factor::set),
        ],
    )
    .fields(&[PresentFactors::FIELDS, EnrolmentRequest::FIELDS]),
    rows::list::<User>("users", "List users."),
    Endpoint::new(
        "users/{name}",
        "Create, read, update or delete a user.",
        &[
            rows::read::<User>(),
            with_effects(Write, |ctx, mount, request| {
                user::write(ctx, mount, &named::in_path(request)?, request)
            }),
            legacy_on(Delete, |ctx, mount, request| user::delete(ctx, mount, &named::in_path(request)?)),
        ],
    )
    .fields(&[PasswordRequest::FIELDS, TokenRequest::FIELDS, OldTtls::FIELDS, OldCidrs::FIELDS]),
    Endpoint::new(
        "users/{name}/password",
        "Change a user's password.",
        &[with_effects(Write, |ctx, mount, request| {
            user::write_password(ctx, mount, &named::in_path(request)?, request)
        })],
    )
    .fields(&[PasswordRequest::FIELDS]),
    Endpoint::new(
        "users/{name}/policies",
        "Change a user's policies.",
        &[legacy_on(Write, |ctx, mount, request| {
            user::write_policies(ctx, mount, &named::in_path(request)?, request)
        })],
    )
    .fields(&[user::POLICIES]),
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

    /// Returns the settings of a token's user. The user must still exist and have the token's policies.
    fn renewal_terms(
        &self,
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
}
