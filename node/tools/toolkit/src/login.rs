//! The response to a login.

use conclave_api::token::Envelope;
use conclave_client::{Answer, Secret};

use crate::failure::Failure;
use crate::json::lenient;

/// Returns the token of a completed login. Fails while MFA is pending, because the token is then empty.
pub fn token_of(answer: &Answer) -> Result<Secret<String>, Failure> {
    // Parsing is lenient, because an error in an unrelated field would make each attempt abandon a valid token.
    let token = lenient::<Envelope>(answer.body()).auth.unwrap_or_default().client_token;
    if token.is_empty() {
        return Err(Failure::refused("the server accepted the login, but returned no token"));
    }
    Ok(Secret::new(token.to_string()))
}
