//! `roles`.

use conclave_kernel::{Context, Error, Mount, Operation, Plan, Reply, Request, fields, paging, stored};
use serde_json::{Value, json};

use super::request::answer;
use crate::catalog::Authority;
use crate::role::{self, Role};
use crate::x509::extension::Policy;

pub fn described(role: &Role) -> Value {
    let mut data = json!(role);
    // Vault shows it, though no client can set it.
    data["allow_token_displayname"] = false.into();
    if let Some(fields) = data.as_object_mut().filter(|_| role.serial_number_source.is_empty()) {
        fields.remove("serial_number_source");
    }
    data
}

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    Ok(Reply::json(&json!({ "keys": paging::page(Role::names(ctx, mount.uuid())?, request.query)? })).into())
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let found = Role::load(ctx, mount.uuid(), request.param("name"))?.ok_or(Error::NotFound)?;
    Ok(Reply::json(&described(&found.value)).into())
}

/// A write resets what it does not name, and a patch keeps it.
pub fn write(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let name = request.param("name");
    if !fields::is_name(name) {
        return Err(Error::invalid("the name of a role has letters, digits, '_', '-' and '.'"));
    }
    let (key, mut txn) = (role::record_key(ctx, mount.uuid(), name), mount.guarded_txn(ctx));
    let mut base = Role::default();
    if request.operation == Operation::Patch {
        let found = Role::load(ctx, mount.uuid(), name)?
            .ok_or_else(|| Error::invalid("Unable to fetch role entry to patch"))?;
        txn.require(key.clone(), found.revision);
        base = Role::clone(&found.value);
    }
    let mut body = request.body.clone();
    // Policies with qualifiers come as JSON in a text, which must not be split at its commas.
    if let Some(policies) = body.get_mut("policy_identifiers")
        && let Some(Ok(parsed)) = policies.as_str().map(serde_json::from_str::<Vec<Policy>>)
    {
        *policies = parsed.iter().map(|policy| serde_json::to_string(policy).unwrap_or_default()).collect();
    }
    let (mut role, mut warnings) = (fields::merged(&base, &body)?, Vec::new());
    role.normalize()?;
    warnings.extend(role.subject.warning());
    if role.no_store && role.generate_lease {
        role.generate_lease = false;
        warnings.push("mutually exclusive values no_store=true and generate_lease=true were both specified; no_store=true takes priority".to_owned());
    }
    if Authority::load(ctx, mount.uuid())?.issuer(&role.issuer_ref).is_err() {
        warnings.push("The role's issuer does not exist yet, so the role cannot issue: see issuer_ref and config/issuers.".to_owned());
    }
    stored::put(ctx, &mut txn, &key, name, &role, 0)?;
    Ok(Plan { txn, reply: answer(&described(&role), warnings) })
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let mut txn = mount.guarded_txn(ctx);
    txn.delete(role::record_key(ctx, mount.uuid(), request.param("name")));
    Ok(Plan { txn, reply: Reply::no_content() })
}
