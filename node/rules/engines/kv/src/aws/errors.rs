//! The errors of AWS Secrets Manager. All have the status 400.

use std::fmt::Display;

use conclave_kernel::Error;

use crate::cloud::Refusal;

pub const NOT_FOUND: &str = "ResourceNotFoundException";

pub fn refusal(code: &str, message: impl Display) -> Error {
    Refusal::error(400, code, message)
}

pub fn invalid_parameter(message: impl Display) -> Error {
    refusal("InvalidParameterException", message)
}

pub fn invalid_request(message: impl Display) -> Error {
    refusal("InvalidRequestException", message)
}

/// Returns the error for a member that breaks a constraint of the API's model.
pub fn validation(message: impl Display) -> Error {
    refusal("ValidationException", message)
}

pub(crate) fn not_found(message: impl Display) -> Error {
    refusal(NOT_FOUND, message)
}

pub(crate) fn exists(message: impl Display) -> Error {
    refusal("ResourceExistsException", message)
}

pub(crate) fn limit_exceeded(message: impl Display) -> Error {
    refusal("LimitExceededException", message)
}

pub(crate) fn bad_next_token() -> Error {
    refusal("InvalidNextTokenException", "The NextToken value is invalid.")
}

pub(crate) fn no_secret() -> Error {
    not_found("Secrets Manager can't find the specified secret.")
}

pub(crate) fn no_version(id: &str) -> Error {
    not_found(format_args!("Secrets Manager can't find the specified secret value for VersionId: {id}"))
}

pub(crate) fn marked_for_deletion() -> Error {
    invalid_request("You can't perform this operation on the secret because it was marked for deletion.")
}

pub(crate) fn across_accounts(what: &str) -> Error {
    invalid_request(format_args!(
        "{what} is not supported: a Conclave cluster is one account, and does not replicate across accounts."
    ))
}
