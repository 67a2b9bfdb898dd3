//! The response to a login.

use conclave_api::token::Auth;
use conclave_client::{Answer, Secret};
use conclave_schema::Response;

use crate::failure::Failure;

/// The token of a completed login. While MFA is pending, the field is empty.
pub fn token_of(answer: &Answer) -> Result<Secret<String>, Failure> {
    let token = Auth::from_json(&answer.body()["auth"])?.client_token;
    if token.is_empty() {
        return Err(Failure::refused("the server accepted the login, but returned no token"));
    }
    Ok(Secret::new(token.as_str().to_owned()))
}
