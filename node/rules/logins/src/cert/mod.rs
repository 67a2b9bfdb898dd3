//! `cert`: logins with the client's certificate of the TLS handshake.
//!
//! The listener asks for a certificate, and accepts any client that proves that it has the certificate's key.
//! The mount's roles decide which certificates can log in. See `node/docs/guides/certificate-login.md`.
//!
//! Chains are checked by the common verifier, on the replicated state. A forwarded request carries the
//! certificate over the nodes' mutual TLS, and nothing that a client writes can become one. The token keeps
//! the fingerprint of the public key, for renewals.

mod config;
mod crl;
mod login;
mod ocsp;
mod parsed;
mod renewal;
mod role;
mod role_search;
mod status;
#[cfg(test)]
mod tests;
mod trust;

use bytes::Bytes;
use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::backend::{Class, Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::crypto::Kind;
use conclave_kernel::external_call::{ExternalResponses, Halt};
use conclave_kernel::object::{self, Object, ObjectType};
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, Request};
use conclave_proto::log::Precondition;
use conclave_schema::Encode;
use serde_json::{Map, Value};

pub use self::crl::{CrlImport, import as import_crl};
use self::role::Role;
use crate::named::{self, Shown};
use crate::{objects, rows};

pub struct Cert;

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new(
        "login",
        "Log in with the client's TLS certificate.",
        &[with_payload(Write, &login::login)],
    )
    .allow_unknown_fields()
    .open(),
    Endpoint::new(
        "config",
        "Read or change the settings for all roles.",
        &[on(Read, &config::read), with_payload(Write, &config::write)],
    ),
    rows::list_roles::<Role>("certs"),
    Endpoint::new(
        "certs/{name}",
        "Create, read, update or delete a role.",
        &[rows::read::<Role>(), with_payload(Write, &role::write), rows::delete::<Role>()],
    ),
    Endpoint::new("crls", "List certificate revocation lists (CRLs).", &[on(List, &crl::list)])
        .parameters(&[PAGE]),
    Endpoint::new(
        "crls/{name}",
        "Create, read, replace or delete a CRL.",
        &[on(Read, &crl::read), with_payload(Write, &crl::write), on(Delete, &crl::delete)],
    ),
];

const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::CertRole, objects::ROLES, Class::Configuration(&ROLE, Merge::With(role::merge)))
        .with_references(|_, table, source| objects::policies_in("certs", table, source)),
    RecordType::new(Kind::CertCrl, crl::NAME, Class::Revocation(Merge::With(crl::merge))),
    RecordType::new(
        Kind::CertConfig,
        objects::SETTINGS,
        Class::Configuration(&config::OBJECT, Merge::Backup),
    ),
];

const ROLE: ObjectType = ObjectType {
    patterns: &["certs/{name}"],
    read: |_, source| {
        let role: Role = source.parse()?;
        Ok(vec![Object::new("role", format!("certs/{}", source.name()), &role, role.show().to_json())])
    },
    put_back: object::put_unchanged,
};

impl LoginMethod for Cert {
    fn kind(&self) -> Method {
        Method::Cert
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn record_types(&self) -> &'static [RecordType] {
        RECORD_TYPES
    }

    /// This method issues no credentials: the certificates come from a PKI mount, or from elsewhere.
    fn credential_types(&self) -> &'static [CredentialType] {
        &[]
    }

    fn subject_folder(&self) -> &'static str {
        "certs"
    }

    fn each_subject(&self, ctx: &Context<'_>, mount: &Mount, visit: VisitSubject<'_>) -> Result<(), Error> {
        named::each(ctx, mount, |name, role: Role| {
            let trusted = parsed::parse_pem(&role.certificate).unwrap_or_default();
            let successors = status::successors(ctx, &trusted)?;
            let trusted_until_ms =
                trusted.iter().chain(&successors).map(parsed::Certificate::expires_ms).max();
            visit(LoginSubject { trusted_until_ms, ..LoginSubject::new(name, role.params) })
        })
    }

    fn role_of(
        &self,
        ctx: &Context<'_>,
        mount: &Mount,
        request: &Request<'_>,
    ) -> Result<Option<String>, Error> {
        Ok(named::name_in_field(request, "name").or_else(|| login::default_role(ctx, mount, request)))
    }

    fn check_renewal(
        &self,
        ctx: &Context<'_>,
        origin: &LoginOrigin,
        entry: &TokenEntry,
        certificates: Option<&[Bytes]>,
        responses: &ExternalResponses,
    ) -> Result<Vec<Precondition>, Halt> {
        renewal::check(ctx, origin, entry, certificates, responses)
    }

    fn adopt_token(
        &self,
        _: &Context<'_>,
        internal: &Map<String, Value>,
        _: &mut LoginOrigin,
        entry: &mut TokenEntry,
    ) -> Result<(), Error> {
        renewal::adopt(internal, entry);
        Ok(())
    }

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
