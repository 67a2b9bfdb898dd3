//! Policies, and the permissions that they give a caller.

use std::sync::Arc;

use conclave_access::policy::api::{self, Form, LegacyPolicy, LegacyPolicyRequest};
use conclave_access::policy::password_api;
use conclave_access::policy::store::PolicyDetails;
use conclave_access::policy::terms::TermsRequest;
use conclave_access::rights;
use conclave_api::policy::{AclPolicy, AclPolicyRequest, PolicyVersionQuery, ResultantAcl};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::cloud_apis::CloudApis;
use conclave_kernel::trash::DELETION;
use conclave_kernel::{Context, Error, Plan, Reply};
use conclave_schema::Payload;

use crate::cluster::Cluster;
use crate::pipeline::envelope::Shape;
use crate::pipeline::names::rule_warnings;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Policy;
use crate::pipeline::route::row::{Answering, Route, Special, route};
use crate::pipeline::{Call, Consistency, Service};
use crate::registry::METHODS;
use crate::routes::objects::find_undo;

pub(super) const ROUTES: &[Route] = &[
    route(Policy, &[List], "sys/policies/acl", "List all policies.").on(&|ctx, _| api::list(ctx)),
    route(Policy, &[Read], "sys/policies/acl/{path}", "Read a policy.")
        .on(&read)
        .parameters(&[PolicyVersionQuery::FIELDS])
        .in_lower_case(),
    route(Policy, &[Write], "sys/policies/acl/{path}", "Create or update a policy.")
        .with_payload(&write)
        .special(Special::WritesPolicy)
        .in_lower_case(),
    route(Policy, &[Delete], "sys/policies/acl/{path}", "Delete a policy.")
        .on(&|ctx, request| api::delete(ctx, request.captured))
        .parameters(&[DELETION])
        .in_lower_case(),
    route(Policy, &[Read, List], "sys/policy", "List all policies.")
        .on(&|ctx, _| api::list_legacy(ctx))
        .shape(Shape::Doubled),
    route(Policy, &[Read], "sys/policy/{path}", "Read a policy.")
        .on(&read_legacy)
        .parameters(&[PolicyVersionQuery::FIELDS])
        .shape(Shape::Doubled)
        .in_lower_case(),
    route(Policy, &[Write], "sys/policy/{path}", "Create or update a policy.")
        .with_payload(&write_legacy)
        .special(Special::WritesPolicy)
        .shape(Shape::Doubled)
        .in_lower_case(),
    route(Policy, &[Delete], "sys/policy/{path}", "Delete a policy.")
        .on(&|ctx, request| api::delete(ctx, request.captured))
        .shape(Shape::Doubled)
        .in_lower_case(),
    route(Policy, &[List], "sys/policies/password", "List all password policies.")
        .on(&|ctx, _| password_api::list(ctx)),
    route(
        Policy,
        &[Read],
        "sys/policies/password/{path}/generate",
        "Generate a password with a password policy.",
    )
    .on(&|ctx, request| password_api::new_password(ctx, request.captured)),
    route(Policy, &[Read], "sys/policies/password/{path}", "Read a password policy.")
        .on(&|ctx, request| password_api::read(ctx, request.captured)),
    route(Policy, &[Write], "sys/policies/password/{path}", "Create or update a password policy.")
        .with_payload(&|ctx, request, payload| password_api::write(ctx, request.captured, payload)),
    route(Policy, &[Delete], "sys/policies/password/{path}", "Delete a password policy.")
        .on(&|ctx, request| password_api::delete(ctx, request.captured)),
    route(Policy, &[Write], "sys/capabilities", "List a token's capabilities on paths.")
        .with_payload(&|ctx, request, payload| {
            request.report_rights(ctx, |_, paths| rights::token_capabilities(ctx, payload, paths))
        })
        .allow_unknown_fields()
        .shape(Shape::Doubled),
    route(Policy, &[Write], "sys/capabilities-self", "List the caller's capabilities on paths.")
        .with_payload(&|ctx, request, payload| {
            request.report_rights(ctx, |caller, paths| rights::own_capabilities(ctx, caller, payload, paths))
        })
        .middleware(allow_stale)
        .allow_unknown_fields()
        .shape(Shape::Doubled),
    route(
        Policy,
        &[Write],
        "sys/capabilities-accessor",
        "List the capabilities on paths of the token with this accessor.",
    )
    .with_payload(&|ctx, request, payload| {
        request.report_rights(ctx, |_, paths| rights::accessor_capabilities(ctx, payload, paths))
    })
    .allow_unknown_fields()
    .shape(Shape::Doubled),
    route(
        Policy,
        &[Write],
        "sys/policies/explain",
        "Explain which policy rule decides a request, and what would allow it.",
    )
    .with_payload(&|ctx, request, payload| {
        request.report_rights(ctx, |caller, paths| rights::explain(ctx, caller, payload, paths, METHODS))
    })
    .allow_unknown_fields(),
    route(Policy, &[Read], "sys/internal/ui/resultant-acl", "Return all rules of the caller's policies.")
        .on(&resultant_acl)
        .without_recorded_data(),
];

fn write(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    _: Payload<'_, (AclPolicyRequest, TermsRequest)>,
) -> Result<Plan, Error> {
    write_in_form(ctx, request, Form::Policies)
}

fn write_legacy(
    ctx: &mut Context<'_>,
    request: &Permitted<'_>,
    _: Payload<'_, (LegacyPolicyRequest, TermsRequest)>,
) -> Result<Plan, Error> {
    write_in_form(ctx, request, Form::Policy)
}

fn write_in_form(ctx: &mut Context<'_>, request: &Permitted<'_>, form: Form) -> Result<Plan, Error> {
    let &Permitted { mounts, captured, fields, .. } = request;
    let mut plan = api::write(ctx, form, captured, fields, &|rule| rule_warnings(mounts, rule))?;
    let policy = api::written(form, fields);
    if let Some(document) = policy.as_ref().and_then(|policy| policy.document.as_ref()) {
        let settings = CloudApis::load(ctx.view, ctx.barrier)?.value;
        plan.reply.harms.extend(document.idle_denials(&settings, mounts));
    }
    request.lint(ctx, policy, &mut plan.reply)?;
    Ok(plan)
}

fn read(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<AclPolicy>, Error> {
    Ok(Reply::of(&requested_version(ctx, request)?))
}

fn read_legacy(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<LegacyPolicy>, Error> {
    Ok(Reply::of(&requested_version(ctx, request)?.into()))
}

/// Returns the version of a policy that the query names, or else the current one.
fn requested_version(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<AclPolicy, Error> {
    let version = match PolicyVersionQuery::parse(request.fields)?.version {
        None | Some(0) => return Ok(api::show(request.captured, api::current(ctx, request.captured)?)),
        Some(version) => version,
    };

    // A numbered version comes from the policy's history.
    let (undo, path) = find_undo(ctx, request, &request.call.path)?;
    let kept = undo.read_version(ctx, path, version)?;
    let text = |field: &serde_json::Value| field.as_str().map(str::to_owned);
    let details = PolicyDetails {
        text: text(&kept["data"]["policy"]).unwrap_or_default(),
        version,
        modified: text(&kept["time"]),
        expiration: text(&kept["data"]["expiration"]),
        cas_required: kept["data"]["cas_required"] == true,
    };
    Ok(api::show(request.captured, details))
}

fn resultant_acl(ctx: &mut Context<'_>, request: &Permitted<'_>) -> Result<Reply<ResultantAcl>, Error> {
    Ok(Reply::of(&request.rights(ctx)?.acl().resultant()))
}

/// Serves a POST that only reads as a read, if its caller accepts a stale answer or this node falls back to
/// one.
fn allow_stale<'a>(
    service: &'a Arc<Service>,
    cluster: &'a Arc<Cluster>,
    route: &'static Route,
    call: &'a Call,
) -> Answering<'a> {
    match call.headers.consistency {
        Consistency::Stale { .. } => Box::pin(service.read(cluster, route, call)),
        Consistency::Unspecified if service.fallback_age(cluster).is_some() => {
            Box::pin(service.read(cluster, route, call))
        }
        Consistency::Linearizable | Consistency::Unspecified => {
            Box::pin(service.write(cluster, route, call, None))
        }
    }
}
