//! Policies, and the permissions that they give a caller.

use conclave_access::policy::api::{Form, PolicyRequest};
use conclave_access::policy::password_api::PasswordRequest;
use conclave_access::rights::RightsRequest;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};

use super::super::{Action, Route, Scope};
use super::token;

pub(super) const ROUTES: &[Route] = &[
    token(
        Action::Policy(PolicyRequest::List, Form::Policies),
        &[List],
        "sys/policies/acl",
        Scope::Replicated,
        "List all policies.",
    ),
    token(
        Action::Policy(PolicyRequest::Read, Form::Policies),
        &[Read],
        "sys/policies/acl/*",
        Scope::Replicated,
        "Read a policy.",
    )
    .in_lower_case(),
    token(
        Action::Policy(PolicyRequest::Write, Form::Policies),
        &[Write],
        "sys/policies/acl/*",
        Scope::Replicated,
        "Create or update a policy.",
    )
    .in_lower_case(),
    token(
        Action::Policy(PolicyRequest::Delete, Form::Policies),
        &[Delete],
        "sys/policies/acl/*",
        Scope::Replicated,
        "Delete a policy.",
    )
    .in_lower_case(),
    token(
        Action::Policy(PolicyRequest::List, Form::Policy),
        &[Read, List],
        "sys/policy",
        Scope::Replicated,
        "List all policies.",
    ),
    token(
        Action::Policy(PolicyRequest::Read, Form::Policy),
        &[Read],
        "sys/policy/*",
        Scope::Replicated,
        "Read a policy.",
    )
    .in_lower_case(),
    token(
        Action::Policy(PolicyRequest::Write, Form::Policy),
        &[Write],
        "sys/policy/*",
        Scope::Replicated,
        "Create or update a policy.",
    )
    .in_lower_case(),
    token(
        Action::Policy(PolicyRequest::Delete, Form::Policy),
        &[Delete],
        "sys/policy/*",
        Scope::Replicated,
        "Delete a policy.",
    )
    .in_lower_case(),
    token(
        Action::Password(PasswordRequest::List),
        &[List],
        "sys/policies/password",
        Scope::Replicated,
        "List all password policies.",
    ),
    token(
        Action::Password(PasswordRequest::Generate),
        &[Read],
        "sys/policies/password/*/generate",
        Scope::Replicated,
        "Generate a password with a password policy.",
    ),
    token(
        Action::Password(PasswordRequest::Read),
        &[Read],
        "sys/policies/password/*",
        Scope::Replicated,
        "Read a password policy.",
    ),
    token(
        Action::Password(PasswordRequest::Write),
        &[Write],
        "sys/policies/password/*",
        Scope::Replicated,
        "Create or update a password policy.",
    ),
    token(
        Action::Password(PasswordRequest::Delete),
        &[Delete],
        "sys/policies/password/*",
        Scope::Replicated,
        "Delete a password policy.",
    ),
    token(
        Action::Rights(RightsRequest::Capabilities),
        &[Write],
        "sys/capabilities",
        Scope::Replicated,
        "List a token's capabilities on paths.",
    ),
    token(
        Action::Rights(RightsRequest::CapabilitiesSelf),
        &[Write],
        "sys/capabilities-self",
        Scope::Replicated,
        "List the caller's capabilities on paths.",
    ),
    token(
        Action::Rights(RightsRequest::CapabilitiesAccessor),
        &[Write],
        "sys/capabilities-accessor",
        Scope::Replicated,
        "List the capabilities on paths of the token with this accessor.",
    ),
    token(
        Action::Rights(RightsRequest::Explain),
        &[Write],
        "sys/policies/explain",
        Scope::Replicated,
        "Explain which policy rule decides a request, and what would allow it.",
    ),
    token(
        Action::Rights(RightsRequest::ResultantAcl),
        &[Read],
        "sys/internal/ui/resultant-acl",
        Scope::Replicated,
        "Return all rules of the caller's policies.",
    ),
];
