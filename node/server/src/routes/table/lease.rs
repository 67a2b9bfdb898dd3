//! Leases.

use std::borrow::Cow;

use conclave_access::token::tidy;
use conclave_access::token_import::TokenImport;
use conclave_api::system::{LeaseIdRequest, LeaseIncrementRequest, LeaseRevokeRequest};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::sorted_page::PageRequest;
use conclave_kernel::word_search::SearchRequest;
use conclave_kernel::{Context, Error, Plan, PlanOutcome, Query, Reply};
use conclave_schema::payload::Payload;
use conclave_system::import::batch;
use conclave_system::lease::import::LeaseImport;
use conclave_system::lease::search::{self, LeaseFilter};
use conclave_system::lease::{self, CountQuery, FailingQuery, IrrevocableQuery, LeaseInPathRequest};

use crate::failure::Failure;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::{Lease, Sys};
use crate::pipeline::route::row::{Route, Special, route};
use crate::registry::{ENGINES, METHODS};

pub(super) const ROUTES: &[Route] = &[
    route(Lease, &[Write], "sys/leases/lookup", "Look up a lease.")
        .with_payload(&|ctx, _, payload| lease::lookup(ctx, payload))
        .allow_unknown_fields(),
    route(Lease, &[List], "sys/leases/lookup", LIST).on(&list).special(Special::PagesItself).sudo(),
    route(Lease, &[List], "sys/leases/lookup/{path}", LIST).on(&list).special(Special::PagesItself).sudo(),
    route(Lease, &[Read], "sys/leases/search", "Find leases by their ID, user or holder.")
        .on(&|ctx, request| search::read(ctx, request.caller.identity.acl(), request.mounts, request.fields))
        .parameters(&[LeaseFilter::FIELDS, SearchRequest::FIELDS, PageRequest::FIELDS])
        .without_recorded_data()
        .sudo()
        .scanning(),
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
        .on(&|ctx, request| lease::count(ctx, request.mounts, &query(request)))
        .parameters(&[CountQuery::FIELDS]),
    route(Lease, &[Read], "sys/leases", "List the leases that could not be revoked.")
        .on(&|ctx, request| lease::irrevocable(ctx, request.mounts, &query(request)))
        .parameters(&[IrrevocableQuery::FIELDS])
        .sudo(),
    route(
        Lease,
        &[Read],
        "sys/failing",
        "List the revocations and rotations that keep failing in other systems.",
    )
    .on(&|ctx, request| lease::failing::read(ctx, ENGINES, request.mounts, &query(request)))
    .parameters(&[FailingQuery::FIELDS])
    .sudo(),
    route(Lease, &[Write], "sys/leases/tidy", "Remove what is left of expired and revoked tokens.")
        .on(&|ctx, _| tidy::plan_start(ctx)),
    route(Sys, &[Write], "sys/import/tokens", "Take over live tokens of Vault or OpenBao.")
        .with_payload(&|ctx, request, payload| {
            let tokens = TokenImport { caller: request.caller, mounts: request.mounts, methods: METHODS };
            batch(ctx, payload, &mut |ctx, txn, item| tokens.plan(ctx, txn, item))
        })
        .sudo()
        .scanning(),
    route(Sys, &[Write], "sys/import/leases", "Take over leases of Vault or OpenBao.")
        .with_payload(&|ctx, request, payload| {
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
    .on(&|ctx, request| import(request).forget(ctx, request.captured))
    .sudo(),
];

const RENEW_NAMED: Route = route(Lease, &[Write], "sys/leases/renew", RENEW).with_payload(&renew_named);
const RENEW_AT_PATH: Route =
    route(Lease, &[Write], "sys/leases/renew/{path}", RENEW).with_payload(&renew_at_path);
const REVOKE_NAMED: Route =
    route(Lease, &[Write], "sys/leases/revoke", REVOKE).with_payload(&revoke_named).allow_unknown_fields();
const REVOKE_AT_PATH: Route = route(Lease, &[Write], "sys/leases/revoke/{path}", REVOKE)
    .with_payload(&revoke_at_path)
    .allow_unknown_fields();
const REVOKE_PREFIX: Route =
    route(Lease, &[Write], "sys/leases/revoke-prefix/{path}", "Revoke all leases below a path.")
        .with_payload(&revoke_prefix)
        .middleware(|service, cluster, route, call| {
            Box::pin(service.revoke_below(cluster, route, call, false))
        })
        .special(Special::RevokesByPrefix)
        .allow_unknown_fields()
        .sudo();
const REVOKE_FORCE: Route = route(
    Lease,
    &[Write],
    "sys/leases/revoke-force/{path}",
    "Revoke all leases below a path, and ignore errors.",
)
.with_payload(&revoke_force)
.middleware(|service, cluster, route, call| Box::pin(service.revoke_below(cluster, route, call, true)))
.special(Special::RevokesByPrefix)
.allow_unknown_fields()
.sudo();

const LIST: &str = "List the leases and lease prefixes below a path.";
const RENEW: &str = "Renew a lease.";
const REVOKE: &str = "Revoke a lease.";

fn import<'a>(request: &Permitted<'a>) -> LeaseImport<'a> {
    LeaseImport { caller: request.caller, mounts: request.mounts, engines: ENGINES }
}

fn query<'a>(request: &Permitted<'a>) -> Cow<'a, Query> {
    request.call.query.paged(request.permit.page())
}

fn list(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply, Error> {
    lease::list(ctx, request.captured, &query(request))
}

fn renew_named(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, (LeaseIdRequest, LeaseIncrementRequest)>,
) -> Result<PlanOutcome, Failure> {
    check_older_path(request)?;
    let (id_field, options) = payload.split();
    let id = lease::id_in_body(id_field)?;
    let results = request.call.results.lock().clone();
    Ok(lease::renew(ctx, ENGINES, request.mounts, &id, options, results.change.as_deref())?)
}

fn renew_at_path(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, (LeaseInPathRequest, LeaseIncrementRequest)>,
) -> Result<PlanOutcome, Failure> {
    check_older_path(request)?;
    let (id_field, options) = payload.split();
    let id = lease::id_in_path(request.captured, id_field)?;
    let results = request.call.results.lock().clone();
    Ok(lease::renew(ctx, ENGINES, request.mounts, id, options, results.change.as_deref())?)
}

fn revoke_named(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, (LeaseIdRequest, LeaseRevokeRequest)>,
) -> Result<PlanOutcome, Failure> {
    check_older_path(request)?;
    let (id_field, options) = payload.split();
    let id = lease::id_in_body(id_field)?;
    let results = request.call.results.lock().clone();
    Ok(lease::revoke_by_id(ctx, ENGINES, &id, options, results.change.as_deref())?)
}

fn revoke_at_path(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, (LeaseInPathRequest, LeaseRevokeRequest)>,
) -> Result<PlanOutcome, Failure> {
    check_older_path(request)?;
    let (id_field, options) = payload.split();
    let id = lease::id_in_path(request.captured, id_field)?;
    let results = request.call.results.lock().clone();
    Ok(lease::revoke_by_id(ctx, ENGINES, id, options, results.change.as_deref())?)
}

fn revoke_prefix(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, LeaseRevokeRequest>,
) -> Result<Plan, Failure> {
    check_older_path(request)?;
    Ok(lease::revoke_prefix(ctx, request.captured, payload)?)
}

/// The payload is read by the row's middleware.
fn revoke_force(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    _: Payload<'_, LeaseRevokeRequest>,
) -> Result<Plan, Failure> {
    check_older_path(request)?;
    Ok(lease::revoke_force(ctx, request.captured)?)
}

/// Applies a denial of a path below `sys/leases/` to Vault's older form of that path too, because policies for
/// OpenBao and for earlier releases do not know the older paths.
fn check_older_path(request: &Permitted<'_>) -> Result<(), Failure> {
    let older_path = &request.call.path;
    let Some(rest) = older_path.strip_prefix("sys/").filter(|rest| rest.starts_with("re")) else {
        return Ok(());
    };

    let path = format!("sys/leases/{rest}");
    let acl = request.caller.identity.acl();
    // If a denial matches the older path too, another rule has outranked it there on purpose.
    if acl.find(&path, Write).is_some_and(|rule| rule.capabilities.denies()) && !acl.denies(older_path, Write)
    {
        return Err(Failure::NotAllowed { operation: Write, path: path.into(), advice: None });
    }
    Ok(())
}
