//! The settings of the clouds' APIs, and access keys.

use conclave_core::cloud_api::api::CloudApiRequest as C;
use conclave_kernel::Operation;
use conclave_kernel::operation::Operation::{Delete, List, Read, Write};

use super::super::{Action, Route, Scope};
use super::token;

const SETTINGS: &str = "sys/config/cloud-apis";
const KEYS: &str = "sys/access-keys";
const KEY: &str = "sys/access-keys/:id";

const fn row(
    request: C,
    operations: &'static [Operation],
    pattern: &'static str,
    summary: &'static str,
) -> Route {
    token(Action::CloudApi(request), operations, pattern, Scope::Replicated, summary)
}

pub(super) const ROUTES: &[Route] = &[
    row(
        C::ReadSettings,
        &[Read],
        SETTINGS,
        "Read the account, regions and mounts of AWS's and Azure's APIs.",
    ),
    // It changes the ARNs of secrets, and so which policies match them.
    row(
        C::WriteSettings,
        &[Write],
        SETTINGS,
        "Change the account, regions and mounts of AWS's and Azure's APIs.",
    )
    .with_sudo(),
    row(C::CreateKey, &[Write], KEYS, "Create an access key for an entity, a token role or policies.")
        .with_sudo(),
    // It shows all their accessors, as `auth/token/accessors` does.
    row(C::ListKeys, &[List], KEYS, "List the access keys, with their owners.").with_sudo().scanning(),
    row(C::ReadKey, &[Read], KEY, "Read an access key, without its secret."),
    row(C::RevokeKey, &[Delete], KEY, "Revoke an access key."),
];
