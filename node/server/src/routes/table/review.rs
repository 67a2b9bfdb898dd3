//! Access reviews, the tokens of a user or role, and offboarding.

use conclave_access::policy::api::{self, Form};
use conclave_access::review::{Review, assigned, counters, differences, dry_run, tokens};
use conclave_api::review::{
    AccessDifferences, OffboardReport, OffboardRequest, PathAccess, PolicyDryRun, PolicyDryRunRequest,
    ReachReport, ReachRequest, RevokeMatchingRequest, RevokedTokens, TokenFilter,
};
use conclave_kernel::Operation::{Read, Write};
use conclave_kernel::backend::schema::{Field, text};
use conclave_kernel::sorted_page::PageRequest;
use conclave_kernel::word_search::SearchRequest;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_scan::secrecy::is_secret;
use conclave_schema::Payload;
use conclave_teams::review::knowledge::Keeping;
use conclave_teams::review::{Reviewer, access, offboarding};

use crate::pipeline::access::may_list_accessors;
use crate::pipeline::names::rule_warnings;
use crate::pipeline::plan::{Permitted, probes_for_path};
use crate::pipeline::route::Label::{Identity, Policy, Sys, TokenLookup, TokenRevoke};
use crate::pipeline::route::row::{Route, Special, route};
use crate::registry::{METHODS, credentials};
use crate::routes::offboard;

pub(super) const ROUTES: &[Route] = &[
    route(
        Policy,
        &[Read],
        "sys/access/who/{path}",
        "List the users, roles, groups, entities and tokens that may reach a path, and by which rules.",
    )
    .on(&who_reaches)
    .parameters(&[WHO, PageRequest::FIELDS])
    .scanning(),
    route(Policy, &[Read], "sys/access/of/{path}", "List all that a user, role, group or entity may reach.")
        .on(&access_of)
        .parameters(&[ReachRequest::FIELDS, PageRequest::FIELDS])
        .in_lower_case()
        .scanning(),
    route(
        Policy,
        &[Read],
        "sys/access/assigned",
        "List the own policies of the users, roles, groups or entities in a folder that the caller may list and read.",
    )
    .personal(&|ctx, actor, query| {
        assigned::list(ctx, Review { acl: actor.acl(), mounts: actor.mounts, methods: METHODS }, query)
    })
    .parameters(&[assigned::AssignedQuery::FIELDS, PageRequest::FIELDS])
    .without_recorded_data()
    .scanning(),
    route(
        Policy,
        &[Read],
        "sys/access/differences",
        "List who is denied what Vault or an earlier release would allow, and the tokens that have more than their own policies.",
    )
    .on(&list_differences)
    .scanning(),
    route(
        Policy,
        &[Write],
        "sys/policies/dry-run/{path}",
        "List who would gain and who would lose what, if a policy had this text. Nothing is written.",
    )
    .with_payload(&try_policy)
    .in_lower_case()
    .scanning(),
    route(TokenLookup, &[Read], "auth/token/search", "List all tokens, or those of a user, role or entity.")
        .on(&|ctx, request| tokens::list(ctx, review(request), request.fields))
        .parameters(&[TokenFilter::FIELDS, SearchRequest::FIELDS, PageRequest::FIELDS])
        .sudo()
        .scanning(),
    route(
        TokenRevoke,
        &[Write],
        "auth/token/revoke-matching",
        "Revoke a batch of the tokens of a user, role or entity, with their child tokens.",
    )
    .with_payload(&revoke_tokens)
    .sudo()
    .scanning(),
    route(
        Identity,
        &[Write],
        "identity/offboard/{path}",
        "Revoke a person's logins, credentials and entity, and list what they have made for others and the secrets that they \
         could read.",
    )
    .with_payload(&plan_offboarding)
    .middleware(|service, cluster, route, call| Box::pin(offboard::answer(service, cluster, route, call)))
    .special(Special::Offboards)
    .sudo()
    .in_lower_case()
    .scanning(),
    route(Sys, &[Read], "sys/internal/counters/entities", "Count the entities.")
        .on(&|ctx, _| counters::entities(ctx))
        .scanning(),
    route(Sys, &[Read], "sys/internal/counters/tokens", "Count the valid service tokens.")
        .on(&|ctx, _| counters::tokens(ctx))
        .scanning(),
];

const WHO: &[Field] = &[text("path", "An API path, or a secret as `kv get` takes it.")];

fn review<'a>(request: &Permitted<'a>) -> Review<'a> {
    Review { acl: request.caller.identity.acl(), mounts: request.mounts, methods: METHODS }
}

fn reviewer<'a>(ctx: &Context<'_>, request: &'a Permitted<'_>) -> Result<Reviewer<'a>, Error> {
    Ok(Reviewer {
        caller: request.caller,
        rights: request.rights(ctx)?,
        credentials: credentials(request.mounts),
    })
}

fn who_reaches(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<PathAccess>, Error> {
    let reviewer = reviewer(ctx, request)?;
    access::who_reaches(ctx, reviewer, request.captured, request.fields, &|ctx, path| {
        probes_for_path(request.decision.routes, ctx, path, request.mounts, reviewer.rights)
    })
}

fn access_of(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<ReachReport>, Error> {
    let reviewer = reviewer(ctx, request)?;
    let knows_accessors = may_list_accessors(request.caller.identity.acl());
    access::access_of(ctx, reviewer, request.captured, request.fields, knows_accessors)
}

fn list_differences(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
) -> Result<Reply<AccessDifferences>, Error> {
    Ok(Reply::of(&differences::find(ctx, review(request), u64::MAX)?))
}

fn try_policy(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, (PolicyDryRunRequest, PageRequest)>,
) -> Result<Reply<PolicyDryRun>, Error> {
    let &Permitted { mounts, captured, fields, .. } = request;
    let mut reply =
        dry_run::answer(ctx, review(request), captured, payload, &|rule| rule_warnings(mounts, rule))?;
    request.lint(ctx, api::written(Form::Policies, fields), &mut reply)?;
    Ok(reply)
}

fn revoke_tokens(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, RevokeMatchingRequest>,
) -> Result<Plan<RevokedTokens>, Error> {
    request.refuse_unknown_fields()?;
    tokens::plan_revoke(ctx, review(request), payload)
}

fn plan_offboarding(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    payload: Payload<'_, (OffboardRequest, PageRequest)>,
) -> Result<Plan<OffboardReport>, Error> {
    request.refuse_unknown_fields()?;
    let reviewer = reviewer(ctx, request)?;
    let is_wrapped = request.call.headers.wrap_ttl_s.is_some();
    let keeping = Keeping { is_secret, may_store: request.decision.cluster.has_newest_format() };
    offboarding::plan(ctx, reviewer, request.captured, payload, is_wrapped, keeping)
}
