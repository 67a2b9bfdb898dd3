//! The rows. Within a table the first match wins, so a longer pattern stands before a shorter one. No two
//! tables overlap.

mod auth;
mod backup;
mod changes;
mod cloud_api;
mod cluster;
mod engine_import;
mod history;
mod hold;
mod identity;
mod import;
mod import_logins;
mod invitations;
mod keys;
mod lease;
mod lost;
mod mfa;
mod mounts;
mod node;
mod oidc;
mod oversight;
mod policy;
mod projects;
mod receivers;
mod requests;
mod review;
mod secrets;
mod teams;

use conclave_kernel::backend::schema::{Field, text};

pub(super) use self::mounts::{ENGINE, LOGIN_METHOD};
use super::Route;

/// All routes of `sys`, `auth` and `identity`.
pub fn routes() -> impl Iterator<Item = &'static Route> {
    static TABLES: &[&[Route]] = &[
        node::ROUTES,
        cluster::ROUTES,
        backup::ROUTES,
        lost::ROUTES,
        cloud_api::ROUTES,
        engine_import::ROUTES,
        history::ROUTES,
        hold::ROUTES,
        import::ROUTES,
        mounts::ROUTES,
        keys::ROUTES,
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
        invitations::ROUTES,
        receivers::ROUTES,
        requests::ROUTES,
        changes::ROUTES,
    ];
    TABLES.iter().copied().flatten()
}

/// The field by which a client continues a change that is made in batches.
const CURSOR: &[Field] = &[text("after", "For the next batch: the value of `next` in the previous answer.")];
