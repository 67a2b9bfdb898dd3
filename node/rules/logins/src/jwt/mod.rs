//! `jwt` and `oidc`, two names of one method: the client sends a token of a trusted issuer, or the
//! user logs in at an OpenID Connect provider.

mod claims;
mod client;
mod config;
mod device;
mod exchange;
pub mod github_actions;
mod identity;
mod login;
mod oidc;
mod provider;
mod provider_config;
mod role;
pub mod service_role;
#[cfg(test)]
mod tests;

use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::old_names::AllOldFields;
use conclave_access::params::TokenRequest;
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_api::auth::{JwtLogin, OidcAuthUrl, OidcAuthUrlRequest, OidcPoll};
use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::backend::endpoint::{legacy_on, with_effects};
use conclave_kernel::backend::{Class, Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{ObjectType, Source};
use conclave_kernel::reference::Reference;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, MountTable, PlanOutcome, Request};

use self::config::{ConfigRequest, ConfigResponse};
pub use self::config::{since_format, trust_issuer};
pub use self::device::is_pending;
use self::oidc::{Callback, CallbackQuery, PostedCode};
use self::role::{Role, RoleRequest};
use crate::outcome::LoginOutcome;
use crate::{named, objects, rows};

/// The method under one of its two names, `jwt` or `oidc`.
pub struct Jwt(pub Method);

const CALLBACK: &str = "oidc/callback";

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "login",
        "Log in with a JWT of a trusted issuer.",
        &[with_effects(Write, |ctx, mount, request| {
            LoginOutcome::of(login::login(ctx, mount, kind(mount)?, request))?.complete(ctx, mount, request)
        })],
    )
    .unchecked_fields(&[JwtLogin::FIELDS])
    .open(),
    Endpoint::new(
        "oidc/auth_url",
        "Return the URL for a login at the OpenID Connect provider.",
        &[with_effects(Write, |ctx, mount, request| PlanOutcome::of(oidc::auth_url(ctx, mount, request)))
            .returns::<OidcAuthUrl>()],
    )
    .unchecked_fields(&[OidcAuthUrlRequest::FIELDS])
    .open(),
    Endpoint::new(
        CALLBACK,
        "Complete a login after the provider has sent the user back.",
        &[
            with_effects(Read, |ctx, mount, request| {
                oidc::callback(ctx, mount, kind(mount)?, request)?.complete(ctx, mount, request)
            }),
            legacy_on(Write, |ctx, mount, request| oidc::posted(ctx, mount, request)).returns::<PostedCode>(),
        ],
    )
    .unchecked_fields(&[Callback::FIELDS])
    .parameters(&[CallbackQuery::FIELDS])
    .open(),
    Endpoint::new(
        oidc::POLL,
        "Complete a login by the device flow, once the user has agreed at the provider.",
        &[with_effects(Write, |ctx, mount, request| {
            oidc::callback(ctx, mount, kind(mount)?, request)?.complete(ctx, mount, request)
        })],
    )
    .unchecked_fields(&[OidcPoll::FIELDS])
    .open(),
    Endpoint::new(
        "config",
        "Read or change the trusted issuer or OpenID Connect provider.",
        &[
            with_effects(Read, |ctx, mount, request| PlanOutcome::of(config::read(ctx, mount, request)))
                .returns::<ConfigResponse>(),
            with_effects(Write, |ctx, mount, request| PlanOutcome::of(config::write(ctx, mount, request))),
        ],
    )
    .fields(&[ConfigRequest::FIELDS]),
    rows::list_roles::<Role>("role"),
    Endpoint::new(
        "role/{name}",
        "Create, read, update or delete a role.",
        &[
            rows::read::<Role>(),
            legacy_on(Write, |ctx, mount, request| {
                role::write(ctx, mount, &named::in_path(request)?, request.body)
            }),
            rows::delete::<Role>(),
        ],
    )
    .fields(&[RoleRequest::FIELDS, TokenRequest::FIELDS, AllOldFields::FIELDS]),
];

fn kind(mount: &Mount) -> Result<Method, Error> {
    Method::of(mount).ok_or(Error::NotFound)
}

const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::JwtConfig, objects::SETTINGS, Class::Configuration(&config::OBJECT, config::MERGE))
        .with_references(default_role)
        .with_ignored_ca(|source| {
            Ok(source.parse::<config::Config>()?.ignored_ca().map(|ignored| ("config".to_owned(), ignored)))
        }),
    RecordType::new(
        Kind::JwtRole,
        objects::ROLES,
        Class::Configuration(&ROLE, Merge::With(service_role::merge)),
    )
    .with_references(objects::role_references),
];

const ROLE: ObjectType = ObjectType {
    patterns: objects::ROLE_PATTERNS,
    read: objects::role::<Role>,
    put_back: service_role::put_back,
};

/// Returns the reference from a mount's settings to its default role, if they name one.
fn default_role(
    ctx: &Context<'_>,
    table: &MountTable,
    source: &Source<'_>,
) -> Result<Vec<(String, Reference)>, Error> {
    let Ok(name) = conclave_access::method::subject(&source.parse::<config::Config>()?.default_role) else {
        return Ok(Vec::new());
    };
    let mount = objects::mount_path(table, source);
    let exists = named::load::<Role>(ctx, source.mount_uuid, &name)?.is_some();
    Ok(vec![(format!("{mount}config"), Reference::object("role", format!("{mount}role/{name}"), exists))])
}

impl LoginMethod for Jwt {
    fn kind(&self) -> Method {
        self.0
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

    fn role_of(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<Option<String>, Error> {
        match (request.path, named::in_field(request, "role")) {
            // These requests use the role in their `state`, whatever role they name.
            (CALLBACK | oidc::POLL, _) => Ok(oidc::role_in_state(ctx, mount, request)),
            (_, None) => Ok(config::load(ctx, mount)?.map(|config| config.value.default_role)),
            (_, named) => Ok(named),
        }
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
