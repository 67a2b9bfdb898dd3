//! AWS Secrets Manager on top of KV v2, with AWS's operations, JSON, errors and messages. [`target()`]
//! translates an operation into a request to the engine, and the handlers in [`ACTIONS`] serve that request.

mod arn;
mod deletion;
mod describe;
pub mod errors;
mod filters;
mod input;
mod password;
mod policies;
mod replication;
mod rotation;
mod stages;
mod tags;
mod target;
mod values;

use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::{Context, Error};
use serde_json::{Value, json};

pub(crate) use self::arn::Arns;
pub(crate) use self::input::Input;
pub use self::target::{Target, target};
use crate::cloud::{Action, Request, Secret};
pub use crate::v2::details::{name_of, path_of};

/// AWS's operations. If an operation has two rows, the first is for a request with a value.
pub const ACTIONS: &[Action] = &[
    Action::new("GetSecretValue", Read, "data", values::get),
    Action::new("CreateSecret", Write, "data", values::create),
    Action::new("PutSecretValue", Write, "data", values::put),
    Action::new("UpdateSecret", Write, "data", values::update),
    Action::new("UpdateSecret", Write, "metadata", values::update),
    // This counts as a write of data, because it decides which value all readers get.
    Action::new("UpdateSecretVersionStage", Write, "data", stages::update),
    Action::new("DescribeSecret", Read, "metadata", describe::secret),
    Action::new("ListSecretVersionIds", Read, "metadata", describe::versions),
    Action::new("ListSecrets", List, "metadata", describe::list),
    Action::new("TagResource", Write, "metadata", tags::add),
    Action::new("UntagResource", Write, "metadata", tags::remove),
    Action::new("DeleteSecret", Delete, "metadata", deletion::delete),
    Action::new("RestoreSecret", Write, "undelete", deletion::restore),
    Action::new("RotateSecret", Write, "rotate", rotation::rotate),
    Action::new("CancelRotateSecret", Write, "rotate", rotation::cancel),
    Action::new("ReplicateSecretToRegions", Write, "metadata", replication::replicate),
    Action::new("RemoveRegionsFromReplication", Write, "metadata", replication::remove),
    Action::new("StopReplicationToReplica", Write, "metadata", replication::stop),
    Action::new("GetResourcePolicy", Read, "metadata", policies::get),
    Action::new("ListResourcePolicies", Read, "metadata", policies::list),
    Action::new("PutResourcePolicy", Write, "metadata", policies::put),
    Action::new("DeleteResourcePolicy", Write, "metadata", policies::delete),
    // This changes nothing. It is a write because a policy is too long for a query.
    Action::new("ValidateResourcePolicy", Write, "metadata", policies::validate),
    Action::new("GetRandomPassword", Read, password::PATH, password::random),
];

/// Finds the secret that a request names, even if it is scheduled for deletion. If the request gives an ARN, the secret
/// must have that ARN, and not just the same name.
fn find<'a>(ctx: &Context<'_>, request: &Request<'a>) -> Result<Option<Secret<'a>>, Error> {
    let found = request.load(ctx)?;
    let Some(given) = request.inner.query.first(target::ARN) else { return Ok(found) };
    let arns = Arns::new(ctx, request.mount)?;
    arns.check_account_and_region(given)?;
    Ok(found.filter(|secret| arns.identifies(given, secret)))
}

/// Like [`find`], but refuses if there is no such secret.
fn find_existing<'a>(ctx: &Context<'_>, request: &Request<'a>) -> Result<Secret<'a>, Error> {
    find(ctx, request)?.ok_or_else(errors::no_secret)
}

/// Like [`find_existing`], but refuses a secret that is scheduled for deletion.
fn find_live<'a>(ctx: &Context<'_>, request: &Request<'a>) -> Result<Secret<'a>, Error> {
    let secret = find_existing(ctx, request)?;
    if secret.deletion().is_some() {
        return Err(errors::marked_for_deletion());
    }
    Ok(secret)
}

/// Returns the members that most responses begin with: `ARN` and `Name`.
fn name_members(ctx: &Context<'_>, secret: &Secret<'_>) -> Result<Value, Error> {
    Ok(json!({ "ARN": Arns::new(ctx, secret.mount)?.arn(secret), "Name": name_of(secret.path.as_str()) }))
}

/// Converts a time to AWS's format: Unix seconds with a fraction.
fn seconds(time_ms: u64) -> f64 {
    time_ms as f64 / 1_000.0
}

#[cfg(test)]
mod tests;
