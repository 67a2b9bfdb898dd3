//! Login MFA: methods, TOTP secrets, enforcements, and completing a login.

use conclave_access::identity::AuthMounts;
use conclave_access::mfa::{self, LoginEnforcement, MfaCall, MfaRequest as M};
use conclave_api::identity::{
    LoginEnforcementRequest, MfaValidateRequest, TotpAdminRequest, TotpMethod, TotpMethodId,
    TotpMethodRequest, TotpSecret,
};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Groups, ignored};
use conclave_kernel::{Context, Error, Plan};
use conclave_schema::list::KeysWithInfo;

use crate::pipeline::plan::Permitted;
use crate::pipeline::route::Label::{Auth, Identity};
use crate::pipeline::route::row::Format::Any;
use crate::pipeline::route::row::{Route, Special, route};

pub(super) const ROUTES: &[Route] = &[
    // The ID of the pending login and the passcodes authorize this request.
    route(Auth, &[Write], "sys/mfa/validate", "Complete a login with the passcodes of its other factors.")
        .legacy_anonymous(Any, |ctx, decision| decision.validate(ctx))
        .special(Special::CompletesLogin)
        .unchecked_fields(&[MfaValidateRequest::FIELDS]),
    route(
        Identity,
        &[Write],
        "identity/mfa/method/totp/generate",
        "Generate a TOTP secret for the caller's own device.",
    )
    .plan(Any, |ctx, request| mfa(ctx, request, M::Generate))
    .returns::<TotpSecret>()
    .unchecked_fields(&[TotpMethodId::FIELDS]),
    route(
        Identity,
        &[Write],
        "identity/mfa/method/totp/admin-generate",
        "Generate a TOTP secret for an entity's device.",
    )
    .plan(Any, |ctx, request| mfa(ctx, request, M::AdminGenerate))
    .returns::<TotpSecret>()
    .unchecked_fields(&[TotpAdminRequest::FIELDS]),
    route(Identity, &[Write], "identity/mfa/method/totp/admin-destroy", "Delete an entity's TOTP secret.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::AdminDestroy))
        .unchecked_fields(&[TotpAdminRequest::FIELDS]),
    route(Identity, &[List], "identity/mfa/method/totp", "List all TOTP methods.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpList))
        .returns::<KeysWithInfo<TotpMethod>>(),
    route(Identity, &[Write], "identity/mfa/method/totp", "Create a TOTP method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpCreate))
        .returns::<TotpMethodId>()
        .fields(METHOD_FIELDS),
    route(Identity, &[Read], "identity/mfa/method/totp/{id}", "Read a TOTP method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpRead))
        .returns::<TotpMethod>(),
    route(Identity, &[Write], "identity/mfa/method/totp/{id}", "Update a TOTP method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpWrite))
        .fields(METHOD_FIELDS),
    route(Identity, &[Delete], "identity/mfa/method/totp/{id}", "Delete a TOTP method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpDelete)),
    route(Identity, &[List], "identity/mfa/method", "List all MFA methods.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::MethodList))
        .returns::<KeysWithInfo<TotpMethod>>(),
    route(Identity, &[Read], "identity/mfa/method/{id}", "Read an MFA method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::MethodRead))
        .returns::<TotpMethod>(),
    route(Identity, &[List], "identity/mfa/login-enforcement", "List all login enforcements.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::EnforcementList))
        .returns::<KeysWithInfo<LoginEnforcement>>(),
    route(Identity, &[Read], "identity/mfa/login-enforcement/{id}", "Read a login enforcement.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::EnforcementRead))
        .returns::<LoginEnforcement>(),
    route(Identity, &[Write], "identity/mfa/login-enforcement/{id}", "Create or update a login enforcement.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::EnforcementWrite))
        .fields(&[LoginEnforcementRequest::FIELDS]),
    route(Identity, &[Delete], "identity/mfa/login-enforcement/{id}", "Delete a login enforcement.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::EnforcementDelete)),
];

/// The ignored field is not part of the request's declaration, since the handler warns of it in an answer with data.
pub(super) const METHOD_FIELDS: Groups = &[TotpMethodRequest::FIELDS, &[ignored("enable_self_enrollment")]];

fn mfa(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: M) -> Result<Plan, Error> {
    let mounts = &AuthMounts::of(ctx.barrier, request.mounts);
    let entity_id = request.caller.entry.entity_id.as_str();
    mfa::handle(ctx, kind, &MfaCall { mounts, entity_id, captured: request.captured, body: request.fields })
}
