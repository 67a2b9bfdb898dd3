//! `roles/NAME`: which users can be made, and how.

use conclave_credentials::{named, username};
use conclave_kernel::{Context, Error, Mount, Plan, Query, Reply, Stored, fields, stored};
use conclave_proto::log::Txn;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::credential::Credential;
use crate::record_key;
use crate::statement::{decoded, statements};

pub const AREA: &str = "roles";
/// Of static roles, which share their names with roles.
pub const STATIC_AREA: &str = "static-roles";

/// A role, as it was written.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Role {
    pub db_name: String,
    pub creation_statements: Vec<String>,
    pub revocation_statements: Vec<String>,
    pub rollback_statements: Vec<String>,
    pub renew_statements: Vec<String>,
    pub default_ttl_s: u64,
    pub max_ttl_s: u64,
    /// What its users log in with.
    #[serde(default)]
    pub credential: Credential,
}

pub fn load(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<Option<Stored<Role>>, Error> {
    stored::load(ctx.view, ctx.barrier, &record_key(ctx.barrier, mount_uuid, AREA, name), 0)
}

pub fn list(ctx: &Context<'_>, mount: &Mount, query: &Query) -> Result<Plan, Error> {
    named::list(ctx, mount, AREA, query)
}

pub fn read(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    Ok(Reply::json(&shown(&load(ctx, mount.uuid(), name)?.ok_or(Error::NotFound)?.value)).into())
}

pub fn shown(role: &Role) -> Map<String, Value> {
    let fields = [
        ("db_name", json!(role.db_name)),
        ("creation_statements", json!(role.creation_statements)),
        ("revocation_statements", json!(role.revocation_statements)),
        ("rollback_statements", json!(role.rollback_statements)),
        ("renew_statements", json!(role.renew_statements)),
        ("default_ttl", json!(role.default_ttl_s)),
        ("max_ttl", json!(role.max_ttl_s)),
    ];
    let mut data = Map::from_iter(fields.map(|(field, value)| (field.to_owned(), value)));
    role.credential.describe(&mut data);
    data
}

/// A transaction which requires that the other kind of role, in `area`, does not have this name.
pub fn require_free(ctx: &Context<'_>, mount: &Mount, area: &str, name: &str) -> Result<Txn, Error> {
    let (key, mut txn) = (record_key(ctx.barrier, mount.uuid(), area, name), mount.guarded_txn(ctx));
    if ctx.view.stamp(&key)?.is_some() {
        return Err(Error::invalid("Role and Static Role names must be unique"));
    }
    txn.require(key, 0);
    Ok(txn)
}

pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    named::check_name(name)?;
    let mut txn = require_free(ctx, mount, STATIC_AREA, name)?;
    let before = load(ctx, mount.uuid(), name)?;
    let revision = before.as_ref().map_or(0, |before| before.revision);
    let mut role = before.map(|before| before.value).unwrap_or_default();
    if let Some(db_name) = fields::text(body, "db_name")? {
        role.db_name = db_name;
    }
    if role.db_name.is_empty() {
        return Err(Error::invalid("database name is required"));
    }
    for (name, kept) in [
        ("creation_statements", &mut role.creation_statements),
        ("revocation_statements", &mut role.revocation_statements),
        ("rollback_statements", &mut role.rollback_statements),
        ("renew_statements", &mut role.renew_statements),
    ] {
        if let Some(given) = statements(body, name)? {
            *kept = given;
        }
    }
    for (name, kept) in [("default_ttl", &mut role.default_ttl_s), ("max_ttl", &mut role.max_ttl_s)] {
        if let Some(given) = fields::seconds(body, name)? {
            *kept = given;
        }
    }
    if role.max_ttl_s > 0 && role.default_ttl_s > role.max_ttl_s {
        return Err(Error::invalid("default_ttl must not be longer than max_ttl"));
    }
    role.credential.configure(body)?;
    role.credential.check_statements("creation_statements", &role.creation_statements)?;
    if let Some(template) = role.credential.username_template() {
        let made = username::generate(ctx, template, "", name);
        made.map_err(|error| Error::invalid(format!("common_name_template: {error}")))?;
    }
    let key = record_key(ctx.barrier, mount.uuid(), AREA, name);
    txn.require(key.clone(), revision);
    stored::put(ctx, &mut txn, &key, name, &role, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// The users that it has made stay until their leases end: these have all that it takes to revoke them.
pub fn delete(ctx: &Context<'_>, mount: &Mount, name: &str) -> Result<Plan, Error> {
    let mut txn = Txn::default();
    if let Some(role) = load(ctx, mount.uuid(), name)? {
        let key = record_key(ctx.barrier, mount.uuid(), AREA, name);
        txn.require(key.clone(), role.revision);
        txn.delete(key);
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}

/// Whether a request has statements that releases before storage format 7 would send without decoding them. A list of rules for
/// Redis is none of these: a rule has no placeholder.
pub fn has_encoded_statements(body: &Map<String, Value>) -> bool {
    let names = body.keys().filter(|name| name.ends_with("_statements"));
    names.filter_map(|name| statements(body, name).ok().flatten()).any(|written| {
        let meant = decoded(&written);
        meant != written && meant.iter().any(|statement| statement.contains('{'))
    })
}
