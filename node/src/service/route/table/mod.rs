//! The rows. Within a table the first match wins, so a longer pattern stands before a shorter one. No two
//! tables overlap.

mod auth;
mod backup;
mod cloud_api;
mod hold;
mod identity;
mod keys;
mod lease;
mod mfa;
mod mounts;
mod node;
mod oidc;
mod oversight;
mod policy;
mod review;
mod secrets;

use conclave_kernel::Operation;

use super::{Action, Route, Scope, Sent};

/// All routes of `sys`, `auth` and `identity`.
pub fn routes() -> impl Iterator<Item = &'static Route> {
    const TABLES: &[&[Route]] = &[
        node::ROUTES,
        backup::ROUTES,
        cloud_api::ROUTES,
        hold::ROUTES,
        mounts::ROUTES,
        keys::ROUTES,
        auth::ROUTES,
        policy::ROUTES,
        review::ROUTES,
        identity::ROUTES,
        mfa::ROUTES,
        oidc::ROUTES,
        oversight::ROUTES,
        lease::ROUTES,
        secrets::ROUTES,
    ];
    TABLES.iter().copied().flatten()
}

const fn open(
    action: Action,
    operations: &'static [Operation],
    pattern: &'static str,
    scope: Scope,
    summary: &'static str,
) -> Route {
    let when_sealed = matches!(scope, Scope::Node);
    Route { open: true, when_sealed, ..token(action, operations, pattern, scope, summary) }
}

pub(super) const fn token(
    action: Action,
    operations: &'static [Operation],
    pattern: &'static str,
    scope: Scope,
    summary: &'static str,
) -> Route {
    Route {
        action,
        operations,
        pattern,
        fixed_bytes: fixed_bytes(pattern),
        open: false,
        sudo: false,
        sends: Sent::Fields,
        lower_case: false,
        when_sealed: false,
        recorded: true,
        scans: false,
        scope,
        summary,
    }
}

const fn fixed_bytes(pattern: &str) -> usize {
    let (pattern, mut at) = (pattern.as_bytes(), 0);
    while at < pattern.len() && pattern[at] != b'*' && pattern[at] != b':' {
        at += 1;
    }
    at
}

impl Route {
    const fn with_sudo(self) -> Self {
        Self { sudo: true, ..self }
    }

    const fn scanning(self) -> Self {
        Self { scans: true, ..self }
    }

    const fn taking_upload(self) -> Self {
        Self { sends: Sent::Upload, ..self }
    }

    const fn in_lower_case(self) -> Self {
        Self { lower_case: true, ..self }
    }

    const fn unrecorded(self) -> Self {
        Self { recorded: false, ..self }
    }
}
