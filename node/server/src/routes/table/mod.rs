//! The table of all rows, and the rows that belong to no subject. A subject has its rows in
//! `SUBJECT/routes/table.rs`.
//!
//! Within a list of rows the first match wins, so a longer pattern stands before a shorter one. No two lists
//! overlap.
//!
//! To add a route:
//!
//! 1. Declare its structs as for an engine's endpoint. Write the handler in the rules if the replicated state
//!    is all that it needs, and else in its subject's `routes/` or in the server's.
//! 2. Add a row, as `pipeline/route/row.rs` describes. A new list of rows also needs its line in this file.
//! 3. If Vault lacks the path but has one with the same effect, add both to `policy/own_routes.rs` of the
//!    crate `access`. In either case, note the decision in `denials.txt`.
//! 4. `tests.rs` lists each route that needs `sudo`, needs no token or no policy, is answered while sealed,
//!    or is not audited: add yours there. `routes/openapi/tests.rs` fails if a field has no help, or a read
//!    has no response.

mod auth;
mod changes;
mod cloud_api;
#[cfg(test)]
mod denial_tests;
mod engine_import;
mod history;
mod hold;
mod identity;
mod import;
mod import_logins;
mod invitations;
mod lease;
mod mfa;
mod mounts;
mod narrow_tokens;
mod node;
mod oidc;
mod oversight;
mod policy;
mod projects;
mod receivers;
mod requests;
mod restarts;
mod review;
mod secrets;
mod syncs;
mod teams;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use self::mounts::{ENGINE, LOGIN_METHOD};
use crate::pipeline::route::{Route, Table};
use crate::telemetry::routes::metrics;

/// All routes of the server.
pub static TABLE: LazyLock<Table> = LazyLock::new(|| {
    Table::new(ROWS, &ENGINE, &LOGIN_METHOD, |service, lookup, call| {
        Box::pin(metrics::answer(service, lookup, call))
    })
});

/// The rows of `sys`, `auth` and `identity`.
static ROWS: &[&[Route]] = &[
    node::ROUTES,
    crate::doctor::routes::table::ROUTES,
    crate::telemetry::routes::table::ROUTES,
    crate::membership::routes::table::ROUTES,
    crate::backup::routes::table::ROUTES,
    crate::recovery::routes::table::ROUTES,
    cloud_api::ROUTES,
    engine_import::ROUTES,
    history::ROUTES,
    hold::ROUTES,
    import::ROUTES,
    mounts::ROUTES,
    crate::seal::routes::table::ROUTES,
    auth::ROUTES,
    policy::ROUTES,
    review::ROUTES,
    identity::ROUTES,
    import_logins::ROUTES,
    mfa::ROUTES,
    oidc::ROUTES,
    oversight::ROUTES,
    lease::ROUTES,
    secrets::ROUTES,
    projects::ROUTES,
    teams::ROUTES,
    narrow_tokens::ROUTES,
    invitations::ROUTES,
    receivers::ROUTES,
    syncs::ROUTES,
    requests::ROUTES,
    restarts::ROUTES,
    changes::ROUTES,
];
