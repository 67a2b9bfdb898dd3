//! `roles/NAME`: which users can be created, and how.

use std::collections::BTreeMap;

use conclave_credentials::{named, username};
use conclave_kernel::backend::RecordType;
use conclave_kernel::detailed_list::{self, DetailedList};
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, Stored, stored};
use conclave_proto::log::Txn;
use conclave_schema::{OneOf, Payload, Request, Response};
use serde::{Deserialize, Serialize};

use crate::credential::{Credential, CredentialKind, CredentialSettings};
use crate::statement::statements;
use crate::{ROLE_RECORDS, STATIC_ROLE_RECORDS};

pub const AREA: &str = "roles";

#[derive(Request)]
#[api(ignored = "name")]
pub struct RoleRequest {
    /// The name of the connection. Required for a new role.
    db_name: Option<String>,
    /// Statements that create a user. They can use `{{name}}`, `{{password}}` and `{{expiration}}`.
    #[api(with = statements)]
    creation_statements: Option<Vec<String>>,
    /// Statements that drop a user. Default: the built-in ones.
    #[api(with = statements)]
    revocation_statements: Option<Vec<String>>,
    /// Statements that extend a user's expiry. Default: the built-in ones.
    #[api(with = statements)]
    renew_statements: Option<Vec<String>>,
    /// Initial lifetime of a user. Default: the mount's.
    #[api(duration)]
    default_ttl: Option<u64>,
    /// Maximum lifetime of a user, including renewals. Default: the mount's.
    #[api(duration)]
    max_ttl: Option<u64>,
    /// What users log in with. Default: `password`.
    credential_type: OneOf<CredentialKind>,
    /// For passwords `password_policy`; for keys `key_bits`; for certificates also `key_type`, `signature_bits`,
    /// `common_name_template`, `ca_cert` and `ca_private_key`.
    credential_config: Option<BTreeMap<String, String>>,
    #[api(hidden, with = statements)]
    rollback_statements: Option<Vec<String>>,
}

#[derive(Response)]
pub struct RoleResponse {
    db_name: String,
    creation_statements: Vec<String>,
    revocation_statements: Vec<String>,
    rollback_statements: Vec<String>,
    renew_statements: Vec<String>,
    /// The initial lifetime of a user, in seconds.
    default_ttl: u64,
    /// The maximum lifetime of a user, in seconds.
    max_ttl: u64,
    #[api(flatten)]
    credential: CredentialSettings,
}

/// The stored settings of a role.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Role {
    pub db_name: String,
    pub creation_statements: Vec<String>,
    pub revocation_statements: Vec<String>,
    pub rollback_statements: Vec<String>,
    pub renew_statements: Vec<String>,
    pub default_ttl_s: u64,
    pub max_ttl_s: u64,
    /// The credential that the role's users log in with.
    #[serde(default)]
    pub credential: Credential,
}

pub fn load(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<Option<Stored<Role>>, Error> {
    stored::load(ctx.view, ctx.barrier, &ROLE_RECORDS.key(ctx.barrier, mount_uuid, &[name]), 0)
}

#[derive(Response)]
pub struct RoleSummary {
    /// The lifetime of a new user, in seconds. With 0, the mount's default counts.
    default_ttl: u64,
}

pub fn list(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<DetailedList<RoleSummary>>, Error> {
    let ctx = &*ctx;
    detailed_list::respond(ctx, request, (mount, AREA), named::names(ctx, mount, &ROLE_RECORDS)?, |name| {
        Ok(load(ctx, mount.uuid(), name)?.map(|role| RoleSummary { default_ttl: role.value.default_ttl_s }))
    })
}

pub fn read(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
) -> Result<Reply<RoleResponse>, Error> {
    let found = load(ctx, mount.uuid(), request.param("name"))?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&to_response(&found.value)))
}

/// Returns the response to a read, which contains no secrets.
pub fn to_response(role: &Role) -> RoleResponse {
    RoleResponse {
        db_name: role.db_name.clone(),
        creation_statements: role.creation_statements.clone(),
        revocation_statements: role.revocation_statements.clone(),
        rollback_statements: role.rollback_statements.clone(),
        renew_statements: role.renew_statements.clone(),
        default_ttl: role.default_ttl_s,
        max_ttl: role.max_ttl_s,
        credential: role.credential.settings(),
    }
}

/// Returns a transaction which requires that no record of `record_type` has this name. Roles and static roles
/// must not share a name.
pub fn require_free(
    ctx: &Context<'_>,
    mount: &Mount,
    record_type: &RecordType,
    name: &str,
) -> Result<Txn, Error> {
    let key = record_type.key(ctx.barrier, mount.uuid(), &[name]);
    let mut txn = mount.guarded_txn(ctx);
    if ctx.view.stamp(&key)?.is_some() {
        return Err(Error::invalid("Role and Static Role names must be unique"));
    }
    txn.require(key, 0);
    Ok(txn)
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RoleRequest>,
) -> Result<Plan, Error> {
    let name = request.param("name");
    named::check_name(name)?;
    let mut txn = require_free(ctx, mount, &STATIC_ROLE_RECORDS, name)?;
    let before = load(ctx, mount.uuid(), name)?;
    let revision = before.as_ref().map_or(0, |before| before.revision);
    let mut role = before.map(|before| before.value).unwrap_or_default();

    let given = payload.parse()?;
    role.db_name = given.db_name.unwrap_or(role.db_name);
    if role.db_name.is_empty() {
        return Err(Error::invalid("database name is required"));
    }

    role.creation_statements = given.creation_statements.unwrap_or(role.creation_statements);
    role.revocation_statements = given.revocation_statements.unwrap_or(role.revocation_statements);
    role.rollback_statements = given.rollback_statements.unwrap_or(role.rollback_statements);
    role.renew_statements = given.renew_statements.unwrap_or(role.renew_statements);
    role.default_ttl_s = given.default_ttl.unwrap_or(role.default_ttl_s);
    role.max_ttl_s = given.max_ttl.unwrap_or(role.max_ttl_s);

    role.credential.configure(&given.credential_type, given.credential_config)?;
    role.credential.check_statements("creation_statements", &role.creation_statements)?;
    if let Some(template) = role.credential.username_template() {
        // Generating a name shows whether the template is valid.
        let sample_name = username::generate(ctx, template, "", name);
        sample_name.map_err(|error| Error::invalid(format!("common_name_template: {error}")))?;
    }

    let key = ROLE_RECORDS.key(ctx.barrier, mount.uuid(), &[name]);
    txn.require(key.clone(), revision);
    stored::put(ctx, &mut txn, &key, name, &role, 0)?;

    let mut reply = Reply::no_content();
    if role.max_ttl_s > 0 && role.default_ttl_s > role.max_ttl_s {
        reply.warnings.push("default_ttl is longer than max_ttl, so users get max_ttl.".to_owned());
        reply.show_warnings();
    }
    Ok(Plan { txn, reply })
}

/// Deletes a role. Its users stay until their leases end, because each lease has all that its revocation
/// needs.
pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = request.param("name");
    let mut txn = Txn::default();
    if let Some(role) = load(ctx, mount.uuid(), name)? {
        let key = ROLE_RECORDS.key(ctx.barrier, mount.uuid(), &[name]);
        txn.require(key.clone(), role.revision);
        txn.delete(key);
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}
