//! `kubernetes`: logins of Kubernetes service accounts with their tokens. The cluster's API server
//! reviews each token (TokenReview), unless the mount is configured to verify signatures only.

mod access;
mod account;
mod annotations;
mod config;
mod keys;
mod login;
mod review;
mod role;
#[cfg(test)]
mod tests;

use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::{Class, Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::{self, ObjectType};
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, Request};

use self::role::Role;
use crate::{named, objects, rows};

pub struct Kubernetes;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new("login", "Log in with a service account's token.", &[with_payload(Write, &login::login)])
        .allow_unknown_fields()
        .open(),
    Endpoint::new(
        "config",
        "Read or change how to reach the Kubernetes cluster, and how tokens are verified.",
        &[on(Read, &config::read), with_payload(Write, &config::write)],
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
        Kind::KubernetesConfig,
        objects::SETTINGS,
        Class::Configuration(&config::OBJECT, config::MERGE),
    )
    .with_ignored_ca(|source| {
        Ok(source.parse::<config::Config>()?.ignored_ca().map(|ignored| ("config".to_owned(), ignored)))
    }),
    RecordType::new(Kind::KubernetesRole, objects::ROLES, Class::Configuration(&ROLE, Merge::Backup))
        .with_references(objects::role_references),
];

const ROLE: ObjectType = ObjectType {
    patterns: objects::ROLE_PATTERNS,
    read: objects::role::<Role>,
    put_back: object::put_unchanged,
};

impl LoginMethod for Kubernetes {
    fn kind(&self) -> Method {
        Method::Kubernetes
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
