//! Login MFA: methods, TOTP secrets, enforcements, and completing a login.

use conclave_access::identity::AuthMounts;
use conclave_access::mfa::{self, MfaCall, MfaRequest as M};
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{Field, choice, duration, ignored, integer, object, text, texts};
use conclave_kernel::{Context, Error, Plan};

use super::super::Label::{Auth, Identity};
use super::super::row::Format::Any;
use super::super::row::{Route, Special, route};
use crate::service::plan::Permitted;

pub(super) const ROUTES: &[Route] = &[
    // The ID of the pending login and the passcodes authorize this request.
    route(Auth, &[Write], "sys/mfa/validate", "Complete a login with the passcodes of its other factors.")
        .anonymous(Any, |ctx, decision| decision.validate(ctx))
        .special(Special::CompletesLogin)
        .unchecked_fields(&[VALIDATION]),
    route(
        Identity,
        &[Write],
        "identity/mfa/method/totp/generate",
        "Generate a TOTP secret for the caller's own device.",
    )
    .plan(Any, |ctx, request| mfa(ctx, request, M::Generate))
    .unchecked_fields(&[METHOD_ID]),
    route(
        Identity,
        &[Write],
        "identity/mfa/method/totp/admin-generate",
        "Generate a TOTP secret for an entity's device.",
    )
    .plan(Any, |ctx, request| mfa(ctx, request, M::AdminGenerate))
    .unchecked_fields(&[METHOD_ID, ENTITY_ID]),
    route(Identity, &[Write], "identity/mfa/method/totp/admin-destroy", "Delete an entity's TOTP secret.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::AdminDestroy))
        .unchecked_fields(&[METHOD_ID, ENTITY_ID]),
    route(Identity, &[List], "identity/mfa/method/totp", "List all TOTP methods.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpList)),
    route(Identity, &[Write], "identity/mfa/method/totp", "Create a TOTP method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpCreate))
        .fields(&[TOTP_METHOD]),
    route(Identity, &[Read], "identity/mfa/method/totp/{id}", "Read a TOTP method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpRead)),
    route(Identity, &[Write], "identity/mfa/method/totp/{id}", "Update a TOTP method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpWrite))
        .fields(&[TOTP_METHOD]),
    route(Identity, &[Delete], "identity/mfa/method/totp/{id}", "Delete a TOTP method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::TotpDelete)),
    route(Identity, &[List], "identity/mfa/method", "List all MFA methods.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::MethodList)),
    route(Identity, &[Read], "identity/mfa/method/{id}", "Read an MFA method.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::MethodRead)),
    route(Identity, &[List], "identity/mfa/login-enforcement", "List all login enforcements.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::EnforcementList)),
    route(Identity, &[Read], "identity/mfa/login-enforcement/{id}", "Read a login enforcement.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::EnforcementRead)),
    route(Identity, &[Write], "identity/mfa/login-enforcement/{id}", "Create or update a login enforcement.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::EnforcementWrite))
        .fields(&[ENFORCEMENT]),
    route(Identity, &[Delete], "identity/mfa/login-enforcement/{id}", "Delete a login enforcement.")
        .plan(Any, |ctx, request| mfa(ctx, request, M::EnforcementDelete)),
];

const VALIDATION: &[Field] = &[
    text("mfa_request_id", "The ID from the login's `mfa_requirement`.").required(),
    object("mfa_payload", "For each method's ID or name, a list with its passcode.").required(),
];
const METHOD_ID: &[Field] = &[text("method_id", "The ID of the TOTP method.").required()];
const ENTITY_ID: &[Field] = &[text("entity_id", "The ID of the entity.").required()];
pub(super) const TOTP_METHOD: &[Field] = &[
    text("issuer", "The name under which authenticator apps show the account.").required(),
    text("method_name", "A unique name, which logins can use instead of the ID."),
    choice("algorithm", "SHA1 SHA256 SHA512", "The hash of the passcodes. Default: `SHA1`."),
    integer("digits", "The length of a passcode, 6 or 8. Default: 6."),
    duration("period", "How often the passcode changes. Default: 30s."),
    integer("skew", "The periods by which a device's clock may be off, 0 or 1. Default: 1."),
    integer("key_size", "The bytes of a secret. Default: 20."),
    integer("qr_size", "The width of the QR code in pixels. Default: 200."),
    integer("max_validation_attempts", "Wrong passcodes after which an entity must wait. Default: 5."),
    ignored("method_id enable_self_enrollment"),
];
pub(super) const ENFORCEMENT: &[Field] = &[
    texts("mfa_method_ids", "The methods of which a login must pass one.").required(),
    texts("auth_method_accessors", "Enforce it at the auth mounts with these accessors."),
    texts("auth_method_types", "Enforce it at all auth mounts of these types."),
    texts("identity_entity_ids", "Enforce it for these entities."),
    texts("identity_group_ids", "Enforce it for the members of these groups."),
    ignored("name"),
];

fn mfa(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: M) -> Result<Plan, Error> {
    let mounts = &AuthMounts::of(ctx.barrier, request.mounts);
    let entity_id = request.caller.entry.entity_id.as_str();
    mfa::handle(ctx, kind, &MfaCall { mounts, entity_id, captured: request.captured, body: request.fields })
}
