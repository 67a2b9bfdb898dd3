//! Gives a request that names a cloud's operation to the handler in that API's table.

use conclave_access::policy::{Caller, Permit};
use conclave_kernel::{Context, Error, MountTable, Operation, Plan, Query};

use crate::cloud::{ACTION, Action, Indexes, Request};

/// The prefixes of the actions, with their tables.
const DIALECTS: &[(&str, &[Action])] = &[
    (crate::aws::PREFIX, crate::aws::ACTIONS),
    (crate::cloud::import::PREFIX, crate::cloud::import::ACTIONS),
    (crate::azure::PREFIX, crate::azure::ACTIONS),
    (crate::gcp::PREFIX, crate::gcp::ACTIONS),
];

/// The table of the API that a query names, and the name of the action.
fn asked(query: &Query) -> Option<(&'static [Action], &str)> {
    let action = query.first(ACTION)?;
    DIALECTS.iter().find_map(|(prefix, table)| Some((*table, action.strip_prefix(prefix)?)))
}

/// Whether a request is for [`handle`]. No engine may get it: it would take the cloud's JSON for its own.
pub fn is_asked(query: &Query) -> bool {
    asked(query).is_some()
}

/// Plans a cloud's operation that policies have allowed. Any client of Vault's API can send one, so nothing of it is trusted.
pub fn handle(
    ctx: &mut Context<'_>,
    (permit, caller): (&Permit, &Caller),
    table: &MountTable,
    indexes: &Indexes,
    inner: &conclave_kernel::Request<'_>,
) -> Result<Plan, Error> {
    if permit.operation() != inner.operation {
        return Err(Error::Denied);
    }
    let found = table.resolve(inner.full_path).filter(|(mount, _)| mount.is_versioned());
    let (mount, rest) = found.ok_or_else(|| {
        Error::invalid(
            "this API needs a key-value mount with versions here: 'conclave secrets enable kv-v2' makes one",
        )
    })?;
    let (folder, name) = rest.split_once('/').unwrap_or((rest, ""));
    let (actions, asked) = asked(inner.query).ok_or(Error::Unsupported)?;
    let action = actions
        .iter()
        .find(|row| row.name == asked && row.operation == inner.operation && row.folder == folder)
        .ok_or(Error::Unsupported)?;
    // Conditions name Vault's parameters, so a request with other names for the same things would slip past them.
    let rule = matches!(inner.operation, Operation::Read | Operation::Write)
        .then(|| caller.acl().find(inner.full_path, inner.operation));
    if rule.flatten().is_some_and(|rule| rule.constraints.restricts()) {
        return Err(Error::refused(
            "permission denied: the policy for this path has conditions on parameters or wrapping, which only \
             Vault's API can meet",
        ));
    }
    let is_aws = inner.query.first(ACTION).is_some_and(|name| name.starts_with(crate::aws::PREFIX));
    let is_judged = inner.operation.changes() && caller.is_judged(mount.record.has_resource_policies);
    let stored = match crate::path_to_change(name) {
        Ok(path) if is_judged => crate::v2::whole::meta(ctx, mount, &path)?,
        _ => None,
    };
    let is_by_statements = is_aws && permit.is_by_statements();
    (action.handler)(ctx, &Request { mount, action, name, inner, caller, is_by_statements, stored, indexes })
}
