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
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::backend::{Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::{Context, Error, Mount, Request};
use conclave_schema::Payload;

use self::role::Role;
use self::secret_id_api::{AccessorQuery, SecretIdQuery};
use crate::{named, rows};

pub struct AppRole;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new("login", "Log in with a role ID and a secret ID.", &[with_payload(Write, &login::login)])
        .allow_unknown_fields()
        .open(),
    rows::list_roles::<Role>("role"),
    Endpoint::new(
        "role/{name}",
        "Create, read, update or delete a role.",
        &[rows::read::<Role>(), with_payload(Write, &role::write), on(Delete, &role::delete)],
    ),
    Endpoint::new(
        "role/{name}/secret-id",
        "Create a secret ID, or list the accessors of all.",
        &[with_payload(Write, &secret_id_api::create), on(List, &secret_id_api::list)],
    )
    .allow_unknown_fields()
    .parameters(&[PAGE]),
    Endpoint::new(
        "role/{name}/custom-secret-id",
        "Register a secret ID that the operator chooses.",
        &[with_payload(Write, &secret_id_api::register)],
    )
    .allow_unknown_fields(),
    Endpoint::new(
        "role/{name}/{field}",
        "Read, change or reset one setting of a role.",
        &[
            on(Read, &role_field::read),
            with_payload(Write, &role_field::write),
            on(Delete, &role_field::reset),
        ],
    )
    .parameters(&[role_field::SETTING_IN_PATH]),
    Endpoint::new(
        "role/{name}/secret-id/lookup",
        "Look up a secret ID.",
        &[with_payload(Write, &secret_id_api::look_up)],
    )
    .allow_unknown_fields(),
    Endpoint::new(
        "role/{name}/secret-id/destroy",
        "Destroy a secret ID.",
        &[
            with_payload(Write, &secret_id_api::destroy_by_id),
            with_payload(Delete, &secret_id_api::destroy_by_id),
        ],
    )
    .allow_unknown_fields()
    .parameters(&[SecretIdQuery::FIELDS]),
    Endpoint::new(
        "role/{name}/secret-id-accessor/lookup",
        "Look up a secret ID by its accessor.",
        &[with_payload(Write, &secret_id_api::look_up_accessor)],
    )
    .allow_unknown_fields(),
    Endpoint::new(
        "role/{name}/secret-id-accessor/destroy",
        "Destroy a secret ID by its accessor.",
        &[
            with_payload(Write, &secret_id_api::destroy_by_accessor),
            with_payload(Delete, &secret_id_api::destroy_by_accessor),
        ],
    )
    .allow_unknown_fields()
    .parameters(&[AccessorQuery::FIELDS]),
    Endpoint::new(
        "tidy/secret-id",
        "Accepted for compatibility; has no effect: secret IDs are deleted when they expire.",
        &[on(Write, &secret_id_api::tidy)],
    ),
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
        login::requested_role(ctx, mount, Payload::new(request.body))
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
        let (role, unchanged) = named::role_for_renewal::<Role>(ctx, origin)?;
        Ok(RenewalTerms { unchanged, params: role.params })
    }
}
