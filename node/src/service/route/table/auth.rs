//! Tokens, locked users and response wrapping.

use conclave_access::token_api::{self, TokenRequest as T};
use conclave_access::wrapping::{self, WrappingRequest as W};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{
    Field, boolean, choice, duration, ignored, integer, pairs, secret, text, texts,
};
use conclave_kernel::{Context, Error, Plan, PlanOutcome};

use super::super::Label::{Sys, TokenCreate, TokenLookup, TokenRenew, TokenRevoke, TokenRole};
use super::super::row::Format::Any;
use super::super::row::{Route, Special, route};
use crate::failure::Failure;
use crate::registry::METHODS;
use crate::service::decided::Decided;
use crate::service::plan::{Decision, Permitted};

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
    .unchecked_fields(&[CREATION]),
    route(TokenCreate, &[Write], "auth/token/create", "Create a token.")
        .decide(Any, |ctx, request| token(ctx, request, T::Create))
        .unchecked_fields(&[CREATION]),
    route(TokenLookup, &[Read, Write], "auth/token/lookup-self", "Look up the caller's own token.")
        .decide(Any, |ctx, request| token(ctx, request, T::LookupSelf))
        .no_fields(),
    route(TokenLookup, &[Write], "auth/token/lookup-accessor", "Look up the token with this accessor.")
        .decide(Any, |ctx, request| token(ctx, request, T::LookupAccessor))
        .unchecked_fields(&[ACCESSOR]),
    route(TokenLookup, &[Read, Write], "auth/token/lookup", "Look up a token.")
        .decide(Any, |ctx, request| token(ctx, request, T::Lookup))
        .unchecked_fields(&[TOKEN_OR_OWN]),
    route(TokenRenew, &[Write], "auth/token/renew-self", "Renew the caller's own token.")
        .decide(Any, |ctx, request| token(ctx, request, T::RenewSelf))
        .fields(&[INCREMENT, &[ignored("token")]]),
    route(TokenRenew, &[Write], "auth/token/renew-accessor", "Renew the token with this accessor.")
        .decide(Any, |ctx, request| token(ctx, request, T::RenewAccessor))
        .fields(&[ACCESSOR, INCREMENT]),
    route(TokenRenew, &[Write], "auth/token/renew", "Renew a token.")
        .decide(Any, |ctx, request| token(ctx, request, T::Renew))
        .fields(&[TOKEN, INCREMENT]),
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
    .unchecked_fields(&[ACCESSOR]),
    route(TokenRevoke, &[Write], "auth/token/revoke-orphan", "Revoke a token, but not its child tokens.")
        .decide(Any, |ctx, request| token(ctx, request, T::RevokeOrphan))
        .unchecked_fields(&[TOKEN])
        .sudo(),
    route(TokenRevoke, &[Write], "auth/token/revoke", "Revoke a token and all its child tokens.")
        .decide(Any, |ctx, request| token(ctx, request, T::Revoke))
        .unchecked_fields(&[TOKEN]),
    route(Sys, &[Write], "sys/wrapping/wrap", "Wrap the request's data under a single-use token.")
        .plan(Any, |ctx, request| wrapping(ctx, request, W::Wrap))
        .any_fields(),
    route(Sys, &[Write], "sys/wrapping/unwrap", "Return a wrapped response, once.")
        .plan(Any, |ctx, request| wrapping(ctx, request, W::Unwrap))
        .special(Special::SpendsWrappingToken)
        .unchecked_fields(&[TOKEN_OR_OWN]),
    route(Sys, &[Write], "sys/wrapping/rewrap", "Move a wrapped response to a new single-use token.")
        .plan(Any, |ctx, request| wrapping(ctx, request, W::Rewrap))
        .special(Special::SpendsWrappingToken)
        .unchecked_fields(&[TOKEN_OR_OWN]),
    // The wrapping token itself authorizes its lookup.
    route(Sys, &[Read, Write], "sys/wrapping/lookup", "Look up the properties of a wrapping token.")
        .anonymous(Any, look_up_wrapping)
        .unchecked_fields(&[TOKEN_OR_OWN]),
    route(Sys, &[Read], "sys/locked-users", "List all locked users.")
        .plan(Any, |ctx, request| conclave_logins::locked_users(ctx, request.mounts, &request.call.query))
        .parameters(&[LOCKED]),
    route(Sys, &[Write], "sys/locked-users/{path}", "Unlock a user: MOUNT_ACCESSOR/unlock/NAME.")
        .plan(Any, |ctx, request| conclave_logins::unlock_user(ctx, request.mounts, request.captured))
        .no_fields()
        .in_lower_case(),
    route(TokenCreate, &[Write], "auth/token/create/{id}", "Create a token with a token role.")
        .decide(Any, |ctx, request| token(ctx, request, T::CreateByRole))
        .unchecked_fields(&[CREATION])
        .parameters(&[ROLE_NAME]),
    route(TokenRevoke, &[Write], "auth/token/tidy", "Remove what is left of expired and revoked tokens.")
        .decide(Any, |ctx, request| token(ctx, request, T::Tidy))
        .no_fields(),
    route(TokenRole, &[List], "auth/token/roles", "List all token roles.")
        .decide(Any, |ctx, request| token(ctx, request, T::RoleList)),
    route(TokenRole, &[Read], "auth/token/roles/{id}", "Read a token role.")
        .decide(Any, |ctx, request| token(ctx, request, T::RoleRead))
        .parameters(&[ROLE_NAME]),
    route(TokenRole, &[Write], "auth/token/roles/{id}", "Create or update a token role.")
        .decide(Any, |ctx, request| token(ctx, request, T::RoleWrite))
        .special(Special::WritesTokenRole)
        .fields(&[ROLE])
        .parameters(&[ROLE_NAME]),
    route(TokenRole, &[Delete], "auth/token/roles/{id}", "Delete a token role.")
        .decide(Any, |ctx, request| token(ctx, request, T::RoleDelete))
        .special(Special::DeletesTokenRole)
        .parameters(&[ROLE_NAME]),
];

const CREATION: &[Field] = &[
    texts("policies", "The token's policies. Default: the role's, or else the caller's."),
    boolean("no_default_policy", "Leave out the policy `default`."),
    duration("ttl", "How long the token lives unless it is renewed. Default: that of `auth/token`."),
    duration("lease", "An older name of `ttl`."),
    duration("explicit_max_ttl", "A lifetime that no renewal extends."),
    duration("period", "Each renewal gives this lifetime, without a maximum. Needs `sudo`."),
    boolean("renewable", "The token can be renewed. Default: true."),
    integer("num_uses", "The number of requests after which the token ends. Default: no limit."),
    boolean("no_parent", "The token outlives the caller's. Needs `sudo`."),
    choice("type", "service batch", "A batch token is not stored, renewed or revoked. Default: `service`."),
    text("display_name", "A name for lookups and audit records."),
    pairs("meta", "Notes for lookups and audit records."),
    text("entity_alias", "Give the token the entity of this alias. The role must allow it."),
    secret("id", "The token's text, instead of a random one. Needs `sudo`."),
];
const TOKEN: &[Field] = &[secret("token", "The token.").required()];
const TOKEN_OR_OWN: &[Field] = &[secret("token", "The token. Default: the one in the request's header.")];
const ACCESSOR: &[Field] = &[text("accessor", "The token's accessor.").required()];
const INCREMENT: &[Field] = &[duration("increment", "The lifetime to ask for, from now on.")];
const ROLE: &[Field] = &[
    texts("allowed_policies", "Policies that tokens may have, even if their creator lacks them."),
    texts("allowed_policies_glob", "As `allowed_policies`, with `*` for any text."),
    texts("disallowed_policies", "Policies that tokens must not have."),
    texts("disallowed_policies_glob", "As `disallowed_policies`, with `*` for any text."),
    texts("allowed_entity_aliases", "The values that `entity_alias` may have, with `*` for any text."),
    boolean("orphan", "Tokens outlive their creator's."),
    boolean("renewable", "Tokens can be renewed. Default: true."),
    text("path_suffix", "Added to the path of the tokens' leases, to revoke them by prefix."),
    texts("token_bound_cidrs", "The networks from which tokens work. Default: all."),
    duration("token_explicit_max_ttl", "A lifetime that no renewal extends."),
    boolean("token_no_default_policy", "Leave out the policy `default`."),
    integer("token_num_uses", "The number of requests after which a token ends. Default: no limit."),
    duration("token_period", "Each renewal gives this lifetime, without a maximum."),
    choice(
        "token_type",
        "default-service default-batch service batch",
        "With `default-`, creators may choose.",
    ),
    texts("bound_cidrs", "An older name of `token_bound_cidrs`."),
    duration("explicit_max_ttl", "An older name of `token_explicit_max_ttl`."),
    duration("period", "An older name of `token_period`."),
    ignored("role_name"),
];
const ROLE_NAME: &[Field] = &[text("id", "The name of the token role.")];
const LOCKED: &[Field] = &[text("mount_accessor", "List only the users of this auth mount.")];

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
    let (call, query) = (decision.call, decision.call.query.fields());
    let fields = if call.changes() { call.json()? } else { &query };
    let plan = wrapping::handle(ctx, W::Lookup, call.token().unwrap_or_default(), false, fields)?;
    Ok(Decided::new(plan, decision.route.shape))
}
