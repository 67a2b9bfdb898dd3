//! `sys/secrets`: questions and transfers across key-value mounts.

use conclave_access::policy::Caller;
use conclave_kernel::plan::Requester;
use conclave_kernel::{Context, Error, MountTable, Plan};
use conclave_kv::search::Scope;
use conclave_kv::{diff, transfer};
use serde_json::{Map, Value};

use crate::service::route::SecretsRequest;

pub fn handle(
    ctx: &mut Context<'_>,
    request: SecretsRequest,
    (caller, requester): (&Caller, Requester<'_>),
    table: &MountTable,
    path: &str,
    fields: &Map<String, Value>,
) -> Result<Plan, Error> {
    let reply = match request {
        SecretsRequest::Search => Scope::of(caller, table, fields)?.search(ctx, fields),
        SecretsRequest::Report => Scope::of(caller, table, fields)?.report(ctx, fields),
        SecretsRequest::FindValue => Scope::of(caller, table, fields)?.find_value(ctx, fields),
        SecretsRequest::Diff => diff::handle(ctx, caller, table, path, fields),
        SecretsRequest::Copy | SecretsRequest::Move => {
            let moves = request == SecretsRequest::Move;
            return transfer::handle(ctx, (caller, requester), table, path, fields, moves);
        }
    };
    reply.map(Plan::from)
}
