//! Key Vault's errors. A slash in a code separates the outer error's code from the inner error's.

use std::fmt::Display;

use conclave_kernel::Error;

use crate::cloud::Refusal;

pub(super) fn bad_parameter(message: impl Display) -> Error {
    Refusal::error(400, "BadParameter", message)
}

pub(super) fn not_found(name: &str) -> Error {
    Refusal::error(
        404,
        "SecretNotFound",
        format!("A secret with (name/id) {name} was not found in this key vault."),
    )
}

pub(super) fn not_deleted(name: &str) -> Error {
    Refusal::error(404, "SecretNotFound", format!("Deleted Secret not found: {name}"))
}

pub(super) fn disabled() -> Error {
    Refusal::error(403, "Forbidden/SecretDisabled", "Operation get is not allowed on a disabled secret.")
}

pub(super) fn deleted_but_recoverable(name: &str) -> Error {
    let message = format!(
        "Secret {name} is currently in a deleted but recoverable state, and its name cannot be reused: recover or \
         purge it."
    );
    Refusal::error(409, "Conflict/ObjectIsDeletedButRecoverable", message)
}

pub(super) fn not_implemented(message: &str) -> Error {
    Refusal::error(501, "NotImplemented", message)
}
