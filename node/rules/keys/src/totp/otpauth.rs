//! The URLs with which authenticator apps exchange secrets: `otpauth://totp/ISSUER:ACCOUNT?secret=...`.

use conclave_schema::Choice as _;
use data_encoding::{BASE32_NOPAD, Specification};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use url::Url;
use zeroize::Zeroizing;

use super::Scheme;

/// All but the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Builds the URL for a secret, in the form that authenticator apps read.
pub fn write(issuer: &str, account: &str, scheme: &Scheme, secret: &[u8]) -> Zeroizing<String> {
    let issuer = utf8_percent_encode(issuer, ESCAPED);
    let account = utf8_percent_encode(account, ESCAPED);
    let encoded = Zeroizing::new(BASE32_NOPAD.encode(secret));
    let Scheme { algorithm, digits, period_s, .. } = scheme;
    Zeroizing::new(format!(
        "otpauth://totp/{issuer}:{account}?algorithm={}&digits={digits}&issuer={issuer}&period={period_s}&secret={}",
        algorithm.name(),
        encoded.as_str()
    ))
}

/// The parts of an `otpauth` URL. Missing parts are empty.
#[derive(Default)]
pub struct Parts {
    pub issuer: String,
    pub account: String,
    pub secret: Zeroizing<String>,
    pub period: String,
    pub digits: String,
    pub algorithm: String,
}

/// Parses an `otpauth` URL. Returns `None` if the text is not one.
pub fn read(text: &str) -> Option<Parts> {
    let url = Url::parse(text.trim()).ok().filter(|url| url.scheme() == "otpauth")?;
    let path = url.path().trim_start_matches('/');
    let decoded = |text| Some(percent_decode_str(text).decode_utf8().ok()?.into_owned());

    // The label is `ISSUER:ACCOUNT`. Some programs also percent-encode its colon.
    let (issuer, account) = match path.split_once(':') {
        Some((issuer, account)) => (decoded(issuer)?, decoded(account)?),
        None => match decoded(path)?.split_once(':') {
            Some((issuer, account)) => (issuer.to_owned(), account.to_owned()),
            None => (String::new(), decoded(path)?),
        },
    };

    let mut parts = Parts { issuer, account: account.trim_start().to_owned(), ..Parts::default() };
    for (name, value) in url.query_pairs().filter(|(_, value)| !value.is_empty()) {
        match &*name {
            "issuer" => parts.issuer = value.into_owned(),
            "secret" => parts.secret = Zeroizing::new(value.into_owned()),
            "period" => parts.period = value.into_owned(),
            "digits" => parts.digits = value.into_owned(),
            "algorithm" => parts.algorithm = value.into_owned(),
            _ => (),
        }
    }
    Some(parts)
}

/// Decodes a secret as people copy it: base32 in either case, with or without separators between groups.
/// Returns `None` if it is malformed.
pub fn secret(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    let mut specification = Specification::new();
    specification.symbols.push_str("ABCDEFGHIJKLMNOPQRSTUVWXYZ234567");
    specification.translate.from.push_str("abcdefghijklmnopqrstuvwxyz");
    specification.translate.to.push_str("ABCDEFGHIJKLMNOPQRSTUVWXYZ");
    specification.ignore.push_str(" -\t\r\n");
    // Some programs write secrets whose unused last bits are not zero.
    specification.check_trailing_bits = false;
    let encoding = specification.encoding().ok()?;

    let unpadded = text.trim_end_matches(|one: char| one == '=' || one.is_whitespace());
    let bytes = Zeroizing::new(encoding.decode(unpadded.as_bytes()).ok()?);
    if bytes.is_empty() { None } else { Some(bytes) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::totp::Algorithm;

    #[test]
    fn a_url_is_read_as_it_was_written() {
        let scheme = Scheme { algorithm: Algorithm::Sha256, digits: 8, period_s: 60, skew: 1 };
        let url = write("A & B: Söhne", "eve@example.com", &scheme, b"1234567890");
        let parts = read(&url).unwrap();
        assert_eq!((&*parts.issuer, &*parts.account), ("A & B: Söhne", "eve@example.com"));
        assert_eq!((&*parts.period, &*parts.digits, &*parts.algorithm), ("60", "8", "SHA256"));
        assert_eq!(secret(&parts.secret).unwrap().as_slice(), b"1234567890");
        let escaped = read("otpauth://totp/Shop%3A%20eve?secret=AA").unwrap();
        assert_eq!((&*escaped.issuer, &*escaped.account), ("Shop", "eve"));
        assert!(read("https://example.com/totp").is_none() && read("x").is_none());
    }

    #[test]
    fn secrets_are_read_as_people_are_shown_them() {
        for text in
            ["GEZDGNBVGY3TQOJQ", "gezd gnbv gy3t qojq", "GEZD-GNBV-GY3T-QOJQ ", "gezdgnbvgy3tqojq===\n"]
        {
            assert_eq!(secret(text).unwrap().as_slice(), b"1234567890", "{text}");
        }
        for text in ["", " ", "GEZDGNBVGY3TQOJ1", "ä"] {
            assert!(secret(text).is_none(), "{text}");
        }
    }
}
