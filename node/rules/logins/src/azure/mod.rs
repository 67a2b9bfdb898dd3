//! `azure`: logins of Azure's managed identities and applications with an access token. The token is verified
//! with the tenant's public keys, so the server needs no credentials, and knows only what the token says.

mod caller;
mod config;
mod login;
mod role;
#[cfg(test)]
pub mod tests;

use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::{Class, Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{self, ObjectType};
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, Request};

use self::config::Config;
use self::role::Role;
use crate::named::{self, CONFIG};
use crate::{objects, rows};

pub struct Azure;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "login",
        "Log in with the access token of a managed identity or an application.",
        &[with_payload(Write, &login::login)],
    )
    .allow_unknown_fields()
    .open(),
    Endpoint::new(
        "config",
        "Read, change or delete the tenant and the audience of tokens.",
        &[on(Read, &config::read), with_payload(Write, &config::write), on(Delete, &config::delete)],
    ),
    rows::list_roles::<Role>("role"),
    Endpoint::new(
        "role/{name}",
        "Create, read, update or delete a role.",
        &[rows::read::<Role>(), with_payload(Write, &role::write), rows::delete::<Role>()],
    ),
];

const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(
        Kind::AzureConfig,
        objects::SETTINGS,
        Class::Configuration(&config::OBJECT, Merge::Backup),
    ),
    RecordType::new(Kind::AzureRole, objects::ROLES, Class::Configuration(&ROLE, Merge::Backup))
        .with_references(objects::role_references),
];

const ROLE: ObjectType = ObjectType {
    patterns: objects::ROLE_PATTERNS,
    read: objects::role::<Role>,
    put_back: object::put_unchanged,
};

impl LoginMethod for Azure {
    fn kind(&self) -> Method {
        Method::Azure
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
        if path == CONFIG {
            return Ok(!named::exists::<Config>(ctx, mount, CONFIG)?);
        }
        named::creates::<Role>(ctx, mount, "role/", path)
    }

    /// Returns the settings of a token's role, if the role still allows the caller.
    fn renewal_terms(
        &self,
        ctx: &Context<'_>,
        origin: &LoginOrigin,
        _: &TokenEntry,
    ) -> Result<RenewalTerms, Error> {
        let (role, unchanged) = named::role_for_renewal::<Role>(ctx, origin)?;
        // Only imported tokens have no principal.
        if origin.principal.is_empty() {
            role.admit_imported(&origin.alias)?;
        } else {
            let caller = serde_json::from_str(&origin.principal);
            role.admit(&caller.map_err(|_| conclave_kernel::stored::unknown())?)?;
        }
        Ok(RenewalTerms { unchanged, params: role.params })
    }
}
