//! Policies, and the permissions that they give a caller.

use std::sync::Arc;

use conclave_access::policy::api::{self, Form, PolicyRequest as P};
use conclave_access::policy::password_api::{self, PasswordRequest};
use conclave_access::policy::store::PolicyDetails;
use conclave_access::rights::RightsRequest as R;
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{
    Field, boolean, duration, ignored, integer, object, secret, text, texts, time,
};
use conclave_kernel::trash::DELETION;
use conclave_kernel::{Context, Error, Plan, fields};

use super::super::Label::Policy;
use super::super::row::Format::{Any, ByRequest};
use super::super::row::{Answering, Route, Special, route};
use crate::cluster::Cluster;
use crate::envelope::Shape;
use crate::registry::ENGINES;
use crate::service::plan::Permitted;
use crate::service::{Call, Consistency, Service};

pub(super) const ROUTES: &[Route] = &[
    route(Policy, &[List], "sys/policies/acl", "List all policies.")
        .plan(Any, |ctx, request| policy(ctx, request, P::List, Form::Policies)),
    route(Policy, &[Read], "sys/policies/acl/{path}", "Read a policy.")
        .plan(Any, |ctx, request| read(ctx, request, Form::Policies))
        .parameters(&[VERSION])
        .in_lower_case(),
    route(Policy, &[Write], "sys/policies/acl/{path}", "Create or update a policy.")
        .plan(ByRequest(|_, call| Ok(api::since_format(Form::Policies, call.json()?))), |ctx, request| {
            policy(ctx, request, P::Write, Form::Policies)
        })
        .special(Special::WritesPolicy)
        .fields(&[POLICY, TERMS])
        .in_lower_case(),
    route(Policy, &[Delete], "sys/policies/acl/{path}", "Delete a policy.")
        .plan(Any, |ctx, request| policy(ctx, request, P::Delete, Form::Policies))
        .parameters(&[DELETION])
        .in_lower_case(),
    route(Policy, &[Read, List], "sys/policy", "List all policies.")
        .plan(Any, |ctx, request| policy(ctx, request, P::List, Form::Policy))
        .shape(Shape::Doubled),
    route(Policy, &[Read], "sys/policy/{path}", "Read a policy.")
        .plan(Any, |ctx, request| read(ctx, request, Form::Policy))
        .parameters(&[VERSION])
        .shape(Shape::Doubled)
        .in_lower_case(),
    route(Policy, &[Write], "sys/policy/{path}", "Create or update a policy.")
        .plan(ByRequest(|_, call| Ok(api::since_format(Form::Policy, call.json()?))), |ctx, request| {
            policy(ctx, request, P::Write, Form::Policy)
        })
        .special(Special::WritesPolicy)
        .fields(&[OLD_POLICY, TERMS])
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
    .plan(Any, |ctx, request| password(ctx, request, PasswordRequest::Generate)),
    route(Policy, &[Read], "sys/policies/password/{path}", "Read a password policy.")
        .plan(Any, |ctx, request| password(ctx, request, PasswordRequest::Read)),
    route(Policy, &[Write], "sys/policies/password/{path}", "Create or update a password policy.")
        .plan(Any, |ctx, request| password(ctx, request, PasswordRequest::Write))
        .fields(&[PASSWORD_POLICY]),
    route(Policy, &[Delete], "sys/policies/password/{path}", "Delete a password policy.")
        .plan(Any, |ctx, request| password(ctx, request, PasswordRequest::Delete)),
    route(Policy, &[Write], "sys/capabilities", "List a token's capabilities on paths.")
        .plan(Any, |ctx, request| request.report_rights(ctx, R::Capabilities))
        .unchecked_fields(&[TOKEN, PATHS])
        .shape(Shape::Doubled),
    route(Policy, &[Write], "sys/capabilities-self", "List the caller's capabilities on paths.")
        .plan(Any, |ctx, request| request.report_rights(ctx, R::CapabilitiesSelf))
        .middleware(allow_stale)
        .unchecked_fields(&[PATHS])
        .shape(Shape::Doubled),
    route(
        Policy,
        &[Write],
        "sys/capabilities-accessor",
        "List the capabilities on paths of the token with this accessor.",
    )
    .plan(Any, |ctx, request| request.report_rights(ctx, R::CapabilitiesAccessor))
    .unchecked_fields(&[ACCESSOR, PATHS])
    .shape(Shape::Doubled),
    route(
        Policy,
        &[Write],
        "sys/policies/explain",
        "Explain which policy rule decides a request, and what would allow it.",
    )
    .plan(Any, |ctx, request| request.report_rights(ctx, R::Explain))
    .unchecked_fields(&[EXPLAIN]),
    route(Policy, &[Read], "sys/internal/ui/resultant-acl", "Return all rules of the caller's policies.")
        .plan(Any, |ctx, request| request.report_rights(ctx, R::ResultantAcl)),
];

const POLICY: &[Field] =
    &[text("policy", "The rules, in HCL, JSON or IAM's language.").required(), ignored("rules")];
const OLD_POLICY: &[Field] = &[
    text("policy", "The rules, in HCL, JSON or IAM's language."),
    text("rules", "An older name of `policy`."),
];
const VERSION: &[Field] = &[integer("version", "Read this version from the history. Default: the newest.")];
const TERMS: &[Field] = &[
    integer("cas", "Write only if the policy has this version. -1: only if it does not exist."),
    boolean("cas_required", "Refuse writes that have no `cas`."),
    time("expiration", "When the policy ends. Default: never."),
    duration("ttl", "How long the policy lasts, instead of `expiration`."),
    ignored("name allow_slashes_in_identity_templates allow_wildcards_in_identity_templates"),
];
const PASSWORD_POLICY: &[Field] = &[
    text("policy", "The length and the sets of characters, in HCL.").required(),
    ignored("name entropy_source"),
];
const PATHS: &[Field] =
    &[texts("paths", "The API paths to ask about."), texts("path", "An older name of `paths`.")];
const TOKEN: &[Field] = &[secret("token", "The token to ask about.").required()];
const ACCESSOR: &[Field] = &[text("accessor", "The accessor of the token to ask about.").required()];
const EXPLAIN: &[Field] = &[
    text("path", "An API path, or a secret as `kv get` takes it.").required(),
    text("operation", "A capability, `write` for create and update, or an AWS action. Default: `read`."),
    object("parameters", "The fields of the request, for rules that restrict them."),
    duration("wrap_ttl", "For how long the request would have its response wrapped."),
    text("accessor", "Explain for this token instead of the caller's. Needs `sudo`."),
];

fn policy(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: P, form: Form) -> Result<Plan, Error> {
    let &Permitted { mounts, captured, fields, .. } = request;
    let mut plan =
        api::handle(ctx, kind, form, captured, fields, &|rule| ENGINES.rule_warnings(mounts, rule))?;
    if kind == P::Write {
        request.lint(ctx, api::written(form, fields), &mut plan.reply)?;
    }
    Ok(plan)
}

fn read(ctx: &mut Context<'_>, request: &Permitted<'_>, form: Form) -> Result<Plan, Error> {
    let version = match fields::integer(request.fields, "version")? {
        None | Some(0) => return policy(ctx, request, P::Read, form),
        Some(version) => fields::not_negative("version", version)?,
    };
    let (undo, path) = request.undo(ctx, &request.call.path)?;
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

/// For a read in all but its method, whose caller can accept a stale answer.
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
