//! Login MFA: methods, TOTP secrets, enforcements, and completing a login.

use conclave_access::mfa::MfaRequest as M;
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};

use super::super::{Action, Route, Scope};
use super::{open, token};

const fn of(
    request: M,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::Mfa(request), operations, pattern, Scope::Replicated, summary)
}

pub(super) const ROUTES: &[Route] = &[
    // The ID of the pending login and the passcodes authorize this request.
    open(
        Action::MfaValidate,
        &[Write],
        "sys/mfa/validate",
        Scope::Replicated,
        "Complete a login with the passcodes of its other factors.",
    ),
    of(
        M::Generate,
        &[Write],
        "identity/mfa/method/totp/generate",
        "Generate a TOTP secret for the caller's own device.",
    ),
    of(
        M::AdminGenerate,
        &[Write],
        "identity/mfa/method/totp/admin-generate",
        "Generate a TOTP secret for an entity's device.",
    ),
    of(
        M::AdminDestroy,
        &[Write],
        "identity/mfa/method/totp/admin-destroy",
        "Delete an entity's TOTP secret.",
    ),
    of(M::TotpList, &[List], "identity/mfa/method/totp", "List all TOTP methods."),
    of(M::TotpCreate, &[Write], "identity/mfa/method/totp", "Create a TOTP method."),
    of(M::TotpRead, &[Read], "identity/mfa/method/totp/:id", "Read a TOTP method."),
    of(M::TotpWrite, &[Write], "identity/mfa/method/totp/:id", "Update a TOTP method."),
    of(M::TotpDelete, &[Delete], "identity/mfa/method/totp/:id", "Delete a TOTP method."),
    of(M::MethodList, &[List], "identity/mfa/method", "List all MFA methods."),
    of(M::MethodRead, &[Read], "identity/mfa/method/:id", "Read an MFA method."),
    of(M::EnforcementList, &[List], "identity/mfa/login-enforcement", "List all login enforcements."),
    of(M::EnforcementRead, &[Read], "identity/mfa/login-enforcement/:id", "Read a login enforcement."),
    of(
        M::EnforcementWrite,
        &[Write],
        "identity/mfa/login-enforcement/:id",
        "Create or update a login enforcement.",
    ),
    of(M::EnforcementDelete, &[Delete], "identity/mfa/login-enforcement/:id", "Delete a login enforcement."),
];
