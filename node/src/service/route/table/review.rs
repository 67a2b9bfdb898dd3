//! Access reviews, the tokens of a user or role, and offboarding.

use conclave_access::review::ReviewRequest as R;
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Read, Write};

use super::super::{Action, Route, Scope};
use super::token;

const fn of(
    request: R,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Review(request), operations, pattern, Scope::Replicated, summary).scanning()
}

pub(super) const ROUTES: &[Route] = &[
    of(
        R::Who,
        &[Read],
        "sys/access/who/*",
        "List the users, roles, groups, entities and tokens that may reach a path, and by which rules.",
    ),
    of(R::Of, &[Read], "sys/access/of/*", "List all that a user, role, group or entity may reach.")
        .in_lower_case(),
    of(
        R::DryRun,
        &[Write],
        "sys/policies/dry-run/*",
        "List who would gain and who would lose what, if a policy had this text. Nothing is written.",
    )
    .in_lower_case(),
    of(R::SearchTokens, &[Read], "auth/token/search", "List all tokens, or those of a user, role or entity.")
        .with_sudo(),
    of(
        R::RevokeTokens,
        &[Write],
        "auth/token/revoke-matching",
        "Revoke a batch of the tokens of a user, role or entity, with their child tokens.",
    )
    .with_sudo(),
    of(
        R::Offboard,
        &[Write],
        "identity/offboard/*",
        "End a person's logins, tokens, leases, second factors and entity, and list the secrets that they could read.",
    )
    .with_sudo()
    .in_lower_case(),
];
