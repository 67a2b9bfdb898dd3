//! The response to a login.

use conclave_client::{Answer, Secret};

use crate::failure::Failure;

/// The token of a completed login. While MFA is pending, the field is empty.
pub fn token_of(answer: &Answer) -> Result<Secret<String>, Failure> {
    let token = answer.auth().and_then(|auth| auth.get("client_token")?.as_str());
    let token = token.filter(|token| !token.is_empty());
    let token =
        token.ok_or_else(|| Failure::refused("the server accepted the login, but returned no token"))?;
    Ok(Secret::new(token.to_owned()))
}
