//! Lists, reads, writes and deletes roles.

use conclave_kernel::{Context, Error, Mount, Operation, Plan, Reply, Request, fields, paging, stored};
use conclave_schema::Payload;
use conclave_schema::list::Keys;

use super::request::reply_with_warnings;
use crate::catalog::Authority;
use crate::role::{self, Role};

pub fn list(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<Keys>, Error> {
    let keys = paging::page(Role::names(ctx, mount.uuid())?, request.query)?;
    Ok(Reply::of(&Keys { keys }))
}

pub fn read(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Reply<Role>, Error> {
    let found = Role::load(ctx, mount.uuid(), request.param("name"))?.ok_or(Error::NotFound)?;
    Ok(Reply::of(&*found.value))
}

/// Creates or changes a role. A write resets the fields that it omits, and a patch keeps them.
pub fn write(
    ctx: &mut Context<'_>,
    mount: &Mount,
    request: &Request<'_>,
    payload: Payload<'_, Role>,
) -> Result<Plan<Role>, Error> {
    let name = request.param("name");
    if !fields::is_name(name) {
        return Err(Error::invalid("the name of a role has letters, digits, '_', '-' and '.'"));
    }

    let key = role::record_key(ctx, mount.uuid(), name);
    let mut txn = mount.guarded_txn(ctx);
    let mut base = Role::default();
    if request.operation == Operation::Patch {
        let found = Role::load(ctx, mount.uuid(), name)?
            .ok_or_else(|| Error::invalid("Unable to fetch role entry to patch"))?;
        txn.require(key.clone(), found.revision);
        base = Role::clone(&found.value);
    }
    let mut role = payload.update(base)?;
    role.normalize()?;

    let mut warnings = Vec::from_iter(role.subject_warning());
    if role.no_store && role.generate_lease {
        role.generate_lease = false;
        warnings.push("mutually exclusive values no_store=true and generate_lease=true were both specified; no_store=true takes priority".to_owned());
    }
    if Authority::load(ctx, mount.uuid())?.issuer(&role.issuer_ref).is_err() {
        warnings.push("The role's issuer does not exist yet, so the role cannot issue: see issuer_ref and config/issuers.".to_owned());
    }

    stored::put(ctx, &mut txn, &key, name, &role, 0)?;
    Ok(Plan { txn, reply: reply_with_warnings(&role, warnings) })
}

pub fn delete(ctx: &mut Context<'_>, mount: &Mount, request: &Request<'_>) -> Result<Plan, Error> {
    let mut txn = mount.guarded_txn(ctx);
    txn.delete(role::record_key(ctx, mount.uuid(), request.param("name")));
    Ok(Plan { txn, reply: Reply::no_content() })
}
