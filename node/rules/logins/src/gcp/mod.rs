//! `gcp`: logins of Google Cloud's service accounts and instances with a signed token. The token is verified
//! with Google's public keys, so the server needs no credentials, and knows only what the token says.

mod caller;
mod config;
mod login;
mod role;
#[cfg(test)]
pub mod tests;

use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::{Class, Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::ObjectType;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, Request, stored};
use serde_json::{Map, Value, json};

pub use self::role::Role;
use crate::{named, objects, rows};

pub struct Gcp;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "login",
        "Log in with a token of a service account or an instance.",
        &[with_payload(Write, &login::login)],
    )
    .allow_unknown_fields()
    .open(),
    Endpoint::new(
        "config",
        "Read or change where Google's keys are, and what names an entity's alias.",
        &[on(Read, &config::read), with_payload(Write, &config::write)],
    ),
    rows::list_roles::<Role>("role"),
    rows::list_roles::<Role>("roles"),
    Endpoint::new(
        "role/{name}",
        "Create, read, update or delete a role.",
        &[rows::read::<Role>(), with_payload(Write, &role::write), rows::delete::<Role>()],
    ),
    Endpoint::new(
        "role/{name}/service-accounts",
        "Add service accounts to a role, or remove them.",
        &[with_payload(Write, &role::edit_accounts)],
    ),
];

const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::GcpConfig, objects::SETTINGS, Class::Configuration(&config::OBJECT, Merge::Backup)),
    RecordType::new(Kind::GcpRole, objects::ROLES, Class::Configuration(&ROLE, Merge::Backup))
        .with_references(objects::role_references),
];

const ROLE: ObjectType = ObjectType {
    patterns: objects::ROLE_PATTERNS,
    read: objects::role::<Role>,
    put_back: |ctx, earlier| {
        let mut role: Role = earlier.parse()?;
        // Keep the present role ID, because it decides the entity of the role's logins.
        if let Some(present) = earlier.present::<Role>(ctx)? {
            role.role_id = present.role_id;
        }
        earlier.put(ctx, &role)
    },
};

impl LoginMethod for Gcp {
    fn kind(&self) -> Method {
        Method::Gcp
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn record_types(&self) -> &'static [RecordType] {
        RECORD_TYPES
    }

    fn credential_types(&self) -> &'static [CredentialType] {
        &[]
    }

    fn each_subject(&self, ctx: &Context<'_>, mount: &Mount, visit: VisitSubject<'_>) -> Result<(), Error> {
        named::each(ctx, mount, |name, role: Role| visit(LoginSubject::new(name, role.params)))
    }

    fn role_of(&self, _: &Context<'_>, _: &Mount, request: &Request<'_>) -> Result<Option<String>, Error> {
        Ok(named::name_in_field(request, "role"))
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        named::creates::<Role>(ctx, mount, "role/", path)
    }

    fn adopt_token(
        &self,
        _: &Context<'_>,
        _: &Map<String, Value>,
        origin: &mut LoginOrigin,
        entry: &mut TokenEntry,
    ) -> Result<(), Error> {
        origin.principal = json!(caller::Caller::from_metadata(&entry.meta)).to_string();
        Ok(())
    }

    /// Returns the settings of a token's role, if the role still allows the caller.
    fn renewal_terms(
        &self,
        ctx: &Context<'_>,
        origin: &LoginOrigin,
        _: &TokenEntry,
    ) -> Result<RenewalTerms, Error> {
        let (role, unchanged) = named::role_for_renewal::<Role>(ctx, origin)?;
        role.admit(&serde_json::from_str(&origin.principal).map_err(|_| stored::unknown())?)?;
        Ok(RenewalTerms { unchanged, params: role.params })
    }
}
