//! `approle`: logins of services with a role ID and, usually, a secret ID.

pub mod clear;
pub mod import;
mod login;
mod record_types;
mod role;
mod role_field;
mod secret_id;
mod secret_id_api;
pub mod service_secret;
#[cfg(test)]
mod tests;

use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::old_names::OldPeriod;
use conclave_access::params::TokenRequest;
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_api::auth::{AppRoleLogin, NewSecretId};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{legacy_on, with_effects};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::backend::{Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::{Context, Error, Mount, Reply, Request};

use self::role::{Role, RoleRequest};
use self::role_field::RoleSetting;
use self::secret_id::SecretIdResponse;
use self::secret_id_api::{
    AccessorQuery, AccessorRequest, NewSecretIdRequest, SecretIdQuery, SecretIdRequest,
};
use crate::outcome::LoginOutcome;
use crate::{named, rows};

pub struct AppRole;

/// The warning for `tidy/secret-id`. OpenBao scans all secret IDs on that request, but here each one is
/// deleted when it expires.
const TIDY_WARNING: &str = "Secret IDs are deleted when they expire: there is nothing to tidy.";

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "login",
        "Log in with a role ID and a secret ID.",
        &[with_effects(Write, |ctx, mount, request| {
            LoginOutcome::Accepted(login::login(ctx, mount, request)?).complete(ctx, mount, request)
        })],
    )
    .unchecked_fields(&[AppRoleLogin::FIELDS])
    .open(),
    rows::list_roles::<Role>("role"),
    Endpoint::new(
        "role/{name}",
        "Create, read, update or delete a role.",
        &[
            rows::read::<Role>(),
            legacy_on(Write, |ctx, mount, request| {
                role::write(ctx, mount, &named::in_path(request)?, request.body)
            }),
            legacy_on(Delete, |ctx, mount, request| role::delete(ctx, mount, &named::in_path(request)?)),
        ],
    )
    .fields(&[RoleRequest::FIELDS, TokenRequest::FIELDS, OldPeriod::FIELDS]),
    Endpoint::new(
        "role/{name}/secret-id",
        "Create a secret ID, or list the accessors of all.",
        &[
            legacy_on(Write, secret_id_api::create).returns::<NewSecretId>(),
            legacy_on(List, secret_id_api::list),
        ],
    )
    .unchecked_fields(&[NewSecretIdRequest::FIELDS])
    .parameters(&[PAGE]),
    Endpoint::new(
        "role/{name}/custom-secret-id",
        "Register a secret ID that the operator chooses.",
        &[legacy_on(Write, secret_id_api::register).returns::<NewSecretId>()],
    )
    .unchecked_fields(&[SecretIdRequest::FIELDS, NewSecretIdRequest::FIELDS]),
    Endpoint::new(
        "role/{name}/{field}",
        "Read, change or reset one setting of a role.",
        &[
            legacy_on(Read, role_field::handle).returns::<RoleSetting>(),
            legacy_on(Write, role_field::handle),
            legacy_on(Delete, role_field::handle),
        ],
    )
    .fields(&[RoleRequest::FIELDS, role_field::SETTING, OldPeriod::FIELDS])
    .parameters(&[role_field::SETTING_IN_PATH]),
    Endpoint::new(
        "role/{name}/secret-id/lookup",
        "Look up a secret ID.",
        &[legacy_on(Write, secret_id_api::look_up).returns::<SecretIdResponse>()],
    )
    .unchecked_fields(&[SecretIdRequest::FIELDS]),
    Endpoint::new(
        "role/{name}/secret-id/destroy",
        "Destroy a secret ID.",
        &[legacy_on(Write, secret_id_api::destroy_by_id), legacy_on(Delete, secret_id_api::destroy_by_id)],
    )
    .unchecked_fields(&[SecretIdRequest::FIELDS])
    .parameters(&[SecretIdQuery::FIELDS]),
    Endpoint::new(
        "role/{name}/secret-id-accessor/lookup",
        "Look up a secret ID by its accessor.",
        &[legacy_on(Write, secret_id_api::look_up_accessor).returns::<SecretIdResponse>()],
    )
    .unchecked_fields(&[AccessorRequest::FIELDS]),
    Endpoint::new(
        "role/{name}/secret-id-accessor/destroy",
        "Destroy a secret ID by its accessor.",
        &[
            legacy_on(Write, secret_id_api::destroy_by_accessor),
            legacy_on(Delete, secret_id_api::destroy_by_accessor),
        ],
    )
    .unchecked_fields(&[AccessorRequest::FIELDS])
    .parameters(&[AccessorQuery::FIELDS]),
    Endpoint::new(
        "tidy/secret-id",
        "Accepted for compatibility; has no effect: secret IDs are deleted when they expire.",
        &[legacy_on(Write, |_, _, _| {
            Ok(Reply { warnings: vec![TIDY_WARNING.to_owned()], ..Reply::empty(202) }.into())
        })],
    )
    .no_fields(),
];

impl LoginMethod for AppRole {
    fn kind(&self) -> Method {
        Method::AppRole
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

    fn each_subject(&self, ctx: &Context<'_>, mount: &Mount, visit: VisitSubject<'_>) -> Result<(), Error> {
        named::each(ctx, mount, |name, role: Role| {
            let alias = Some((role.role_id, [("role_name".to_owned(), name.clone())].into()));
            visit(LoginSubject { alias, ..LoginSubject::new(name, role.params) })
        })
    }

    fn role_of(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<Option<String>, Error> {
        login::role_of(ctx, mount, request.body)
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        named::creates::<Role>(ctx, mount, "role/", path)
    }

    /// Returns the settings of a token's role.
    fn renewal_terms(
        &self,
        ctx: &Context<'_>,
        origin: &LoginOrigin,
        _: &TokenEntry,
    ) -> Result<RenewalTerms, Error> {
        let (role, unchanged) = named::role_of_token::<Role>(ctx, origin)?;
        Ok(RenewalTerms { unchanged, params: role.params })
    }
}
