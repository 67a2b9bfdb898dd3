//! Finds the expiry time of a text that is a certificate or a JWT. Nothing is verified.

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use x509_parser::parse_x509_certificate;
use zeroize::Zeroizing;

const BEGIN: &str = "-----BEGIN CERTIFICATE-----";
/// How a PEM text begins when it is encoded in Base64, as Kubernetes stores it.
const ENCODED_PEM: &str = "LS0tLS1CRUdJTi";
/// How a JWT begins.
const JWT: &str = "eyJ";

/// Quickly checks a whole document for the markers of certificates and JWTs. If it has none, [`expiry`] finds
/// nothing in any of its values.
pub fn may_expire(document: &str) -> bool {
    [BEGIN, ENCODED_PEM, JWT].iter().any(|marker| document.contains(marker))
}

/// Returns whether the text is a "JWT" or a "certificate", and its expiry time in Unix seconds.
pub fn expiry(text: &str) -> Option<(&'static str, i64)> {
    let text = text.trim().trim_start_matches("Bearer ");
    if text.starts_with(JWT) {
        return Some(("JWT", of_jwt(text)?));
    }

    let decoded = if text.starts_with(ENCODED_PEM) { decode(text) } else { None };
    let pem = match &decoded {
        Some(bytes) => str::from_utf8(bytes).ok()?,
        None => text,
    };
    Some(("certificate", of_certificates(pem)?))
}

/// Decodes Base64, ignoring whitespace and escaped line breaks, which `.env` files often have.
fn decode(base64: &str) -> Option<Zeroizing<Vec<u8>>> {
    let joined = Zeroizing::new(base64.split("\\n").flat_map(str::split_whitespace).collect::<String>());
    STANDARD.decode(&*joined).ok().map(Zeroizing::new)
}

fn of_jwt(token: &str) -> Option<i64> {
    #[derive(serde::Deserialize)]
    struct Claims {
        exp: serde_json::Number,
    }

    let encoded = token.split('.').nth(1)?.trim_end_matches('=');
    let payload = Zeroizing::new(URL_SAFE_NO_PAD.decode(encoded).ok()?);
    let Claims { exp } = serde_json::from_slice(&payload).ok()?;
    let expires_s = exp.as_f64()? as i64;
    if expires_s > 0 { Some(expires_s) } else { None }
}

/// Returns when the certificates in a PEM text expire. A chain expires with its earliest certificate, and a
/// bundle of only CA certificates with its latest.
fn of_certificates(text: &str) -> Option<i64> {
    let all = Vec::from_iter(text.split(BEGIN).skip(1).filter_map(|rest| {
        let der = decode(rest.split_once('-')?.0)?;
        let (_, certificate) = parse_x509_certificate(&der).ok()?;
        Some((certificate.validity().not_after.timestamp(), certificate.is_ca()))
    }));
    let ends = all.iter().map(|(end, _)| *end);
    if all.iter().all(|(_, is_authority)| *is_authority) { ends.max() } else { ends.min() }
}
