//! Dispatches a cloud's operation to its handler in that API's table.

use conclave_access::policy::{Caller, Permit};
use conclave_kernel::cloud_apis::{Api, CloudOperation};
use conclave_kernel::{Consent, Context, Error, MountTable, Plan};

use crate::cloud::{Action, Indexes, Request};

fn actions(api: Api) -> &'static [Action] {
    match api {
        Api::Aws => crate::aws::ACTIONS,
        Api::Google => crate::gcp::ACTIONS,
        Api::Azure => crate::azure::ACTIONS,
        Api::Import => crate::cloud::import::ACTIONS,
    }
}

/// Parses an operation from its displayed form, `PREFIX:NAME`. Returns `None` if the text does not begin with
/// the prefix of an API.
///
/// # Errors
/// The API has no such operation. The request must then reach no engine, because the engine would take the
/// cloud's JSON for its own.
pub fn parse(text: &str) -> Result<Option<CloudOperation>, Error> {
    let (prefix, name) = text.split_once(':').unwrap_or_default();
    let api = [Api::Aws, Api::Google, Api::Azure, Api::Import].into_iter().find(|api| api.prefix() == prefix);
    let Some(api) = api else { return Ok(None) };
    let row = actions(api).iter().find(|row| row.name == name).ok_or(Error::Unsupported)?;
    Ok(Some(CloudOperation { api, name: row.name }))
}

/// Plans a cloud's operation that policies have allowed.
pub fn handle(
    ctx: &mut Context<'_>,
    cloud: CloudOperation,
    permit: &Permit,
    caller: &Caller,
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

    // The operation and folder must match the row too, because policies have judged only those.
    let action = actions(cloud.api)
        .iter()
        .find(|row| row.name == cloud.name && row.operation == inner.operation && row.folder == folder)
        .ok_or(Error::Unsupported)?;

    // Statements must judge a change by the metadata as it is stored, not as the handler will change it.
    let needs_statements = inner.operation.changes() && caller.is_judged(mount.record.has_resource_policies);
    let stored = match crate::path_to_change(name) {
        Ok(path) if needs_statements => crate::v2::whole::meta(ctx, mount, &path)?,
        _ => None,
    };

    let is_by_statements = cloud.api == Api::Aws && permit.is_by_statements();
    let request =
        Request { mount, api: cloud.api, action, name, inner, caller, is_by_statements, stored, indexes };
    let mut plan = (action.handler)(ctx, &request)?;

    if folder == "destroy" {
        plan.reply.consent = Consent::ToLockouts;
    } else if !plan.txn.is_empty()
        && let Ok(path) = request.path()
    {
        plan.reply.harms.extend(crate::v2::replacing::harms_by_cloud(ctx, mount, &path, &plan.txn)?);
        plan.reply.harms.extend(crate::v2::leaked::harms_of_return(ctx, &plan.txn, mount, &[path])?);
    }
    Ok(plan)
}
