//! `aws`: logins of IAM principals. The client sends a signed `GetCallerIdentity` request, the
//! server forwards it to STS, and STS returns the principal that signed it. Only STS can check the
//! signature.
//!
//! A login takes these steps, each in its module:
//!
//! 1. `signed` checks that the request is `GetCallerIdentity` and nothing else.
//! 2. `client` addresses the request to STS, and the server sends it.
//! 3. `sts` parses the response, and `arn` the principal in it.
//! 4. `bound` checks that the role allows the principal. If that depends on the principal's path, `iam` looks
//!    the path up.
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
#[cfg(test)]
pub mod testing;
#[cfg(test)]
mod tests;
mod xml;

use conclave_access::method::{LoginMethod, LoginSubject, RenewalTerms, VisitSubject};
use conclave_access::token::{LoginOrigin, Method, TokenEntry};
use conclave_kernel::Operation::{Delete, Read, Write};
use conclave_kernel::backend::endpoint::{on, with_payload};
use conclave_kernel::backend::{Class, Endpoint, RecordType};
use conclave_kernel::credential::CredentialType;
use conclave_kernel::crypto::Kind;
use conclave_kernel::object::ObjectType;
use conclave_kernel::restore::Merge;
use conclave_kernel::{Context, Error, Mount, Request};
use serde_json::{Map, Value};

use self::bound::Holder;
pub use self::role::{Role, import as import_role};
use crate::{named, objects, rows};

pub struct Aws;

const CLIENT_PATH: &str = "config/client";

const ENDPOINTS: &[Endpoint] = &[
    Endpoint::new("login", "Log in with a signed request to AWS STS.", &[with_payload(Write, &login::login)])
        .allow_unknown_fields()
        .open(),
    Endpoint::new(
        CLIENT_PATH,
        "Read, change or delete the settings for requests to AWS.",
        &[on(Read, &client::read), with_payload(Write, &client::write), on(Delete, &client::delete)],
    ),
    Endpoint::new(
        "config/identity",
        "Read or change which property of a principal identifies its entity.",
        &[on(Read, &identity_config::read), with_payload(Write, &identity_config::write)],
    ),
    rows::list_roles::<Role>("role"),
    rows::list_roles::<Role>("roles"),
    Endpoint::new(
        "role/{name}",
        "Create, read, update or delete a role.",
        &[rows::read::<Role>(), with_payload(Write, &role::write), rows::delete::<Role>()],
    ),
];

const RECORD_TYPES: &[RecordType] = &[
    RecordType::new(Kind::AwsClient, objects::SETTINGS, Class::Configuration(&client::OBJECT, client::MERGE)),
    RecordType::new(
        Kind::AwsIdentity,
        objects::SETTINGS,
        Class::Configuration(&identity_config::OBJECT, Merge::Backup),
    ),
    RecordType::new(Kind::AwsRole, objects::ROLES, Class::Configuration(&ROLE, Merge::Backup))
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

impl LoginMethod for Aws {
    fn kind(&self) -> Method {
        Method::Aws
    }

    fn endpoints(&self) -> &'static [Endpoint] {
        ENDPOINTS
    }

    fn acts_with(&self, ctx: &Context<'_>, mount: &Mount, credential_id: &str) -> Result<bool, Error> {
        Ok(client::load(ctx, mount)?.is_some_and(|found| found.value.access_key == credential_id))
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
        Ok(named::name_in_field(request, "role").or_else(|| login::default_role(ctx, mount, request)))
    }

    fn creates(&self, ctx: &Context<'_>, mount: &Mount, path: &str) -> Result<bool, Error> {
        if path == CLIENT_PATH {
            return Ok(ctx.view.stamp(&client::key(ctx.barrier, mount.uuid()))?.is_none());
        }
        named::creates::<Role>(ctx, mount, "role/", path)
    }

    fn adopt_token(
        &self,
        ctx: &Context<'_>,
        internal: &Map<String, Value>,
        origin: &mut LoginOrigin,
        entry: &mut TokenEntry,
    ) -> Result<(), Error> {
        // Old releases of Vault keep these values in the token's metadata instead of `internal`.
        let value = |name: &str| {
            let in_internal = internal.get(name).and_then(Value::as_str);
            in_internal.or(entry.meta.get(name).map(String::as_str)).map(str::to_owned)
        };
        let role_id = value(login::ROLE_ID);
        let mut holder = Holder {
            canonical: value("canonical_arn").unwrap_or_default(),
            unique_id: value("client_user_id").unwrap_or_default(),
            full_arn: None,
        };

        if let Some((role, _)) = named::load_for_login::<Role>(ctx, origin)? {
            holder.full_arn = role.bound.stand_in_arn(&holder);
            entry.meta.insert(login::ROLE_ID.to_owned(), role_id.unwrap_or(role.role_id));
        }
        origin.principal = holder.to_stored();
        Ok(())
    }

    /// Returns the settings of a token's role. The role must still be the same one, and be bound to the
    /// token's principal.
    fn renewal_terms(
        &self,
        ctx: &Context<'_>,
        origin: &LoginOrigin,
        entry: &TokenEntry,
    ) -> Result<RenewalTerms, Error> {
        let (role, unchanged) = named::role_for_renewal::<Role>(ctx, origin)?;
        // The role may have been deleted and created again under the same name.
        if entry.meta.get(login::ROLE_ID) != Some(&role.role_id) {
            return Err(named::role_is_gone());
        }
        if role.bound.admits(&Holder::from_stored(&origin.principal)) != Some(true) {
            return Err(Error::invalid("the role is no longer bound to this IAM principal, cannot renew"));
        }
        Ok(RenewalTerms { unchanged, params: role.params })
    }
}
