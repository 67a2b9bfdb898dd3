//! A login with a role ID and a secret ID. One transaction counts the use of the secret ID and
//! creates the token.

use std::collections::BTreeMap;

use conclave_access::login::{Accepted, AcceptedLogin, plan_login};
use conclave_access::params::is_within;
use conclave_access::token::{LoginOrigin, Method};
use conclave_api::auth::AppRoleLogin;
use conclave_kernel::fields::body_warnings;
use conclave_kernel::{Context, Error, Mount, PlanOutcome, Request, stored};
use conclave_schema::Payload;

use super::role::{self, RoleIdMapping};
use super::{secret_id, service_secret};
use crate::named;
use crate::outcome::LoginOutcome;
use crate::setting::{required, trimmed};

pub fn login(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, AppRoleLogin>,
) -> Result<PlanOutcome, Error> {
    LoginOutcome::Accepted(authenticate(ctx, mount, request, payload)?).complete(ctx, mount, request)
}

/// Plans the login.
///
/// # Errors
/// [`Error::Invalid`]: a field is missing, or one of the IDs is wrong; the message does not reveal
/// which. [`Error::Denied`]: the token could not be used from the client's address.
fn authenticate(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, AppRoleLogin>,
) -> Result<AcceptedLogin, Error> {
    let wrong_id = || Error::invalid("invalid role or secret ID");
    let given = payload.parse()?;
    let role_id = required(Some(trimmed(&given.role_id)), "role_id")?;

    let id_key = role::id_key(ctx.barrier, mount.uuid(), &role_id);
    let by_id = stored::load_cached::<RoleIdMapping>(ctx.view, ctx.barrier, &id_key, ctx.now_ms)?
        .ok_or_else(wrong_id)?;
    let name = by_id.value.name;
    let found = named::load::<role::Role>(ctx, mount.uuid(), &name)?.ok_or_else(wrong_id)?;
    let role = &found.value;

    let secret_id = if role.bind_secret_id {
        let given = required(Some(trimmed(&given.secret_id.get()?)), "secret_id")?;
        let found = secret_id::find(ctx, mount, role, &given)?.ok_or_else(wrong_id)?;
        let is_overdue = || ctx.is_overdue(found.stored.revision, found.stored.expires_at_ms);
        if found.stored.value.is_retiring || is_overdue() {
            return Err(wrong_id());
        }
        Some(found)
    } else {
        None
    };

    // The client's address must be allowed by both the secret ID and the role.
    let entry = secret_id.as_ref().map(|found| &found.stored.value);
    let refuse_address = |owner: &str| {
        Err(Error::invalid(format!("source address unauthorized by CIDR restrictions on the {owner}")))
    };
    if entry.is_some_and(|entry| !entry.cidr_list.is_empty() && !is_within(&entry.cidr_list, request.from)) {
        return refuse_address("secret ID");
    }
    if !role.secret_id_bound_cidrs.is_empty() && !is_within(&role.secret_id_bound_cidrs, request.from) {
        return refuse_address("role");
    }

    let mut meta: BTreeMap<String, String> = entry.map(|entry| entry.metadata.clone()).unwrap_or_default();
    meta.insert("role_name".to_owned(), name.clone());
    let accepted = Accepted {
        origin: LoginOrigin {
            method: Method::AppRole,
            mount_uuid: mount.uuid().to_owned(),
            mount_accessor: mount.accessor().to_owned(),
            alias: role_id.as_str().to_owned(),
            subject: name.clone(),
            principal: String::new(),
        },
        display_name: "",
        alias_meta: meta.clone(),
        meta,
        groups: None,
        params: &role.params,
        bound_cidrs: entry.map(|entry| entry.token_bound_cidrs.as_slice()).unwrap_or_default(),
        path: request.full_path,
        from: request.from,
        warnings: body_warnings(payload.json(), &[AppRoleLogin::FIELDS]),
    };

    let mut plan = plan_login(ctx, mount, accepted)?;
    plan.txn.require(id_key, by_id.revision);
    plan.txn.require(named::key::<role::Role>(ctx, mount.uuid(), &name), found.revision);

    if let Some(secret_id) = &secret_id {
        let used = &secret_id.stored.value;
        plan.token.entry.maker = used.maker.through(&used.accessor);
        secret_id::plan_uses(ctx, &mut plan.txn, mount, role, secret_id, 1)?;
        service_secret::record_login(ctx, &mut plan.txn, mount, (&name, role), used, ctx.now_ms)?;
    }
    Ok(plan)
}

/// Returns the name of the role whose ID is in a login request.
pub fn requested_role(
    ctx: &Context<'_>,
    mount: &Mount,
    payload: Payload<'_, AppRoleLogin>,
) -> Result<Option<String>, Error> {
    let Ok(given) = payload.parse() else { return Ok(None) };
    let role_id = given.role_id.trim();
    if role_id.is_empty() {
        return Ok(None);
    }
    let key = role::id_key(ctx.barrier, mount.uuid(), role_id);
    Ok(stored::load_cached::<RoleIdMapping>(ctx.view, ctx.barrier, &key, ctx.now_ms)?
        .map(|by_id| by_id.value.name))
}
