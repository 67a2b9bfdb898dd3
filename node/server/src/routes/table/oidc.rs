//! Identity tokens, and the OIDC providers through which people log in to other services.

use conclave_access::identity::oidc::{self, Named, OidcCall, OidcRequest as O, SINCE_FORMAT, Verb};
use conclave_access::token::Identified;
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::PAGE;
use conclave_kernel::format::HISTORY;
use conclave_kernel::{Context, Error, Plan};
use conclave_schema::list::KeysWithInfo;
use serde_json::{Map, Value};

use super::import_logins::require_write;
use crate::failure::Failure;
use crate::pipeline::decided::Decided;
use crate::pipeline::envelope::Shape;
use crate::pipeline::plan::{Decision, Permitted};
use crate::pipeline::route::Label::Sys;
use crate::pipeline::route::row::Format::{Any, Since};
use crate::pipeline::route::row::{Route, route};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "identity/oidc/config", "Read the issuer of identity tokens.")
        .plan(Any, |ctx, request| oidc(ctx, request, O::ConfigRead))
        .returns::<oidc::Config>(),
    route(Sys, &[Write], "identity/oidc/config", "Configure the issuer of identity tokens.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::ConfigWrite))
        .fields(&[oidc::IssuerRequest::FIELDS]),
    route(
        Sys,
        &[Read],
        "identity/oidc/.well-known/openid-configuration",
        "Return the OpenID discovery document for identity tokens.",
    )
    .legacy_anonymous(Any, |ctx, decision| public(ctx, decision, O::Discovery))
    .returns::<oidc::Discovery>()
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read],
        "identity/oidc/.well-known/keys",
        "Return the public keys that verify identity tokens.",
    )
    .legacy_anonymous(Any, |ctx, decision| public(ctx, decision, O::Keys))
    .returns::<oidc::KeySet>()
    .shape(Shape::Bare),
    route(Sys, &[Read], "identity/oidc/token/{name}", "Issue a signed identity token for the caller.")
        .plan(Any, |ctx, request| oidc(ctx, request, O::Token))
        .returns::<oidc::IdentityToken>(),
    route(Sys, &[Write], "identity/oidc/introspect", "Check whether an identity token is valid.")
        .plan(Any, |ctx, request| oidc(ctx, request, O::Introspect))
        .returns::<oidc::Introspection>()
        .unchecked_fields(&[oidc::IntrospectionRequest::FIELDS])
        .shape(Shape::Bare),
    route(Sys, &[Write], "identity/oidc/key/{path}/rotate", "Rotate a signing key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::KeyRotate))
        .fields(&[oidc::RotationRequest::FIELDS]),
    route(Sys, &[List], "identity/oidc/key", "List all signing keys.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Key, Verb::List))),
    route(Sys, &[Read], "identity/oidc/key/{name}", "Read a signing key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Key, Verb::Read)))
        .returns::<oidc::KeyResponse>(),
    route(Sys, &[Write], "identity/oidc/key/{name}", "Create or update a signing key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Key, Verb::Write)))
        .fields(&[oidc::KeyRequest::FIELDS]),
    route(Sys, &[Delete], "identity/oidc/key/{name}", "Delete a signing key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Key, Verb::Delete))),
    route(Sys, &[List], "identity/oidc/role", "List all identity token roles.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Role, Verb::List))),
    route(Sys, &[Read], "identity/oidc/role/{name}", "Read an identity token role.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Role, Verb::Read)))
        .returns::<oidc::Role>(),
    route(Sys, &[Write], "identity/oidc/role/{name}", "Create or update an identity token role.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Role, Verb::Write)))
        .fields(&[oidc::RoleRequest::FIELDS]),
    route(Sys, &[Delete], "identity/oidc/role/{name}", "Delete an identity token role.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Role, Verb::Delete))),
    route(Sys, &[List], "identity/oidc/assignment", "List all assignments.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            oidc(ctx, request, O::Named(Named::Assignment, Verb::List))
        }),
    route(Sys, &[Read], "identity/oidc/assignment/{name}", "Read an assignment.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Assignment, Verb::Read)))
        .returns::<oidc::Assignment>(),
    route(Sys, &[Write], "identity/oidc/assignment/{name}", "Create or update an assignment.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            oidc(ctx, request, O::Named(Named::Assignment, Verb::Write))
        })
        .fields(&[oidc::Assignment::FIELDS]),
    route(Sys, &[Delete], "identity/oidc/assignment/{name}", "Delete an assignment.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            oidc(ctx, request, O::Named(Named::Assignment, Verb::Delete))
        }),
    route(Sys, &[List], "identity/oidc/scope", "List all scopes.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Scope, Verb::List))),
    route(Sys, &[Read], "identity/oidc/scope/{name}", "Read a scope.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Scope, Verb::Read)))
        .returns::<oidc::Scope>(),
    route(Sys, &[Write], "identity/oidc/scope/{name}", "Create or update a scope.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Scope, Verb::Write)))
        .fields(&[oidc::ScopeRequest::FIELDS]),
    route(Sys, &[Delete], "identity/oidc/scope/{name}", "Delete a scope.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Scope, Verb::Delete))),
    route(Sys, &[List], "identity/oidc/client", "List all OIDC clients.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Client, Verb::List)))
        .returns::<KeysWithInfo<oidc::ClientResponse>>(),
    route(Sys, &[Read], "identity/oidc/client/{name}", "Read an OIDC client, with its secret.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Client, Verb::Read)))
        .returns::<oidc::ClientResponse>(),
    route(Sys, &[Write], "identity/oidc/client/{name}", "Create or update an OIDC client.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Client, Verb::Write)))
        .fields(&[oidc::ClientRequest::FIELDS]),
    route(Sys, &[Delete], "identity/oidc/client/{name}", "Delete an OIDC client.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Client, Verb::Delete))),
    route(
        Sys,
        &[Write],
        "identity/import/oidc-client/{name}",
        "Create an OIDC client with a given ID and secret.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::ClientImport))
    .unchecked_fields(&[oidc::ImportedCredentials::FIELDS, oidc::ClientRequest::FIELDS])
    .sudo(),
    route(Sys, &[Write], "identity/import/oidc-key/{name}", "Create or update a key with given key pairs.")
        .plan(Since(HISTORY), |ctx, request| {
            require_write(ctx, request, format!("identity/oidc/key/{}", request.captured))?;
            oidc(ctx, request, O::KeyImport)
        })
        .unchecked_fields(&[oidc::ImportedPairs::FIELDS, oidc::KeyRequest::FIELDS])
        .sudo(),
    route(
        Sys,
        &[Read],
        "identity/oidc/provider/{path}/.well-known/openid-configuration",
        "Return an OIDC provider's discovery document.",
    )
    .legacy_anonymous(Any, |ctx, decision| public(ctx, decision, O::ProviderDiscovery))
    .returns::<oidc::ProviderDiscovery>()
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read],
        "identity/oidc/provider/{path}/.well-known/keys",
        "Return the public keys that verify an OIDC provider's tokens.",
    )
    .legacy_anonymous(Any, |ctx, decision| public(ctx, decision, O::ProviderKeys))
    .returns::<oidc::KeySet>()
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read, Write],
        "identity/oidc/provider/{path}/authorize",
        "Issue an authorization code for an OIDC client.",
    )
    .plan(Any, |ctx, request| oidc(ctx, request, O::Authorize))
    .returns::<oidc::Authorization>()
    .unchecked_fields(&[oidc::AuthorizationRequest::FIELDS])
    .parameters(&[oidc::AuthorizationRequest::FIELDS])
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read],
        "identity/oidc/provider/{path}/check",
        "Check an authorization request before the user logs in.",
    )
    .legacy_anonymous(Any, |ctx, decision| public(ctx, decision, O::AuthorizeCheck))
    .returns::<oidc::AuthorizationCheck>()
    .parameters(&[oidc::AuthorizationRequest::FIELDS, oidc::Prompt::FIELDS])
    .shape(Shape::Bare),
    route(Sys, &[Write], "identity/oidc/provider/{path}/token", "Exchange an authorization code for tokens.")
        .legacy_anonymous(Any, |ctx, decision| public(ctx, decision, O::Exchange))
        .returns::<oidc::TokenResponse>()
        .unchecked_fields(&[oidc::TokenRequest::FIELDS])
        .shape(Shape::Bare),
    route(
        Sys,
        &[Read, Write],
        "identity/oidc/provider/{path}/userinfo",
        "Return the user's claims for an access token.",
    )
    .legacy_anonymous(Any, |ctx, decision| public(ctx, decision, O::UserInfo))
    .returns::<oidc::UserInfo>()
    .no_fields()
    .shape(Shape::Bare),
    route(Sys, &[List], "identity/oidc/provider", "List all OIDC providers.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Provider, Verb::List)))
        .returns::<KeysWithInfo<oidc::Provider>>()
        .parameters(&[oidc::ProviderFilter::FIELDS, PAGE]),
    route(Sys, &[Read], "identity/oidc/provider/{name}", "Read an OIDC provider.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Provider, Verb::Read)))
        .returns::<oidc::Provider>(),
    route(Sys, &[Write], "identity/oidc/provider/{name}", "Create or update an OIDC provider.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Provider, Verb::Write)))
        .fields(&[oidc::IssuerRequest::FIELDS, oidc::ProviderRequest::FIELDS]),
    route(Sys, &[Delete], "identity/oidc/provider/{name}", "Delete an OIDC provider.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            oidc(ctx, request, O::Named(Named::Provider, Verb::Delete))
        }),
];

fn oidc(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: O) -> Result<Plan, Error> {
    handle(ctx, request.decision, kind, Some(request.caller), request.fields)
}

/// Handles a route that needs no token, for services that have none or that authenticate in another way.
fn public(ctx: &mut Context<'_>, decision: &Decision<'_>, kind: O) -> Result<Decided, Failure> {
    decision.admit_anonymous(ctx)?;
    decision.with_fields(ctx, false, |ctx, fields| {
        Ok(Decided::new(handle(ctx, decision, kind, None, fields)?, decision.route.shape))
    })
}

fn handle(
    ctx: &mut Context<'_>,
    decision: &Decision<'_>,
    kind: O,
    caller: Option<&Identified>,
    body: &Map<String, Value>,
) -> Result<Plan, Error> {
    let own = decision.cluster.node(decision.cluster.node_id);
    let call = OidcCall {
        captured: decision.captured(),
        body,
        address: own.as_ref().map_or("", |node| node.api_addr.trim_end_matches('/')),
        entity_id: caller.map_or("", |caller| caller.entry.entity_id.as_str()),
        logged_in_ms: caller.map_or(0, |caller| caller.entry.created_ms),
        client: decision.call.headers.client.as_ref().and_then(|client| client.expose().split_once(':')),
        bearer: decision.call.token().ok(),
    };
    oidc::handle(ctx, kind, &call)
}
