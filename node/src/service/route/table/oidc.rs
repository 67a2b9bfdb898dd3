//! Identity tokens, and the OIDC providers through which people log in to other services.

use conclave_access::identity::oidc::{self, Named, OidcCall, OidcRequest as O, SINCE_FORMAT, Verb};
use conclave_access::token::Identified;
use conclave_kernel::Operation::{Delete, List, Read, Write};
use conclave_kernel::backend::schema::{
    Field, PAGE, boolean, choice, duration, ignored, integer, object, objects, secret, text, texts, time,
};
use conclave_kernel::format::HISTORY;
use conclave_kernel::{Context, Error, Plan};
use serde_json::{Map, Value};

use super::super::Label::Sys;
use super::super::row::Format::{Any, Since};
use super::super::row::{Route, route};
use super::import_logins::require_write;
use crate::envelope::Shape;
use crate::failure::Failure;
use crate::service::decided::Decided;
use crate::service::plan::{Decision, Permitted};

pub(super) const ROUTES: &[Route] = &[
    route(Sys, &[Read], "identity/oidc/config", "Read the issuer of identity tokens.")
        .plan(Any, |ctx, request| oidc(ctx, request, O::ConfigRead)),
    route(Sys, &[Write], "identity/oidc/config", "Configure the issuer of identity tokens.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::ConfigWrite))
        .fields(&[ISSUER]),
    route(
        Sys,
        &[Read],
        "identity/oidc/.well-known/openid-configuration",
        "Return the OpenID discovery document for identity tokens.",
    )
    .anonymous(Any, |ctx, decision| public(ctx, decision, O::Discovery))
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read],
        "identity/oidc/.well-known/keys",
        "Return the public keys that verify identity tokens.",
    )
    .anonymous(Any, |ctx, decision| public(ctx, decision, O::Keys))
    .shape(Shape::Bare),
    route(Sys, &[Read], "identity/oidc/token/{name}", "Issue a signed identity token for the caller.")
        .plan(Any, |ctx, request| oidc(ctx, request, O::Token)),
    route(Sys, &[Write], "identity/oidc/introspect", "Check whether an identity token is valid.")
        .plan(Any, |ctx, request| oidc(ctx, request, O::Introspect))
        .unchecked_fields(&[INTROSPECTION])
        .shape(Shape::Bare),
    route(Sys, &[Write], "identity/oidc/key/{path}/rotate", "Rotate a signing key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::KeyRotate))
        .fields(&[ROTATION]),
    route(Sys, &[List], "identity/oidc/key", "List all signing keys.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Key, Verb::List))),
    route(Sys, &[Read], "identity/oidc/key/{name}", "Read a signing key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Key, Verb::Read))),
    route(Sys, &[Write], "identity/oidc/key/{name}", "Create or update a signing key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Key, Verb::Write)))
        .fields(&[KEY]),
    route(Sys, &[Delete], "identity/oidc/key/{name}", "Delete a signing key.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Key, Verb::Delete))),
    route(Sys, &[List], "identity/oidc/role", "List all identity token roles.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Role, Verb::List))),
    route(Sys, &[Read], "identity/oidc/role/{name}", "Read an identity token role.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Role, Verb::Read))),
    route(Sys, &[Write], "identity/oidc/role/{name}", "Create or update an identity token role.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Role, Verb::Write)))
        .fields(&[ROLE]),
    route(Sys, &[Delete], "identity/oidc/role/{name}", "Delete an identity token role.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Role, Verb::Delete))),
    route(Sys, &[List], "identity/oidc/assignment", "List all assignments.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            oidc(ctx, request, O::Named(Named::Assignment, Verb::List))
        }),
    route(Sys, &[Read], "identity/oidc/assignment/{name}", "Read an assignment.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            oidc(ctx, request, O::Named(Named::Assignment, Verb::Read))
        }),
    route(Sys, &[Write], "identity/oidc/assignment/{name}", "Create or update an assignment.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            oidc(ctx, request, O::Named(Named::Assignment, Verb::Write))
        })
        .fields(&[ASSIGNMENT]),
    route(Sys, &[Delete], "identity/oidc/assignment/{name}", "Delete an assignment.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            oidc(ctx, request, O::Named(Named::Assignment, Verb::Delete))
        }),
    route(Sys, &[List], "identity/oidc/scope", "List all scopes.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Scope, Verb::List))),
    route(Sys, &[Read], "identity/oidc/scope/{name}", "Read a scope.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Scope, Verb::Read))),
    route(Sys, &[Write], "identity/oidc/scope/{name}", "Create or update a scope.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Scope, Verb::Write)))
        .fields(&[SCOPE]),
    route(Sys, &[Delete], "identity/oidc/scope/{name}", "Delete a scope.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Scope, Verb::Delete))),
    route(Sys, &[List], "identity/oidc/client", "List all OIDC clients.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Client, Verb::List))),
    route(Sys, &[Read], "identity/oidc/client/{name}", "Read an OIDC client, with its secret.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Client, Verb::Read))),
    route(Sys, &[Write], "identity/oidc/client/{name}", "Create or update an OIDC client.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Client, Verb::Write)))
        .fields(&[CLIENT]),
    route(Sys, &[Delete], "identity/oidc/client/{name}", "Delete an OIDC client.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Client, Verb::Delete))),
    route(
        Sys,
        &[Write],
        "identity/import/oidc-client/{name}",
        "Create an OIDC client with a given ID and secret.",
    )
    .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::ClientImport))
    .unchecked_fields(&[IMPORTED_CLIENT, CLIENT])
    .sudo(),
    route(Sys, &[Write], "identity/import/oidc-key/{name}", "Create or update a key with given key pairs.")
        .plan(Since(HISTORY), |ctx, request| {
            require_write(ctx, request, format!("identity/oidc/key/{}", request.captured))?;
            oidc(ctx, request, O::KeyImport)
        })
        .unchecked_fields(&[IMPORTED_KEY, KEY])
        .sudo(),
    route(
        Sys,
        &[Read],
        "identity/oidc/provider/{path}/.well-known/openid-configuration",
        "Return an OIDC provider's discovery document.",
    )
    .anonymous(Any, |ctx, decision| public(ctx, decision, O::ProviderDiscovery))
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read],
        "identity/oidc/provider/{path}/.well-known/keys",
        "Return the public keys that verify an OIDC provider's tokens.",
    )
    .anonymous(Any, |ctx, decision| public(ctx, decision, O::ProviderKeys))
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read, Write],
        "identity/oidc/provider/{path}/authorize",
        "Issue an authorization code for an OIDC client.",
    )
    .plan(Any, |ctx, request| oidc(ctx, request, O::Authorize))
    .unchecked_fields(&[AUTHORIZATION])
    .parameters(&[AUTHORIZATION])
    .shape(Shape::Bare),
    route(
        Sys,
        &[Read],
        "identity/oidc/provider/{path}/check",
        "Check an authorization request before the user logs in.",
    )
    .anonymous(Any, |ctx, decision| public(ctx, decision, O::AuthorizeCheck))
    .parameters(&[AUTHORIZATION, PROMPT])
    .shape(Shape::Bare),
    route(Sys, &[Write], "identity/oidc/provider/{path}/token", "Exchange an authorization code for tokens.")
        .anonymous(Any, |ctx, decision| public(ctx, decision, O::Exchange))
        .unchecked_fields(&[EXCHANGE])
        .shape(Shape::Bare),
    route(
        Sys,
        &[Read, Write],
        "identity/oidc/provider/{path}/userinfo",
        "Return the user's claims for an access token.",
    )
    .anonymous(Any, |ctx, decision| public(ctx, decision, O::UserInfo))
    .no_fields()
    .shape(Shape::Bare),
    route(Sys, &[List], "identity/oidc/provider", "List all OIDC providers.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Provider, Verb::List)))
        .parameters(&[PROVIDER_FILTER, PAGE]),
    route(Sys, &[Read], "identity/oidc/provider/{name}", "Read an OIDC provider.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Provider, Verb::Read))),
    route(Sys, &[Write], "identity/oidc/provider/{name}", "Create or update an OIDC provider.")
        .plan(Since(SINCE_FORMAT), |ctx, request| oidc(ctx, request, O::Named(Named::Provider, Verb::Write)))
        .fields(&[ISSUER, PROVIDER]),
    route(Sys, &[Delete], "identity/oidc/provider/{name}", "Delete an OIDC provider.")
        .plan(Since(SINCE_FORMAT), |ctx, request| {
            oidc(ctx, request, O::Named(Named::Provider, Verb::Delete))
        }),
];

const ISSUER: &[Field] =
    &[text("issuer", "The URL with which the claim `iss` begins. Default: the node's API address.")];
const INTROSPECTION: &[Field] = &[
    secret("token", "The identity token to check.").required(),
    text("client_id", "Also require this audience."),
];
const KEY: &[Field] = &[
    choice("algorithm", "RS256 RS384 RS512 ES256 ES384 ES512 EdDSA", "How it signs. Default: `RS256`."),
    texts("allowed_client_ids", "The client IDs that may use the key, or `*` for all."),
    duration("rotation_period", "How often a new key pair takes over. Default: 24h."),
    duration("verification_ttl", "How long a replaced public key stays published. Default: 24h."),
    ignored("name"),
];
const ROTATION: &[Field] = &[
    duration("verification_ttl", "How long the replaced public key stays published. Default: the key's."),
    ignored("name"),
];
const ROLE: &[Field] = &[
    text("key", "The name of the signing key. A new role needs it."),
    text("client_id", "The audience of the tokens. Default: a random ID."),
    text("template", "Further claims, as JSON with identity templates."),
    duration("ttl", "The lifetime of the tokens. Default: 24h."),
    ignored("name"),
];
const ASSIGNMENT: &[Field] = &[
    texts("entity_ids", "The entities that may log in."),
    texts("group_ids", "The groups whose members may log in."),
    ignored("name"),
];
const SCOPE: &[Field] = &[
    text("description", "What the scope reveals."),
    text("template", "The claims that it adds, as JSON with identity templates."),
    ignored("name"),
];
const CLIENT: &[Field] = &[
    texts("redirect_uris", "The URLs to which users may be sent back."),
    texts("assignments", "The assignments that say who may log in, or `allow_all`."),
    text("key", "The name of the signing key, which cannot be changed. Default: `default`."),
    choice("client_type", "confidential public", "A public client has no secret. Default: `confidential`."),
    duration("id_token_ttl", "The lifetime of ID tokens. Default: 24h."),
    duration("access_token_ttl", "The lifetime of access tokens. Default: 24h."),
    boolean("authorization_code", "Allow the authorization code grant. Default: true."),
    boolean("client_credentials", "Allow the client credentials grant."),
    ignored("name"),
];
const IMPORTED_KEY: &[Field] = &[
    object("signing_key", "The key pair that signs, as a private JWK.").required(),
    object("next_signing_key", "The one that signs after the next rotation. Default: a new one."),
    objects("retired_keys", "Former keys, each with a public JWK as `key`, and `expire_at`."),
    time("next_rotation", "When the key is rotated. Default: after `rotation_period`."),
];
const IMPORTED_CLIENT: &[Field] = &[
    text("client_id", "The ID that the client had on another server.").required(),
    secret("client_secret", "Its secret there, unless it is a public client."),
];
const PROVIDER: &[Field] = &[
    texts("allowed_client_ids", "The clients that may use the provider, or `*` for all."),
    texts("scopes_supported", "The scopes that clients may ask for, beside `openid`."),
    ignored("name"),
];
const PROVIDER_FILTER: &[Field] =
    &[text("allowed_client_id", "List only the providers that this client may use.")];
const AUTHORIZATION: &[Field] = &[
    text("client_id", "The ID of the client.").required(),
    text("redirect_uri", "One of the client's `redirect_uris`.").required(),
    choice("response_type", "code", "What the client asks for.").required(),
    text("scope", "`openid` and further scopes, with spaces between them.").required(),
    text("state", "Returned to the client as it is."),
    text("nonce", "Put into the ID token as it is."),
    integer("max_age", "Require that the user logged in at most this many seconds ago."),
    text("code_challenge", "The challenge of PKCE. A public client needs it."),
    choice("code_challenge_method", "S256 plain", "How the challenge was made. Default: `plain`."),
];
const PROMPT: &[Field] = &[text("prompt", "As in OpenID Connect. `none` is answered with `login_required`.")];
const EXCHANGE: &[Field] = &[
    choice("grant_type", "authorization_code client_credentials", "What the client shows.").required(),
    secret("code", "The authorization code."),
    text("redirect_uri", "The URL for which the code was issued."),
    secret("code_verifier", "The verifier of PKCE, if the code has a challenge."),
    text("client_id", "The client's ID, unless it is in the `Authorization` header."),
    secret("client_secret", "The client's secret, unless it is in the `Authorization` header."),
    text("scope", "For client credentials: the scopes, with spaces between them."),
];

fn oidc(ctx: &mut Context<'_>, request: &Permitted<'_>, kind: O) -> Result<Plan, Error> {
    handle(ctx, request.decision, kind, Some(request.caller), request.fields)
}

/// For services that have no token, or that authenticate in another way.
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
