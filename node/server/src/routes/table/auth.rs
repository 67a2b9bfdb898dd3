//! Tokens, locked users and response wrapping.

use conclave_access::token::{TokenRoleRequest, TokenRoleResponse};
use conclave_access::token_api::{self, TokenRequest as T};
use conclave_access::wrapping::{self, WrappingRequest as W};
use conclave_api::token::{
    ByAccessorRequest, ByTokenRequest, TokenCreateRequest, TokenLookup as Lookup, TokenOrOwnRequest,
    TokenRenewRequest, WrappingLookup,
};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, ignored, text};
use conclave_kernel::{Context, Error, Plan, PlanOutcome};
use conclave_logins::{LockedUsers, LockedUsersQuery};
use conclave_schema::Object;

use crate::failure::Failure;
use crate::pipeline::decided::Decided;
use crate::pipeline::plan::{Decision, Permitted};
use crate::pipeline::route::Label::{Sys, TokenCreate, TokenLookup, TokenRenew, TokenRevoke, TokenRole};
use crate::pipeline::route::row::Format::Any;
use crate::pipeline::route::row::{Route, Special, route};
use crate::registry::METHODS;

pub(super) const ROUTES: &[Route] = &[
    route(TokenLookup, &[List], "auth/token/accessors", "List the accessors of all tokens.")
        .decide(Any, |ctx, request| token(ctx, request, T::Accessors))
        .sudo(),
    route(
        TokenCreate,
        &[Write],
        "auth/token/create-orphan",
        "Create an orphan token, which is not revoked with the caller's token.",
    )
    .decide(Any, |ctx, request| token(ctx, request, T::CreateOrphan))
    .unchecked_fields(&[TokenCreateRequest::FIELDS]),
    route(TokenCreate, &[Write], "auth/token/create", "Create a token.")
        .decide(Any, |ctx, request| token(ctx, request, T::Create))
        .unchecked_fields(&[TokenCreateRequest::FIELDS]),
    route(TokenLookup, &[Read, Write], "auth/token/lookup-self", "Look up the caller's own token.")
        .decide(Any, |ctx, request| token(ctx, request, T::LookupSelf))
        .returns::<Lookup>()
        .no_fields(),
    route(TokenLookup, &[Write], "auth/token/lookup-accessor", "Look up the token with this accessor.")
        .decide(Any, |ctx, request| token(ctx, request, T::LookupAccessor))
        .returns::<Lookup>()
        .unchecked_fields(&[ByAccessorRequest::FIELDS]),
    route(TokenLookup, &[Read, Write], "auth/token/lookup", "Look up a token.")
        .decide(Any, |ctx, request| token(ctx, request, T::Lookup))
        .returns::<Lookup>()
        .unchecked_fields(&[TokenOrOwnRequest::FIELDS]),
    route(TokenRenew, &[Write], "auth/token/renew-self", "Renew the caller's own token.")
        .decide(Any, |ctx, request| token(ctx, request, T::RenewSelf))
        .fields(&[TokenRenewRequest::FIELDS, &[ignored("token")]]),
    route(TokenRenew, &[Write], "auth/token/renew-accessor", "Renew the token with this accessor.")
        .decide(Any, |ctx, request| token(ctx, request, T::RenewAccessor))
        .fields(&[ByAccessorRequest::FIELDS, TokenRenewRequest::FIELDS]),
    route(TokenRenew, &[Write], "auth/token/renew", "Renew a token.")
        .decide(Any, |ctx, request| token(ctx, request, T::Renew))
        .fields(&[ByTokenRequest::FIELDS, TokenRenewRequest::FIELDS]),
    route(
        TokenRevoke,
        &[Write],
        "auth/token/revoke-self",
        "Revoke the caller's own token and all its child tokens.",
    )
    .decide(Any, |ctx, request| token(ctx, request, T::RevokeSelf))
    .no_fields(),
    route(
        TokenRevoke,
        &[Write],
        "auth/token/revoke-accessor",
        "Revoke the token with this accessor and all its child tokens.",
    )
    .decide(Any, |ctx, request| token(ctx, request, T::RevokeAccessor))
    .unchecked_fields(&[ByAccessorRequest::FIELDS]),
    route(TokenRevoke, &[Write], "auth/token/revoke-orphan", "Revoke a token, but not its child tokens.")
        .decide(Any, |ctx, request| token(ctx, request, T::RevokeOrphan))
        .unchecked_fields(&[ByTokenRequest::FIELDS])
        .sudo(),
    route(TokenRevoke, &[Write], "auth/token/revoke", "Revoke a token and all its child tokens.")
        .decide(Any, |ctx, request| token(ctx, request, T::Revoke))
        .unchecked_fields(&[ByTokenRequest::FIELDS]),
    route(Sys, &[Write], "sys/wrapping/wrap", "Wrap the request's data under a single-use token.")
        .plan(Any, |ctx, request| wrapping(ctx, request, W::Wrap))
        .any_fields(),
    route(Sys, &[Write], "sys/wrapping/unwrap", "Return a wrapped response, once.")
        .plan(Any, |ctx, request| wrapping(ctx, request, W::Unwrap))
        .returns::<Object>()
        .special(Special::SpendsWrappingToken)
        .unchecked_fields(&[TokenOrOwnRequest::FIELDS]),
    route(Sys, &[Write], "sys/wrapping/rewrap", "Move a wrapped response to a new single-use token.")
        .plan(Any, |ctx, request| wrapping(ctx, request, W::Rewrap))
        .special(Special::SpendsWrappingToken)
        .unchecked_fields(&[TokenOrOwnRequest::FIELDS]),
    // The wrapping token itself authorizes its lookup.
    route(Sys, &[Read, Write], "sys/wrapping/lookup", "Look up the properties of a wrapping token.")
        .legacy_anonymous(Any, look_up_wrapping)
        .returns::<WrappingLookup>()
        .unchecked_fields(&[TokenOrOwnRequest::FIELDS]),
    route(Sys, &[Read], "sys/locked-users", "List all locked users.")
        .plan(Any, |ctx, request| conclave_logins::locked_users(ctx, request.mounts, &request.call.query))
        .returns::<LockedUsers>()
        .parameters(&[LockedUsersQuery::FIELDS]),
    route(Sys, &[Write], "sys/locked-users/{path}", "Unlock a user: MOUNT_ACCESSOR/unlock/NAME.")
        .plan(Any, |ctx, request| conclave_logins::unlock_user(ctx, request.mounts, request.captured))
        .no_fields()
        .in_lower_case(),
    route(TokenCreate, &[Write], "auth/token/create/{id}", "Create a token with a token role.")
        .decide(Any, |ctx, request| token(ctx, request, T::CreateByRole))
        .unchecked_fields(&[TokenCreateRequest::FIELDS])
        .parameters(&[ROLE_NAME]),
    route(TokenRevoke, &[Write], "auth/token/tidy", "Remove what is left of expired and revoked tokens.")
        .decide(Any, |ctx, request| token(ctx, request, T::Tidy))
        .no_fields(),
    route(TokenRole, &[List], "auth/token/roles", "List all token roles.")
        .decide(Any, |ctx, request| token(ctx, request, T::RoleList)),
    route(TokenRole, &[Read], "auth/token/roles/{id}", "Read a token role.")
        .decide(Any, |ctx, request| token(ctx, request, T::RoleRead))
        .returns::<TokenRoleResponse>()
        .parameters(&[ROLE_NAME]),
    route(TokenRole, &[Write], "auth/token/roles/{id}", "Create or update a token role.")
        .decide(Any, |ctx, request| token(ctx, request, T::RoleWrite))
        .special(Special::WritesTokenRole)
        .fields(&[TokenRoleRequest::FIELDS])
        .parameters(&[ROLE_NAME]),
    route(TokenRole, &[Delete], "auth/token/roles/{id}", "Delete a token role.")
        .decide(Any, |ctx, request| token(ctx, request, T::RoleDelete))
        .special(Special::DeletesTokenRole)
        .parameters(&[ROLE_NAME]),
];

const ROLE_NAME: &[Field] = &[text("id", "The name of the token role.")];

fn token(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: T) -> Result<PlanOutcome, Failure> {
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
    Ok(PlanOutcome::of(token_api::handle(ctx, kind, &caller, request.fields))?)
}

fn wrapping(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: W) -> Result<Plan, Error> {
    wrapping::handle(ctx, kind, request.token()?, request.call.headers.wrap_ttl_s.is_some(), request.fields)
}

fn look_up_wrapping(ctx: &mut Context<'_>, decision: &Decision<'_>) -> Result<Decided, Failure> {
    decision.admit_anonymous(ctx)?;
    let call = decision.call;
    let query = call.query.fields();
    let fields = if call.changes() { call.json()? } else { &query };
    let plan = wrapping::handle(ctx, W::Lookup, call.token().unwrap_or_default(), false, fields)?;
    Ok(Decided::new(plan, decision.route.shape))
}
