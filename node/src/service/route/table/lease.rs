//! Leases.

use conclave_core::lease::LeaseRequest as L;
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{List, Read, Write};

use super::super::{Action, Route, Scope};
use super::token;

const fn of(
    request: L,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Lease(request), operations, pattern, Scope::Replicated, summary)
}

const LIST: &str = "List the leases and lease prefixes below a path.";
const RENEW: &str = "Renew a lease.";
const REVOKE: &str = "Revoke a lease.";

pub(super) const ROUTES: &[Route] = &[
    of(L::Lookup, &[Write], "sys/leases/lookup", "Look up a lease."),
    of(L::List, &[List], "sys/leases/lookup", LIST).with_sudo(),
    of(L::List, &[List], "sys/leases/lookup/*", LIST).with_sudo(),
    of(L::Renew, &[Write], "sys/leases/renew", RENEW),
    of(L::Renew, &[Write], "sys/leases/renew/*", RENEW),
    of(L::Revoke, &[Write], "sys/leases/revoke", REVOKE),
    of(L::Revoke, &[Write], "sys/leases/revoke/*", REVOKE),
    of(L::RevokePrefix, &[Write], "sys/leases/revoke-prefix/*", "Revoke all leases below a path.")
        .with_sudo(),
    of(
        L::RevokeForce,
        &[Write],
        "sys/leases/revoke-force/*",
        "Revoke all leases below a path, and ignore errors.",
    )
    .with_sudo(),
    of(L::Count, &[Read], "sys/leases/count", "Count the leases."),
    of(L::Irrevocable, &[Read], "sys/leases", "List the leases that could not be revoked.").with_sudo(),
    of(
        L::Failing,
        &[Read],
        "sys/failing",
        "List the revocations and rotations that keep failing in other systems.",
    )
    .with_sudo(),
    of(L::Tidy, &[Write], "sys/leases/tidy", "Remove what is left of expired and revoked tokens."),
];
