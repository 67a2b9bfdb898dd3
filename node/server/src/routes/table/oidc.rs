//! Identity tokens, and the OIDC providers through which people log in to other services.

use conclave_access::identity::oidc::authorize::{self, AuthorizationRequest, Prompt};
use conclave_access::identity::oidc::exchange::{self, TokenRequest, TokenResponse};
use conclave_access::identity::oidc::provider::{self, ProviderFilter};
use conclave_access::identity::oidc::{
    OidcCall, assignment, client, introspect, key, key_import, role, scope, settings, user_info,
};
use conclave_access::token::Identified;
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::{Context, Error, Plan};
use serde_json::{Map, Value};

use super::import_logins::require_write;
use crate::failure::Failure;
use crate::pipeline::LazyPayload;
use crate::pipeline::decided::Decided;
use crate::pipeline::envelope::Shape;
use crate::pipeline::plan::{Decision, Permitted};
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "identity/oidc/config", "Read the issuer of identity tokens.")
        .on(&|ctx, _| settings::read(ctx)),
    route(Sys, &[Write], "identity/oidc/config", "Configure the issuer of identity tokens.")
        .with_payload(&|ctx, _, payload| settings::write(ctx, payload)),
    route(
        Sys,
        &[Read],
        "identity/oidc/.well-known/openid-configuration",
        "Return the OpenID discovery document for identity tokens.",
    )
    .anonymous(&|ctx, decision| public(ctx, decision, |ctx, call, _| settings::discovery(ctx, call)))
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read],
        "identity/oidc/.well-known/keys",
        "Return the public keys that verify identity tokens.",
    )
    .anonymous(&|ctx, decision| public(ctx, decision, |ctx, _, _| settings::keys(ctx)))
    .shape(Shape::Bare),
    route(Sys, &[Read], "identity/oidc/token/{name}", "Issue a signed identity token for the caller.")
        .on(&|ctx, request| with_call(request, |call| role::token(ctx, call))),
    route(Sys, &[Write], "identity/oidc/introspect", "Check whether an identity token is valid.")
        .with_payload(&|ctx, request, payload| {
            with_call(request, |call| introspect::introspect(ctx, call, payload))
        })
        .allow_unknown_fields()
        .shape(Shape::Bare),
    route(Sys, &[Write], "identity/oidc/key/{path}/rotate", "Rotate a signing key.")
        .with_payload(&|ctx, request, payload| with_call(request, |call| key::rotate(ctx, call, payload))),
    route(Sys, &[List], "identity/oidc/key", "List all signing keys.").on(&|ctx, _| key::list(ctx)),
    route(Sys, &[Read], "identity/oidc/key/{name}", "Read a signing key.")
        .on(&|ctx, request| with_call(request, |call| key::read(ctx, call))),
    route(Sys, &[Write], "identity/oidc/key/{name}", "Create or update a signing key.")
        .with_payload(&|ctx, request, payload| with_call(request, |call| key::write(ctx, call, payload))),
    route(Sys, &[Delete], "identity/oidc/key/{name}", "Delete a signing key.")
        .on(&|ctx, request| with_call(request, |call| key::delete(ctx, call))),
    route(Sys, &[List], "identity/oidc/role", "List all identity token roles.").on(&|ctx, _| role::list(ctx)),
    route(Sys, &[Read], "identity/oidc/role/{name}", "Read an identity token role.")
        .on(&|ctx, request| with_call(request, |call| role::read(ctx, call))),
    route(Sys, &[Write], "identity/oidc/role/{name}", "Create or update an identity token role.")
        .with_payload(&|ctx, request, payload| with_call(request, |call| role::write(ctx, call, payload))),
    route(Sys, &[Delete], "identity/oidc/role/{name}", "Delete an identity token role.")
        .on(&|ctx, request| with_call(request, |call| role::delete(ctx, call))),
    route(Sys, &[List], "identity/oidc/assignment", "List all assignments.")
        .on(&|ctx, _| assignment::list(ctx)),
    route(Sys, &[Read], "identity/oidc/assignment/{name}", "Read an assignment.")
        .on(&|ctx, request| with_call(request, |call| assignment::read(ctx, call))),
    route(Sys, &[Write], "identity/oidc/assignment/{name}", "Create or update an assignment.").with_payload(
        &|ctx, request, payload| with_call(request, |call| assignment::write(ctx, call, payload)),
    ),
    route(Sys, &[Delete], "identity/oidc/assignment/{name}", "Delete an assignment.")
        .on(&|ctx, request| with_call(request, |call| assignment::delete(ctx, call))),
    route(Sys, &[List], "identity/oidc/scope", "List all scopes.").on(&|ctx, _| scope::list(ctx)),
    route(Sys, &[Read], "identity/oidc/scope/{name}", "Read a scope.")
        .on(&|ctx, request| with_call(request, |call| scope::read(ctx, call))),
    route(Sys, &[Write], "identity/oidc/scope/{name}", "Create or update a scope.")
        .with_payload(&|ctx, request, payload| with_call(request, |call| scope::write(ctx, call, payload))),
    route(Sys, &[Delete], "identity/oidc/scope/{name}", "Delete a scope.")
        .on(&|ctx, request| with_call(request, |call| scope::delete(ctx, call))),
    route(Sys, &[List], "identity/oidc/client", "List all OIDC clients.").on(&|ctx, _| client::list(ctx)),
    route(Sys, &[Read], "identity/oidc/client/{name}", "Read an OIDC client, with its secret.")
        .on(&|ctx, request| with_call(request, |call| client::read(ctx, call))),
    route(Sys, &[Write], "identity/oidc/client/{name}", "Create or update an OIDC client.")
        .with_payload(&|ctx, request, payload| with_call(request, |call| client::write(ctx, call, payload))),
    route(Sys, &[Delete], "identity/oidc/client/{name}", "Delete an OIDC client.")
        .on(&|ctx, request| with_call(request, |call| client::delete(ctx, call))),
    route(
        Sys,
        &[Write],
        "identity/import/oidc-client/{name}",
        "Create an OIDC client with a given ID and secret.",
    )
    .with_payload(&|ctx, request, payload| with_call(request, |call| client::import(ctx, call, payload)))
    .allow_unknown_fields()
    .sudo(),
    route(Sys, &[Write], "identity/import/oidc-key/{name}", "Create or update a key with given key pairs.")
        .with_payload(&|ctx, request, payload| {
            require_write(ctx, request, format!("identity/oidc/key/{}", request.captured))?;
            with_call(request, |call| key_import::import(ctx, call, payload))
        })
        .allow_unknown_fields()
        .sudo(),
    route(
        Sys,
        &[Read],
        "identity/oidc/provider/{path}/.well-known/openid-configuration",
        "Return an OIDC provider's discovery document.",
    )
    .anonymous(&|ctx, decision| public(ctx, decision, |ctx, call, _| provider::discovery(ctx, call)))
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read],
        "identity/oidc/provider/{path}/.well-known/keys",
        "Return the public keys that verify an OIDC provider's tokens.",
    )
    .anonymous(&|ctx, decision| public(ctx, decision, |ctx, call, _| provider::keys(ctx, call)))
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read, Write],
        "identity/oidc/provider/{path}/authorize",
        "Issue an authorization code for an OIDC client.",
    )
    .with_payload(&|ctx, request, payload| {
        with_call(request, |call| authorize::authorize(ctx, call, payload))
    })
    .allow_unknown_fields()
    .parameters(&[AuthorizationRequest::FIELDS])
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read],
        "identity/oidc/provider/{path}/check",
        "Check an authorization request before the user logs in.",
    )
    .anonymous(&|ctx, decision| public(ctx, decision, authorize::check))
    .parameters(&[AuthorizationRequest::FIELDS, Prompt::FIELDS])
    .shape(Shape::Bare),
    route(Sys, &[Write], "identity/oidc/provider/{path}/token", "Exchange an authorization code for tokens.")
        .anonymous_with_payload(&exchange_code)
        .allow_unknown_fields()
        .shape(Shape::Bare),
    route(
        Sys,
        &[Read, Write],
        "identity/oidc/provider/{path}/userinfo",
        "Return the user's claims for an access token.",
    )
    .anonymous(&|ctx, decision| public(ctx, decision, |ctx, call, _| user_info::user_info(ctx, call)))
    .shape(Shape::Bare),
    route(Sys, &[List], "identity/oidc/provider", "List all OIDC providers.")
        .on(&|ctx, request| with_call(request, |call| provider::list(ctx, call, request.fields)))
        .parameters(&[ProviderFilter::FIELDS, PAGE]),
    route(Sys, &[Read], "identity/oidc/provider/{name}", "Read an OIDC provider.")
        .on(&|ctx, request| with_call(request, |call| provider::read(ctx, call))),
    route(Sys, &[Write], "identity/oidc/provider/{name}", "Create or update an OIDC provider.").with_payload(
        &|ctx, request, payload| with_call(request, |call| provider::write(ctx, call, payload)),
    ),
    route(Sys, &[Delete], "identity/oidc/provider/{name}", "Delete an OIDC provider.")
        .on(&|ctx, request| with_call(request, |call| provider::delete(ctx, call))),
];

fn with_call<R>(request: &Permitted<'_>, handler: impl FnOnce(&OidcCall<'_>) -> R) -> R {
    describe_call(request.decision, Some(request.caller), handler)
}

/// Handles a route that needs no token, for services that have none or that authenticate in another way.
/// `handler` also gets the fields of the query, or of the body of a write.
fn public<T, R: Into<Plan<T>>>(
    ctx: &mut Context<'_>,
    decision: &Decision<'_>,
    handler: impl FnOnce(&mut Context<'_>, &OidcCall<'_>, &Map<String, Value>) -> Result<R, Error>,
) -> Result<Decided<T>, Failure> {
    decision.admit_anonymous(ctx)?;
    decision.with_fields(ctx, false, |ctx, fields| {
        let planned = describe_call(decision, None, |call| handler(ctx, call, fields))?;
        Ok(Decided::new(planned.into(), decision.route.shape))
    })
}

fn exchange_code(
    ctx: &mut Context<'_>,
    decision: &Decision<'_>,
    body: LazyPayload<'_, TokenRequest>,
) -> Result<Decided<TokenResponse>, Failure> {
    decision.admit_anonymous(ctx)?;
    decision.with_payload(ctx, body, |ctx, payload| {
        let plan = describe_call(decision, None, |call| exchange::exchange(ctx, call, payload))?;
        Ok(Decided::new(plan, decision.route.shape))
    })
}

/// Calls `handler` with what the provider needs to know of the request, its caller and this node.
fn describe_call<R>(
    decision: &Decision<'_>,
    caller: Option<&Identified>,
    handler: impl FnOnce(&OidcCall<'_>) -> R,
) -> R {
    let own = decision.cluster.node(decision.cluster.node_id);
    // Every token has the rule for `authorize` from `default`. A narrow one must not log in elsewhere as its owner.
    let is_authorization = decision.route.pattern.ends_with("/authorize");
    let caller = caller.filter(|caller| !(is_authorization && caller.entry.limits.has_ceiling()));
    let call = OidcCall {
        captured: decision.captured(),
        address: own.as_ref().map_or("", |node| node.api_addr.trim_end_matches('/')),
        entity_id: caller.map_or("", |caller| caller.entry.entity_id.as_str()),
        logged_in_ms: caller.map_or(0, |caller| caller.entry.created_ms),
        client: decision.call.headers.client.as_ref().and_then(|client| client.expose().split_once(':')),
        bearer: decision.call.token().ok(),
    };
    handler(&call)
}
