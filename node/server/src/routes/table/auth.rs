//! Tokens, locked users and response wrapping.

use conclave_access::token::{role_api, tidy};
use conclave_access::{token_api, wrapping};
use conclave_api::token::{TokenOrOwnRequest, WrappingLookup};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, text};
use conclave_kernel::{Context, Error};
use conclave_logins::LockedUsersQuery;
use conclave_schema::Payload;

use crate::failure::Failure;
use crate::pipeline::LazyPayload;
use crate::pipeline::decided::Decided;
use crate::pipeline::plan::{Decision, Permitted};
use crate::pipeline::route::Label::{Sys, TokenCreate, TokenLookup, TokenRenew, TokenRevoke, TokenRole};
use crate::pipeline::route::row::{Route, Special, route};
use crate::registry::METHODS;

pub(super) const ROUTES: &[Route] = &[
    route(TokenLookup, &[List], "auth/token/accessors", "List the accessors of all tokens.")
        .on(&|ctx, _| token_api::list_accessors(ctx))
        .sudo(),
    route(
        TokenCreate,
        &[Write],
        "auth/token/create-orphan",
        "Create an orphan token, which is not revoked with the caller's token.",
    )
    .with_payload(&|ctx, request, payload| {
        with_caller(request, |caller| token_api::create_orphan(ctx, caller, payload))
    })
    .allow_unknown_fields(),
    route(TokenCreate, &[Write], "auth/token/create", "Create a token.")
        .with_payload(&|ctx, request, payload| {
            with_caller(request, |caller| token_api::create(ctx, caller, payload))
        })
        .allow_unknown_fields(),
    route(TokenLookup, &[Read, Write], "auth/token/lookup-self", "Look up the caller's own token.")
        .on(&|ctx, request| with_caller(request, |caller| Ok(token_api::lookup_self(ctx, caller)))),
    route(TokenLookup, &[Write], "auth/token/lookup-accessor", "Look up the token with this accessor.")
        .with_payload(&|ctx, _, payload| token_api::lookup_accessor(ctx, payload))
        .allow_unknown_fields(),
    route(TokenLookup, &[Read, Write], "auth/token/lookup", "Look up a token.")
        .with_payload(&|ctx, request, payload| {
            with_caller(request, |caller| token_api::lookup(ctx, caller, payload))
        })
        .allow_unknown_fields(),
    route(TokenRenew, &[Write], "auth/token/renew-self", "Renew the caller's own token.").with_payload(
        &|ctx, request, payload| with_caller(request, |caller| token_api::renew_self(ctx, caller, payload)),
    ),
    route(TokenRenew, &[Write], "auth/token/renew-accessor", "Renew the token with this accessor.")
        .with_payload(&|ctx, request, payload| {
            with_caller(request, |caller| token_api::renew_accessor(ctx, caller, payload))
        }),
    route(TokenRenew, &[Write], "auth/token/renew", "Renew a token.").with_payload(
        &|ctx, request, payload| with_caller(request, |caller| token_api::renew(ctx, caller, payload)),
    ),
    route(
        TokenRevoke,
        &[Write],
        "auth/token/revoke-self",
        "Revoke the caller's own token and all its child tokens.",
    )
    .on(&|ctx, request| token_api::revoke_self(ctx, request.token()?)),
    route(
        TokenRevoke,
        &[Write],
        "auth/token/revoke-accessor",
        "Revoke the token with this accessor and all its child tokens.",
    )
    .with_payload(&|ctx, _, payload| token_api::revoke_accessor(ctx, payload))
    .allow_unknown_fields(),
    route(TokenRevoke, &[Write], "auth/token/revoke-orphan", "Revoke a token, but not its child tokens.")
        .with_payload(&|ctx, _, payload| token_api::revoke_orphan(ctx, payload))
        .allow_unknown_fields()
        .sudo(),
    route(TokenRevoke, &[Write], "auth/token/revoke", "Revoke a token and all its child tokens.")
        .with_payload(&|ctx, _, payload| token_api::revoke(ctx, payload))
        .allow_unknown_fields(),
    route(Sys, &[Write], "sys/wrapping/wrap", "Wrap the request's data under a single-use token.")
        .with_payload(&|_, request, payload| {
            wrapping::echo(request.call.headers.wrap_ttl_s.is_some(), payload)
        }),
    route(Sys, &[Write], "sys/wrapping/unwrap", "Return a wrapped response, once.")
        .with_payload(&|ctx, request, payload| wrapping::unwrap_response(ctx, request.token()?, payload))
        .special(Special::SpendsWrappingToken)
        .allow_unknown_fields(),
    route(Sys, &[Write], "sys/wrapping/rewrap", "Move a wrapped response to a new single-use token.")
        .with_payload(&|ctx, request, payload| wrapping::rewrap(ctx, request.token()?, payload))
        .special(Special::SpendsWrappingToken)
        .allow_unknown_fields(),
    // The wrapping token itself authorizes its lookup.
    route(Sys, &[Read, Write], "sys/wrapping/lookup", "Look up the properties of a wrapping token.")
        .anonymous_with_payload(&look_up_wrapping)
        .allow_unknown_fields(),
    route(Sys, &[Read], "sys/locked-users", "List all locked users.")
        .on(&|ctx, request| conclave_logins::locked_users(ctx, request.mounts, &request.call.query))
        .parameters(&[LockedUsersQuery::FIELDS]),
    route(Sys, &[Write], "sys/locked-users/{path}", "Unlock a user: MOUNT_ACCESSOR/unlock/NAME.")
        .on(&|ctx, request| conclave_logins::unlock_user(ctx, request.mounts, request.captured))
        .in_lower_case(),
    route(TokenCreate, &[Write], "auth/token/create/{id}", "Create a token with a token role.")
        .with_payload(&|ctx, request, payload| {
            with_caller(request, |caller| token_api::create_by_role(ctx, caller, payload))
        })
        .allow_unknown_fields()
        .parameters(&[ROLE_NAME]),
    route(TokenRevoke, &[Write], "auth/token/tidy", "Remove what is left of expired and revoked tokens.")
        .on(&|ctx, _| tidy::plan_start(ctx)),
    route(TokenRole, &[List], "auth/token/roles", "List all token roles.").on(&|ctx, _| role_api::list(ctx)),
    route(TokenRole, &[Read], "auth/token/roles/{id}", "Read a token role.")
        .on(&|ctx, request| role_api::read(ctx, request.captured))
        .parameters(&[ROLE_NAME]),
    route(TokenRole, &[Write], "auth/token/roles/{id}", "Create or update a token role.")
        .with_payload(&|ctx, request, payload| {
            role_api::write(ctx, request.mounts.token_mount(), request.captured, payload)
        })
        .special(Special::WritesTokenRole)
        .parameters(&[ROLE_NAME]),
    route(TokenRole, &[Delete], "auth/token/roles/{id}", "Delete a token role.")
        .on(&|ctx, request| role_api::delete(ctx, request.captured))
        .special(Special::DeletesTokenRole)
        .parameters(&[ROLE_NAME]),
];

const ROLE_NAME: &[Field] = &[text("id", "The name of the token role.")];

/// Runs a handler that needs the caller's token, or what a renewal asks of its login method.
fn with_caller<R>(
    request: &Permitted<'_>,
    handler: impl FnOnce(&token_api::Caller<'_>) -> Result<R, Error>,
) -> Result<R, Error> {
    let caller = token_api::Caller {
        methods: METHODS,
        identified: request.caller,
        token: request.token()?,
        path: &request.call.path,
        captured: request.captured,
        mounts: request.mounts,
        certificates: request.call.certificates.as_deref(),
        responses: &request.call.results.lock().responses.clone(),
    };
    handler(&caller)
}

fn look_up_wrapping(
    ctx: &mut Context<'_>,
    decision: &Decision<'_>,
    body: LazyPayload<'_, TokenOrOwnRequest>,
) -> Result<Decided<WrappingLookup>, Failure> {
    decision.admit_anonymous(ctx)?;

    let call = decision.call;
    let query = call.query.fields();
    let payload = if call.changes() { body.read()? } else { Payload::new(&query) };
    let reply = wrapping::lookup(ctx, call.token().unwrap_or_default(), payload)?;
    Ok(Decided::new(reply.into(), decision.route.shape))
}
