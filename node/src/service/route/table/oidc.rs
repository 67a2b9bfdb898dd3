//! Identity tokens, and the OIDC providers through which people log in to other services.

use conclave_access::identity::oidc::{Named, OidcRequest as O, Verb};
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};

use super::super::{Action, Route, Scope};
use super::{open, token};

const fn of(
    request: O,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Oidc(request), operations, pattern, Scope::Replicated, summary)
}

/// For services that have no token, or that authenticate in another way.
const fn public(
    request: O,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    open(Action::Oidc(request), operations, pattern, Scope::Replicated, summary)
}

const fn named(
    of: Named,
    verb: Verb,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    self::of(O::Named(of, verb), operations, pattern, summary)
}

pub(super) const ROUTES: &[Route] = &[
    of(O::ConfigRead, &[Read], "identity/oidc/config", "Read the issuer of identity tokens."),
    of(O::ConfigWrite, &[Write], "identity/oidc/config", "Configure the issuer of identity tokens."),
    public(
        O::Discovery,
        &[Read],
        "identity/oidc/.well-known/openid-configuration",
        "Return the OpenID discovery document for identity tokens.",
    ),
    public(
        O::Keys,
        &[Read],
        "identity/oidc/.well-known/keys",
        "Return the public keys that verify identity tokens.",
    ),
    of(O::Token, &[Read], "identity/oidc/token/:name", "Issue a signed identity token for the caller."),
    of(O::Introspect, &[Write], "identity/oidc/introspect", "Check whether an identity token is valid."),
    of(O::KeyRotate, &[Write], "identity/oidc/key/*/rotate", "Rotate a signing key."),
    named(Named::Key, Verb::List, &[List], "identity/oidc/key", "List all signing keys."),
    named(Named::Key, Verb::Read, &[Read], "identity/oidc/key/:name", "Read a signing key."),
    named(Named::Key, Verb::Write, &[Write], "identity/oidc/key/:name", "Create or update a signing key."),
    named(Named::Key, Verb::Delete, &[Delete], "identity/oidc/key/:name", "Delete a signing key."),
    named(Named::Role, Verb::List, &[List], "identity/oidc/role", "List all identity token roles."),
    named(Named::Role, Verb::Read, &[Read], "identity/oidc/role/:name", "Read an identity token role."),
    named(
        Named::Role,
        Verb::Write,
        &[Write],
        "identity/oidc/role/:name",
        "Create or update an identity token role.",
    ),
    named(Named::Role, Verb::Delete, &[Delete], "identity/oidc/role/:name", "Delete an identity token role."),
    named(Named::Assignment, Verb::List, &[List], "identity/oidc/assignment", "List all assignments."),
    named(Named::Assignment, Verb::Read, &[Read], "identity/oidc/assignment/:name", "Read an assignment."),
    named(
        Named::Assignment,
        Verb::Write,
        &[Write],
        "identity/oidc/assignment/:name",
        "Create or update an assignment.",
    ),
    named(
        Named::Assignment,
        Verb::Delete,
        &[Delete],
        "identity/oidc/assignment/:name",
        "Delete an assignment.",
    ),
    named(Named::Scope, Verb::List, &[List], "identity/oidc/scope", "List all scopes."),
    named(Named::Scope, Verb::Read, &[Read], "identity/oidc/scope/:name", "Read a scope."),
    named(Named::Scope, Verb::Write, &[Write], "identity/oidc/scope/:name", "Create or update a scope."),
    named(Named::Scope, Verb::Delete, &[Delete], "identity/oidc/scope/:name", "Delete a scope."),
    named(Named::Client, Verb::List, &[List], "identity/oidc/client", "List all OIDC clients."),
    named(
        Named::Client,
        Verb::Read,
        &[Read],
        "identity/oidc/client/:name",
        "Read an OIDC client, with its secret.",
    ),
    named(
        Named::Client,
        Verb::Write,
        &[Write],
        "identity/oidc/client/:name",
        "Create or update an OIDC client.",
    ),
    named(Named::Client, Verb::Delete, &[Delete], "identity/oidc/client/:name", "Delete an OIDC client."),
    of(
        O::ClientImport,
        &[Write],
        "identity/import/oidc-client/:name",
        "Create an OIDC client with a given ID and secret.",
    )
    .with_sudo(),
    public(
        O::ProviderDiscovery,
        &[Read],
        "identity/oidc/provider/*/.well-known/openid-configuration",
        "Return an OIDC provider's discovery document.",
    ),
    public(
        O::ProviderKeys,
        &[Read],
        "identity/oidc/provider/*/.well-known/keys",
        "Return the public keys that verify an OIDC provider's tokens.",
    ),
    of(
        O::Authorize,
        &[Read, Write],
        "identity/oidc/provider/*/authorize",
        "Issue an authorization code for an OIDC client.",
    ),
    public(
        O::AuthorizeCheck,
        &[Read],
        "identity/oidc/provider/*/check",
        "Check an authorization request before the user logs in.",
    ),
    public(
        O::Exchange,
        &[Write],
        "identity/oidc/provider/*/token",
        "Exchange an authorization code for tokens.",
    ),
    public(
        O::UserInfo,
        &[Read, Write],
        "identity/oidc/provider/*/userinfo",
        "Return the user's claims for an access token.",
    ),
    named(Named::Provider, Verb::List, &[List], "identity/oidc/provider", "List all OIDC providers."),
    named(Named::Provider, Verb::Read, &[Read], "identity/oidc/provider/:name", "Read an OIDC provider."),
    named(
        Named::Provider,
        Verb::Write,
        &[Write],
        "identity/oidc/provider/:name",
        "Create or update an OIDC provider.",
    ),
    named(
        Named::Provider,
        Verb::Delete,
        &[Delete],
        "identity/oidc/provider/:name",
        "Delete an OIDC provider.",
    ),
];
