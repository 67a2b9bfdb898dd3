//! Tokens, auth mounts and response wrapping.

use conclave_access::token_api::TokenRequest as T;
use conclave_access::wrapping::WrappingRequest;
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};

use super::super::{Action, AuthMountRequest, Route, Scope};
use super::{open, token};

const fn of(
    request: T,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Token(request), operations, pattern, Scope::Replicated, summary)
}

const fn mount(
    request: AuthMountRequest,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::AuthMount(request), operations, pattern, Scope::Replicated, summary)
}

const fn wrapping(
    request: WrappingRequest,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Wrapping(request), operations, pattern, Scope::Replicated, summary)
}

pub(super) const ROUTES: &[Route] = &[
    of(T::Accessors, &[List], "auth/token/accessors", "List the accessors of all tokens.").with_sudo(),
    of(
        T::CreateOrphan,
        &[Write],
        "auth/token/create-orphan",
        "Create an orphan token, which is not revoked with the caller's token.",
    ),
    of(T::Create, &[Write], "auth/token/create", "Create a token."),
    of(T::LookupSelf, &[Read, Write], "auth/token/lookup-self", "Look up the caller's own token."),
    of(T::LookupAccessor, &[Write], "auth/token/lookup-accessor", "Look up the token with this accessor."),
    of(T::Lookup, &[Read, Write], "auth/token/lookup", "Look up a token."),
    of(T::RenewSelf, &[Write], "auth/token/renew-self", "Renew the caller's own token."),
    of(T::RenewAccessor, &[Write], "auth/token/renew-accessor", "Renew the token with this accessor."),
    of(T::Renew, &[Write], "auth/token/renew", "Renew a token."),
    of(
        T::RevokeSelf,
        &[Write],
        "auth/token/revoke-self",
        "Revoke the caller's own token and all its child tokens.",
    ),
    of(
        T::RevokeAccessor,
        &[Write],
        "auth/token/revoke-accessor",
        "Revoke the token with this accessor and all its child tokens.",
    ),
    of(T::RevokeOrphan, &[Write], "auth/token/revoke-orphan", "Revoke a token, but not its child tokens.")
        .with_sudo(),
    of(T::Revoke, &[Write], "auth/token/revoke", "Revoke a token and all its child tokens."),
    wrapping(
        WrappingRequest::Wrap,
        &[Write],
        "sys/wrapping/wrap",
        "Wrap the request's data under a single-use token.",
    ),
    wrapping(WrappingRequest::Unwrap, &[Write], "sys/wrapping/unwrap", "Return a wrapped response, once."),
    wrapping(
        WrappingRequest::Rewrap,
        &[Write],
        "sys/wrapping/rewrap",
        "Move a wrapped response to a new single-use token.",
    ),
    // The wrapping token itself authorizes its lookup.
    open(
        Action::Wrapping(WrappingRequest::Lookup),
        &[Read, Write],
        "sys/wrapping/lookup",
        Scope::Replicated,
        "Look up the properties of a wrapping token.",
    ),
    mount(AuthMountRequest::List, &[Read], "sys/auth", "List all auth mounts."),
    mount(AuthMountRequest::ReadTune, &[Read], "sys/auth/*/tune", "Read an auth mount's settings.")
        .with_sudo(),
    mount(AuthMountRequest::Tune, &[Write], "sys/auth/*/tune", "Change an auth mount's settings.")
        .with_sudo(),
    mount(AuthMountRequest::Read, &[Read], "sys/auth/*", "Read an auth mount.").with_sudo(),
    mount(AuthMountRequest::Enable, &[Write], "sys/auth/*", "Enable a login method at a path.").with_sudo(),
    mount(
        AuthMountRequest::Disable,
        &[Delete],
        "sys/auth/*",
        "Disable an auth mount and revoke all tokens that its logins issued.",
    )
    .with_sudo(),
    token(Action::LockedUsers, &[Read], "sys/locked-users", Scope::Replicated, "List all locked users."),
    token(
        Action::UnlockUser,
        &[Write],
        "sys/locked-users/*",
        Scope::Replicated,
        "Unlock a user: MOUNT_ACCESSOR/unlock/NAME.",
    )
    .in_lower_case(),
    of(T::CreateByRole, &[Write], "auth/token/create/:id", "Create a token with a token role."),
    of(T::Tidy, &[Write], "auth/token/tidy", "Remove what is left of expired and revoked tokens."),
    of(T::RoleList, &[List], "auth/token/roles", "List all token roles."),
    of(T::RoleRead, &[Read], "auth/token/roles/:id", "Read a token role."),
    of(T::RoleWrite, &[Write], "auth/token/roles/:id", "Create or update a token role."),
    of(T::RoleDelete, &[Delete], "auth/token/roles/:id", "Delete a token role."),
];
