//! Policies, and the permissions that they give a caller.

use std::sync::Arc;

use conclave_access::policy::api::{
    self, Form, LegacyPolicy, LegacyPolicyList, LegacyPolicyRequest, PolicyRequest as P,
};
use conclave_access::policy::password_api::{self, GeneratedPassword, PasswordPolicyText, PasswordRequest};
use conclave_access::policy::store::PolicyDetails;
use conclave_access::policy::terms::TermsRequest;
use conclave_access::rights::RightsRequest as R;
use conclave_api::policy::{
    AccessorCapabilitiesRequest, AclPolicy, AclPolicyRequest, CapabilitiesByPath, CapabilitiesRequest,
    ExplainRequest, Explanation, PolicyVersionQuery, ResultantAcl, TokenCapabilitiesRequest,
};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::trash::DELETION;
use conclave_kernel::{Context, Error, Plan};

use crate::cluster::Cluster;
use crate::pipeline::envelope::Shape;
use crate::pipeline::names::rule_warnings;
use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::Policy;
use crate::pipeline::route::row::Format::{Any, ByRequest};
use crate::pipeline::route::row::{Answering, Route, Special, route};
use crate::pipeline::{Call, Consistency, Service};
use crate::routes::objects::find_undo;

pub(super) const ROUTES: &[Route] = &[
    route(Policy, &[List], "sys/policies/acl", "List all policies.")
        .plan(Any, |ctx, request| policy(ctx, request, P::List, Form::Policies)),
    route(Policy, &[Read], "sys/policies/acl/{path}", "Read a policy.")
        .plan(Any, |ctx, request| read(ctx, request, Form::Policies))
        .returns::<AclPolicy>()
        .parameters(&[PolicyVersionQuery::FIELDS])
        .in_lower_case(),
    route(Policy, &[Write], "sys/policies/acl/{path}", "Create or update a policy.")
        .plan(ByRequest(|_, call| Ok(api::since_format(Form::Policies, call.json()?))), |ctx, request| {
            policy(ctx, request, P::Write, Form::Policies)
        })
        .special(Special::WritesPolicy)
        .fields(&[AclPolicyRequest::FIELDS, TermsRequest::FIELDS])
        .in_lower_case(),
    route(Policy, &[Delete], "sys/policies/acl/{path}", "Delete a policy.")
        .plan(Any, |ctx, request| policy(ctx, request, P::Delete, Form::Policies))
        .parameters(&[DELETION])
        .in_lower_case(),
    route(Policy, &[Read, List], "sys/policy", "List all policies.")
        .plan(Any, |ctx, request| policy(ctx, request, P::List, Form::Policy))
        .returns::<LegacyPolicyList>()
        .shape(Shape::Doubled),
    route(Policy, &[Read], "sys/policy/{path}", "Read a policy.")
        .plan(Any, |ctx, request| read(ctx, request, Form::Policy))
        .returns::<LegacyPolicy>()
        .parameters(&[PolicyVersionQuery::FIELDS])
        .shape(Shape::Doubled)
        .in_lower_case(),
    route(Policy, &[Write], "sys/policy/{path}", "Create or update a policy.")
        .plan(ByRequest(|_, call| Ok(api::since_format(Form::Policy, call.json()?))), |ctx, request| {
            policy(ctx, request, P::Write, Form::Policy)
        })
        .special(Special::WritesPolicy)
        .fields(&[LegacyPolicyRequest::FIELDS, TermsRequest::FIELDS])
        .shape(Shape::Doubled)
        .in_lower_case(),
    route(Policy, &[Delete], "sys/policy/{path}", "Delete a policy.")
        .plan(Any, |ctx, request| policy(ctx, request, P::Delete, Form::Policy))
        .shape(Shape::Doubled)
        .in_lower_case(),
    route(Policy, &[List], "sys/policies/password", "List all password policies.")
        .plan(Any, |ctx, request| password(ctx, request, PasswordRequest::List)),
    route(
        Policy,
        &[Read],
        "sys/policies/password/{path}/generate",
        "Generate a password with a password policy.",
    )
    .plan(Any, |ctx, request| password(ctx, request, PasswordRequest::Generate))
    .returns::<GeneratedPassword>(),
    route(Policy, &[Read], "sys/policies/password/{path}", "Read a password policy.")
        .plan(Any, |ctx, request| password(ctx, request, PasswordRequest::Read))
        .returns::<PasswordPolicyText>(),
    route(Policy, &[Write], "sys/policies/password/{path}", "Create or update a password policy.")
        .plan(Any, |ctx, request| password(ctx, request, PasswordRequest::Write))
        .fields(&[PasswordPolicyText::FIELDS]),
    route(Policy, &[Delete], "sys/policies/password/{path}", "Delete a password policy.")
        .plan(Any, |ctx, request| password(ctx, request, PasswordRequest::Delete)),
    route(Policy, &[Write], "sys/capabilities", "List a token's capabilities on paths.")
        .plan(Any, |ctx, request| request.report_rights(ctx, R::Capabilities))
        .returns::<CapabilitiesByPath>()
        .unchecked_fields(&[TokenCapabilitiesRequest::FIELDS])
        .shape(Shape::Doubled),
    route(Policy, &[Write], "sys/capabilities-self", "List the caller's capabilities on paths.")
        .plan(Any, |ctx, request| request.report_rights(ctx, R::CapabilitiesSelf))
        .returns::<CapabilitiesByPath>()
        .middleware(allow_stale)
        .unchecked_fields(&[CapabilitiesRequest::FIELDS])
        .shape(Shape::Doubled),
    route(
        Policy,
        &[Write],
        "sys/capabilities-accessor",
        "List the capabilities on paths of the token with this accessor.",
    )
    .plan(Any, |ctx, request| request.report_rights(ctx, R::CapabilitiesAccessor))
    .returns::<CapabilitiesByPath>()
    .unchecked_fields(&[AccessorCapabilitiesRequest::FIELDS])
    .shape(Shape::Doubled),
    route(
        Policy,
        &[Write],
        "sys/policies/explain",
        "Explain which policy rule decides a request, and what would allow it.",
    )
    .plan(Any, |ctx, request| request.report_rights(ctx, R::Explain))
    .returns::<Explanation>()
    .unchecked_fields(&[ExplainRequest::FIELDS]),
    route(Policy, &[Read], "sys/internal/ui/resultant-acl", "Return all rules of the caller's policies.")
        .plan(Any, |ctx, request| request.report_rights(ctx, R::ResultantAcl))
        .returns::<ResultantAcl>()
        .without_recorded_data(),
];

fn policy(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: P, form: Form) -> Result<Plan, Error> {
    let &Permitted { mounts, captured, fields, .. } = request;
    let mut plan = api::handle(ctx, kind, form, captured, fields, &|rule| rule_warnings(mounts, rule))?;
    if kind == P::Write {
        request.lint(ctx, api::written(form, fields), &mut plan.reply)?;
    }
    Ok(plan)
}

fn read(ctx: &mut Context<'_>, request: &Permitted<'_>, form: Form) -> Result<Plan, Error> {
    let version = match PolicyVersionQuery::parse(request.fields)?.version {
        None | Some(0) => return policy(ctx, request, P::Read, form),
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
    Ok(api::show(form, &request.captured.to_ascii_lowercase(), details).into())
}

fn password(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: PasswordRequest) -> Result<Plan, Error> {
    password_api::handle(ctx, kind, request.captured, request.fields)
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
