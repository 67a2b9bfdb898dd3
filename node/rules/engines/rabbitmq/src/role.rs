//! `roles/NAME`: what users may do.

use std::collections::BTreeMap;

use conclave_credentials::named;
use conclave_kernel::{Context, Error, Mount, Plan, Reply, Request, Stored, stored};
use conclave_schema::list::Keys;
use conclave_schema::{Payload, Request, Response};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::ROLE_RECORDS;

/// Maximum number of permissions of one role. Each costs one request to the broker when a user is created.
const PERMISSIONS_MAX: usize = 200;

#[derive(Request)]
#[api(ignored = "name")]
pub struct RoleRequest {
    /// Tags of the users, with commas. A role needs these or `vhosts`.
    tags: String,
    /// JSON text: for each virtual host, the patterns `configure`, `write` and `read`.
    vhosts: String,
    /// JSON text: for each virtual host and exchange, the patterns `write` and `read`.
    vhost_topics: String,
}

/// A role, as it was written.
#[derive(Clone, Default, Serialize, Deserialize, Response)]
pub struct Role {
    /// The tags of users, separated by commas, as the broker takes them.
    pub tags: String,
    /// The permissions, by virtual host.
    pub vhosts: BTreeMap<String, Permissions>,
    /// The topic permissions, by virtual host and exchange.
    pub vhost_topics: BTreeMap<String, BTreeMap<String, TopicPermissions>>,
}

/// Regular expressions for names of queues and exchanges. Empty ones match nothing.
#[derive(Clone, Default, Serialize, Deserialize, Response)]
#[serde(default, deny_unknown_fields)]
pub struct Permissions {
    configure: String,
    write: String,
    read: String,
}

/// Regular expressions for routing keys.
#[derive(Clone, Default, Serialize, Deserialize, Response)]
#[serde(default, deny_unknown_fields)]
pub struct TopicPermissions {
    pub write: String,
    pub read: String,
}

pub fn load(ctx: &Context<'_>, mount_uuid: &str, name: &str) -> Result<Option<Stored<Role>>, Error> {
    stored::load(ctx.view, ctx.barrier, &ROLE_RECORDS.key(ctx.barrier, mount_uuid, &[name]), 0)
}

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<Keys>, Error> {
    named::list(ctx, mount, &ROLE_RECORDS, request.query)
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<Role>, Error> {
    let name = request.param("name");
    let role = load(ctx, mount.uuid(), name)?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&role.value))
}

/// Replaces the role as a whole.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, RoleRequest>,
) -> Result<Plan, Error> {
    let name = request.param("name");
    named::check_name(name)?;
    let RoleRequest { tags, vhosts, vhost_topics } = payload.parse()?;
    if tags.is_empty() && vhosts.is_empty() {
        return Err(Error::invalid("both tags and vhosts not specified"));
    }

    let role = Role {
        tags,
        vhosts: parse_by_vhost(
            &vhosts,
            "vhosts",
            &json!({ "configure": ".*", "write": ".*", "read": ".*" }),
        )?,
        vhost_topics: parse_by_vhost(
            &vhost_topics,
            "vhost_topics",
            &json!({ "amq.topic": { "write": ".*", "read": ".*" } }),
        )?,
    };
    let topic_permissions: usize = role.vhost_topics.values().map(BTreeMap::len).sum();
    if role.vhosts.len() + topic_permissions > PERMISSIONS_MAX {
        return Err(Error::invalid(format!("a role has at most {PERMISSIONS_MAX} permissions")));
    }

    let mut txn = mount.guarded_txn(ctx);
    stored::put(ctx, &mut txn, &ROLE_RECORDS.key(ctx.barrier, mount.uuid(), &[name]), name, &role, 0)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    Ok(named::delete(ctx, mount, &ROLE_RECORDS, request.param("name")))
}

/// Parses a field's JSON text into the permissions for each virtual host.
fn parse_by_vhost<T: DeserializeOwned>(
    given: &str,
    name: &str,
    example: &Value,
) -> Result<BTreeMap<String, T>, Error> {
    if given.is_empty() {
        return Ok(BTreeMap::new());
    }

    let malformed = |_| {
        let example = json!({ "/": example });
        Error::invalid(format!("failed to unmarshal {name}: it must be JSON such as {example}"))
    };
    let permissions = serde_json::from_str::<Option<BTreeMap<String, T>>>(given).map_err(malformed)?;
    let permissions = permissions.unwrap_or_default();

    // In a URL, these names would select another path.
    if let Some(vhost) = permissions.keys().find(|vhost| matches!(vhost.as_str(), "" | "." | "..")) {
        return Err(Error::invalid(format!("{name} cannot be set for a virtual host named {vhost:?}")));
    }
    Ok(permissions)
}
