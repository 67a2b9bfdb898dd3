//! `identity/mfa/login-enforcement`: manages the rules that say which logins need which MFA
//! methods.

use conclave_kernel::{Context, Error, Plan, Reply, fields};
use conclave_proto::log::Txn;
use serde_json::{Map, Value, json};

use super::method::listed;
use super::table::{Enforcement, Table};
use crate::identity::{self, AuthMounts, new_id};
use crate::method;

/// Maximum number of entries in each list.
const IDS_MAX: usize = 256;
/// The fields that select logins: each write must have at least one of them.
const SELECTORS: [&str; 4] =
    ["auth_method_accessors", "auth_method_types", "identity_group_ids", "identity_entity_ids"];

impl Enforcement {
    pub(super) fn show(&self) -> Value {
        json!({
            "auth_method_accessors": self.mount_accessors,
            "auth_method_types": self.mount_types,
            "id": self.id,
            "identity_entity_ids": self.entity_ids,
            "identity_group_ids": self.group_ids,
            "mfa_method_ids": self.method_ids,
            "name": self.name,
            "namespace_id": "root",
            "namespace_path": "",
        })
    }
}

/// Creates an enforcement, or changes the fields of one that the body has.
///
/// # Errors
/// [`Error::Invalid`]: a method, mount, group or entity does not exist, or a required field is
/// missing.
pub fn write(
    ctx: &mut Context<'_>,
    mounts: &AuthMounts,
    name: &str,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let plan = import(ctx, name, body)?;
    let given = |field| Ok::<_, Error>(ids(body, field)?.unwrap_or_default());
    if given(SELECTORS[0])?.iter().any(|accessor| mounts.find(accessor).is_none()) {
        return Err(Error::invalid("one of the auth method accessors provided is invalid"));
    }
    if given(SELECTORS[1])?.iter().any(|kind| !mounts.has_kind(kind)) {
        return Err(Error::invalid("one of the auth method types provided is invalid"));
    }
    for id in given(SELECTORS[2])? {
        if !identity::is_group(ctx, &id)? {
            return Err(Error::invalid("one of the provided group ids doesn't exist"));
        }
    }
    for id in given(SELECTORS[3])? {
        if !identity::is_entity(ctx, &id)? {
            return Err(Error::invalid("one of the provided entity ids doesn't exist"));
        }
    }
    Ok(plan)
}

/// As a write, but what it selects need not exist: that may be gone from the other server, or come with a later import.
pub fn import(ctx: &mut Context<'_>, name: &str, body: &Map<String, Value>) -> Result<Plan, Error> {
    method::subject(name)?;
    let mut table = Table::load(ctx)?;
    let mut after = match table.enforcements.get(name) {
        Some(present) => present.clone(),
        None => Enforcement {
            id: new_id(ctx),
            name: name.to_owned(),
            method_ids: Vec::new(),
            mount_accessors: Vec::new(),
            mount_types: Vec::new(),
            group_ids: Vec::new(),
            entity_ids: Vec::new(),
        },
    };
    after.method_ids = ids(body, "mfa_method_ids")?.ok_or_else(|| Error::invalid("missing method ids"))?;
    if after.method_ids.iter().any(|id| !table.methods.contains_key(id)) {
        return Err(Error::invalid("one of the provided method ids doesn't exist"));
    }
    if after.method_ids.is_empty() {
        // No login could ever satisfy it; Vault accepts it, and lets every login pass.
        return Err(Error::invalid("mfa_method_ids must name at least one method"));
    }
    let lists =
        [&mut after.mount_accessors, &mut after.mount_types, &mut after.group_ids, &mut after.entity_ids];
    for (field, list) in SELECTORS.into_iter().zip(lists) {
        if let Some(given) = ids(body, field)? {
            *list = given;
        }
    }
    if !SELECTORS.iter().any(|field| body.contains_key(*field)) {
        return Err(Error::invalid(format!("One of {} must be specified", SELECTORS.join(", "))));
    }
    table.enforcements.insert(name.to_owned(), after);
    let mut txn = Txn::default();
    table.put(ctx, &mut txn)?;
    Ok(Plan { txn, reply: Reply::no_content() })
}

fn ids(body: &Map<String, Value>, field: &str) -> Result<Option<Vec<String>>, Error> {
    let listed = fields::texts(body, field)?;
    if listed.as_ref().is_some_and(|listed| listed.len() > IDS_MAX) {
        return Err(Error::invalid(format!("{field} has at most {IDS_MAX} entries")));
    }
    Ok(listed)
}

pub fn read(ctx: &Context<'_>, name: &str) -> Result<Plan, Error> {
    let table = Table::load(ctx)?;
    Ok(Reply::json(&table.enforcements.get(name).ok_or(Error::NotFound)?.show()).into())
}

pub fn list(ctx: &Context<'_>) -> Result<Plan, Error> {
    let table = Table::load(ctx)?;
    listed(table.enforcements.iter().map(|(name, enforcement)| (name.clone(), enforcement.show())))
}

/// Deletes an enforcement. It is no error if there is none of this name.
pub fn delete(ctx: &mut Context<'_>, name: &str) -> Result<Plan, Error> {
    let mut table = Table::load(ctx)?;
    let mut txn = Txn::default();
    if table.enforcements.remove(name).is_some() {
        table.put(ctx, &mut txn)?;
    }
    Ok(Plan { txn, reply: Reply::no_content() })
}
