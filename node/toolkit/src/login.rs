//! The response to a login.

use conclave_client::{Answer, Secret};

use crate::failure::Failure;

/// The token of a completed login. While MFA is pending, the field is empty.
pub fn token_of(answer: &Answer) -> Result<Secret<String>, Failure> {
    // Only this member is read: a failure over another would leave a valid token behind at each attempt.
    let token = answer.body()["auth"]["client_token"].as_str().unwrap_or_default();
    if token.is_empty() {
        return Err(Failure::refused("the server accepted the login, but returned no token"));
    }
    Ok(Secret::new(token.to_owned()))
}
