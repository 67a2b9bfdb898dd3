//! The response to a login.

use conclave_api::token::Envelope;
use conclave_client::{Answer, Secret};

use crate::failure::Failure;
use crate::json::lenient;

/// The token of a completed login. While MFA is pending, the field is empty.
pub fn token_of(answer: &Answer) -> Result<Secret<String>, Failure> {
    // A failure over another member would leave a valid token behind at each attempt.
    let token = lenient::<Envelope>(answer.body()).auth.unwrap_or_default().client_token;
    if token.is_empty() {
        return Err(Failure::refused("the server accepted the login, but returned no token"));
    }
    Ok(Secret::new(token.to_string()))
}
