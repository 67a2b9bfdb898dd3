//! Leases.

use conclave_access::token_import::TokenImport;
use conclave_api::system::{
    FailingResponse, LeaseIdRequest, LeaseIncrementRequest, LeaseInfo, LeaseRenewRequest, LeaseRevokeRequest,
};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::{Context, PlanOutcome, Request};
use conclave_system::import::batch;
use conclave_system::lease::import::LeaseImport;
use conclave_system::lease::{
    self, CountQuery, FailingQuery, IrrevocableLeases, IrrevocableQuery, LeaseCounts, LeaseInPathRequest,
    LeaseRequest as L,
};

use crate::failure::Failure;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::{Lease, Sys};
use crate::pipeline::route::row::Format::{Any, Since};
use crate::pipeline::route::row::{Route, Special, route};
use crate::registry::{ENGINES, METHODS};

pub(super) const ROUTES: &[Route] = &[
    route(Lease, &[Write], "sys/leases/lookup", "Look up a lease.")
        .decide(Any, |ctx, request| lease(ctx, request, L::Lookup))
        .unchecked_fields(&[LeaseIdRequest::FIELDS])
        .returns::<LeaseInfo>(),
    route(Lease, &[List], "sys/leases/lookup", LIST)
        .decide(Any, |ctx, request| lease(ctx, request, L::List))
        .special(Special::PagesItself)
        .sudo(),
    route(Lease, &[List], "sys/leases/lookup/{path}", LIST)
        .decide(Any, |ctx, request| lease(ctx, request, L::List))
        .special(Special::PagesItself)
        .sudo(),
    RENEW_NAMED,
    RENEW_AT_PATH,
    REVOKE_NAMED,
    REVOKE_AT_PATH,
    REVOKE_PREFIX,
    REVOKE_FORCE,
    // Vault's older paths, which its Ruby client uses.
    Route { pattern: "sys/renew", ..RENEW_NAMED },
    Route { pattern: "sys/renew/{path}", ..RENEW_AT_PATH },
    Route { pattern: "sys/revoke", ..REVOKE_NAMED },
    Route { pattern: "sys/revoke/{path}", ..REVOKE_AT_PATH },
    Route { pattern: "sys/revoke-prefix/{path}", ..REVOKE_PREFIX },
    Route { pattern: "sys/revoke-force/{path}", ..REVOKE_FORCE },
    route(Lease, &[Read], "sys/leases/count", "Count the leases.")
        .decide(Any, |ctx, request| lease(ctx, request, L::Count))
        .parameters(&[CountQuery::FIELDS])
        .returns::<LeaseCounts>(),
    route(Lease, &[Read], "sys/leases", "List the leases that could not be revoked.")
        .decide(Any, |ctx, request| lease(ctx, request, L::Irrevocable))
        .parameters(&[IrrevocableQuery::FIELDS])
        .returns::<IrrevocableLeases>()
        .sudo(),
    route(
        Lease,
        &[Read],
        "sys/failing",
        "List the revocations and rotations that keep failing in other systems.",
    )
    .decide(Any, |ctx, request| lease(ctx, request, L::Failing))
    .parameters(&[FailingQuery::FIELDS])
    .returns::<FailingResponse>()
    .sudo(),
    route(Lease, &[Write], "sys/leases/tidy", "Remove what is left of expired and revoked tokens.")
        .decide(Any, |ctx, request| lease(ctx, request, L::Tidy))
        .no_fields(),
    route(Sys, &[Write], "sys/import/tokens", "Take over live tokens of Vault or OpenBao.")
        .with_payload(Since(8), &|ctx, request, payload| {
            let tokens = TokenImport { caller: request.caller, mounts: request.mounts, methods: METHODS };
            batch(ctx, payload, &mut |ctx, txn, item| tokens.plan(ctx, txn, item))
        })
        .sudo()
        .scanning(),
    route(Sys, &[Write], "sys/import/leases", "Take over leases of Vault or OpenBao.")
        .with_payload(Since(8), &|ctx, request, payload| {
            batch(ctx, payload, &mut |ctx, txn, item| import(request).plan(ctx, txn, item))
        })
        .sudo()
        .scanning(),
    route(
        Sys,
        &[Delete],
        "sys/import/leases/{path}",
        "Forget an imported lease that the old server has revoked.",
    )
    .plan(Since(8), |ctx, request| import(request).forget(ctx, request.captured))
    .sudo(),
];

const RENEW_NAMED: Route = route(Lease, &[Write], "sys/leases/renew", RENEW)
    .decide(Any, |ctx, request| lease(ctx, request, L::Renew))
    .fields(&[LeaseRenewRequest::FIELDS]);
const RENEW_AT_PATH: Route = route(Lease, &[Write], "sys/leases/renew/{path}", RENEW)
    .decide(Any, |ctx, request| lease(ctx, request, L::Renew))
    .fields(&[LeaseInPathRequest::FIELDS, LeaseIncrementRequest::FIELDS]);
const REVOKE_NAMED: Route = route(Lease, &[Write], "sys/leases/revoke", REVOKE)
    .decide(Any, |ctx, request| lease(ctx, request, L::Revoke))
    .unchecked_fields(&[LeaseIdRequest::FIELDS, LeaseRevokeRequest::FIELDS]);
const REVOKE_AT_PATH: Route = route(Lease, &[Write], "sys/leases/revoke/{path}", REVOKE)
    .decide(Any, |ctx, request| lease(ctx, request, L::Revoke))
    .unchecked_fields(&[LeaseInPathRequest::FIELDS, LeaseRevokeRequest::FIELDS]);
const REVOKE_PREFIX: Route =
    route(Lease, &[Write], "sys/leases/revoke-prefix/{path}", "Revoke all leases below a path.")
        .decide(Any, |ctx, request| lease(ctx, request, L::RevokePrefix))
        .middleware(|service, cluster, route, call| {
            Box::pin(service.revoke_below(cluster, route, call, false))
        })
        .special(Special::RevokesByPrefix)
        .unchecked_fields(&[LeaseRevokeRequest::FIELDS])
        .sudo();
const REVOKE_FORCE: Route = route(
    Lease,
    &[Write],
    "sys/leases/revoke-force/{path}",
    "Revoke all leases below a path, and ignore errors.",
)
.decide(Any, |ctx, request| lease(ctx, request, L::RevokeForce))
.middleware(|service, cluster, route, call| Box::pin(service.revoke_below(cluster, route, call, true)))
.special(Special::RevokesByPrefix)
.unchecked_fields(&[LeaseRevokeRequest::FIELDS])
.sudo();

const LIST: &str = "List the leases and lease prefixes below a path.";
const RENEW: &str = "Renew a lease.";
const REVOKE: &str = "Revoke a lease.";

fn import<'a>(request: &Permitted<'a>) -> LeaseImport<'a> {
    LeaseImport { caller: request.caller, mounts: request.mounts, engines: ENGINES }
}

fn lease(ctx: &mut Context<'_>, permitted: &Permitted<'_>, kind: L) -> Result<PlanOutcome, Failure> {
    let &Permitted { call, permit, mounts, captured, fields, .. } = permitted;
    // Policies for OpenBao and for earlier releases do not know Vault's older paths, so a denial of the path
    // below `sys/leases/` must also apply to its older form.
    if let Some(rest) = call.path.strip_prefix("sys/").filter(|rest| rest.starts_with("re")) {
        let path = format!("sys/leases/{rest}");
        let acl = permitted.caller.identity.acl();
        // If a denial matches the older path too, another rule has outranked it there on purpose.
        if acl.find(&path, Write).is_some_and(|rule| rule.capabilities.denies())
            && !acl.denies(&call.path, Write)
        {
            return Err(Failure::NotAllowed { operation: Write, path: path.into(), advice: None });
        }
    }

    let query = call.query.paged(permit.page());
    let results = call.results.lock().clone();
    let request = Request { query: &query, ..call.to_request(captured, fields, &results) };
    Ok(lease::handle(ctx, mounts, kind, &request)?)
}
