//! The encoded form in which a generated root token is sent.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;

/// Decodes the root token that `operator generate-root` has hidden under a one-time password. `Err` is an
/// error message.
pub fn decode(encoded: &str, otp: &str) -> Result<String, &'static str> {
    let mixed = STANDARD_NO_PAD
        .decode(encoded.trim_end_matches('='))
        .map_err(|_| "the encoded token is not base64")?;
    let token: String = mixed.iter().zip(otp.bytes()).map(|(mixed, otp)| char::from(mixed ^ otp)).collect();

    // A wrong password gives random bytes, which are most unlikely to be all printable.
    let fits =
        !otp.is_empty() && mixed.len() == otp.len() && token.bytes().all(|byte| byte.is_ascii_graphic());
    if !fits {
        return Err("the one-time password does not match the encoded token");
    }
    Ok(token)
}
