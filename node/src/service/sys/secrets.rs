//! `sys/secrets`: questions and transfers across key-value mounts.

use conclave_access::token::Identified;
use conclave_kernel::{Context, Error, MountTable, Plan};
use conclave_kv::search::Scope;
use conclave_kv::{diff, transfer};
use serde_json::{Map, Value};

use crate::service::access::requester;
use crate::service::route::SecretsRequest;

pub fn handle(
    ctx: &mut Context<'_>,
    request: SecretsRequest,
    caller: &Identified,
    table: &MountTable,
    path: &str,
    fields: &Map<String, Value>,
) -> Result<Plan, Error> {
    let acl = caller.identity.acl();
    let reply = match request {
        SecretsRequest::Search => Scope::of(acl, table, fields)?.search(ctx, fields),
        SecretsRequest::Report => Scope::of(acl, table, fields)?.report(ctx, fields),
        SecretsRequest::FindValue => Scope::of(acl, table, fields)?.find_value(ctx, fields),
        SecretsRequest::Diff => diff::handle(ctx, acl, table, path, fields),
        SecretsRequest::Copy | SecretsRequest::Move => {
            let moves = request == SecretsRequest::Move;
            return transfer::handle(ctx, (acl, requester(caller, "")), table, path, fields, moves);
        }
    };
    reply.map(Plan::from)
}
