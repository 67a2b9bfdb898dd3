//! Verifies AWS Signature Version 4, as clients send it in the header `Authorization` of a `POST /`.

use std::fmt::Write as _;
use std::sync::Arc;

use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use quick_cache::sync::Cache;
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

pub const ALGORITHM: &str = "AWS4-HMAC-SHA256";
/// How far the time of a signature may be from the cluster's, in both directions.
pub const SKEW_MS_MAX: u64 = 5 * 60 * 1_000;
const SCOPE_END: &str = "aws4_request";
const SCOPE_BYTES_MAX: usize = 128;
const SIGNED_HEADERS_MAX: usize = 64;
const CACHED_KEYS_MAX: usize = 4_096;
const DATE: &str = "x-amz-date";
const BODY_HASH: &str = "x-amz-content-sha256";
/// The headers that must be signed if the request has them. Otherwise the signature could be used for another
/// server, time, operation or session.
const MUST_BE_SIGNED: [&str; 4] = ["host", DATE, "x-amz-target", "x-amz-security-token"];

type HmacSha256 = Hmac<Sha256>;

/// Why a signature is refused. No message repeats anything that is secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejected {
    /// The signature is malformed, or leaves something out.
    Incomplete(String),
    /// The signature is for another time, service or request, or by another key.
    Invalid(String),
}

/// The headers of a request.
pub trait Headers {
    /// The values of a header, in the order in which they were sent. `name` is in lower case.
    fn values(&self, name: &str) -> impl Iterator<Item = &[u8]>;
}

/// The parsed header `Authorization`.
pub struct Authorization<'a> {
    pub key_id: &'a str,
    pub region: &'a str,
    service: &'a str,
    day: &'a str,
    /// `DAY/REGION/SERVICE/aws4_request`.
    scope: &'a str,
    signed_headers: &'a str,
    pub signature: [u8; 32],
}

impl<'a> Authorization<'a> {
    pub fn parse(header: &'a str) -> Result<Self, Rejected> {
        let incomplete = |message: &str| Rejected::Incomplete(message.to_owned());
        let parameters = header.strip_prefix(ALGORITHM).and_then(|rest| rest.strip_prefix(' '));
        let parameters =
            parameters.ok_or_else(|| incomplete("The only supported algorithm is AWS4-HMAC-SHA256."))?;
        let parameter = |name: &str| {
            let mut values =
                parameters.split(',').filter_map(|pair| pair.trim().strip_prefix(name)?.strip_prefix('='));
            match (values.next(), values.next()) {
                (Some(value), None) => Ok(value),
                _ => Err(Rejected::Incomplete(format!("Authorization header requires '{name}' parameter."))),
            }
        };

        let (key_id, scope) = parameter("Credential")?.split_once('/').unwrap_or_default();
        let mut parts = scope.split('/');
        let (Some(day), Some(region), Some(service), Some(SCOPE_END), None, 0..=SCOPE_BYTES_MAX) =
            (parts.next(), parts.next(), parts.next(), parts.next(), parts.next(), scope.len())
        else {
            return Err(incomplete(
                "Credential must have exactly 5 slash-delimited elements, e.g. keyid/date/region/service/aws4_request.",
            ));
        };

        let signed_headers = parameter("SignedHeaders")?;
        let names = || signed_headers.split(';');
        // Repeated names would let a small request be hashed as a large one.
        if names().count() > SIGNED_HEADERS_MAX
            || !names().is_sorted_by(|one, next| one < next)
            || signed_headers.bytes().any(|byte| byte.is_ascii_uppercase())
        {
            return Err(Rejected::Incomplete(format!(
                "SignedHeaders must name up to {SIGNED_HEADERS_MAX} headers, sorted and in lower case."
            )));
        }

        let signature = const_hex::decode_to_array(parameter("Signature")?)
            .map_err(|_| incomplete("Signature must have 64 hexadecimal digits."))?;
        Ok(Self { key_id, region, service, day, scope, signed_headers, signature })
    }

    /// Checks everything that needs no key, and returns the string that the client must have signed. `now_ms`
    /// is in Unix milliseconds.
    pub fn string_to_sign(
        &self,
        service: &str,
        headers: &impl Headers,
        body: &[u8],
        now_ms: u64,
    ) -> Result<String, Rejected> {
        if self.service != service {
            return Err(Rejected::Invalid(format!(
                "Credential should be scoped to correct service: '{service}'."
            )));
        }
        for name in MUST_BE_SIGNED {
            let is_signed = self.signed_headers.split(';').any(|signed| signed == name);
            if !is_signed && (name == "host" || headers.values(name).next().is_some()) {
                return Err(Rejected::Incomplete(format!(
                    "'{name}' must be a 'SignedHeader' in the AWS Authorization."
                )));
            }
        }

        let time = headers.values(DATE).next().and_then(|time| str::from_utf8(time).ok()).unwrap_or_default();
        self.check_time(time, now_ms)?;
        let mut hex = const_hex::Buffer::<32>::new();
        let body_hash = hex.format(&Sha256::digest(body).into());
        if headers.values(BODY_HASH).any(|sent| sent != body_hash.as_bytes()) {
            return Err(Rejected::Invalid(format!(
                "The header '{BODY_HASH}' is not the SHA-256 of the body."
            )));
        }

        // Build the canonical request, whose hash is part of the string to sign.
        let mut canonical = Vec::with_capacity(512);
        canonical.extend_from_slice(b"POST\n/\n\n");
        for name in self.signed_headers.split(';') {
            canonical.extend_from_slice(name.as_bytes());
            let mut separator = b':';
            for value in headers.values(name) {
                canonical.push(std::mem::replace(&mut separator, b','));
                append_collapsed(&mut canonical, value);
            }
            if separator == b':' {
                let message = "A header that SignedHeaders names is missing: a proxy may have removed it.";
                return Err(Rejected::Incomplete(message.to_owned()));
            }
            canonical.push(b'\n');
        }
        for part in ["\n", self.signed_headers, "\n", body_hash] {
            canonical.extend_from_slice(part.as_bytes());
        }

        let mut text = String::with_capacity(192);
        let request_hash = hex.format(&Sha256::digest(&canonical).into());
        let _infallible = write!(text, "{ALGORITHM}\n{time}\n{}\n{request_hash}", self.scope);
        Ok(text)
    }

    fn check_time(&self, time: &str, now_ms: u64) -> Result<(), Rejected> {
        let signed_ms = parse_time_ms(time).ok_or_else(|| {
            Rejected::Incomplete(
                "The header 'X-Amz-Date' must have a time such as 20260131T120000Z.".to_owned(),
            )
        })?;
        if time.get(..8) != Some(self.day) {
            return Err(Rejected::Invalid(
                "Date in Credential scope does not match YYYYMMDD from ISO-8601 version of date from HTTP."
                    .to_owned(),
            ));
        }

        if signed_ms.abs_diff(now_ms) <= SKEW_MS_MAX {
            return Ok(());
        }

        // SDKs look for the first words of these messages, and then correct their clocks.
        let now = time_text(now_ms);
        Err(Rejected::Invalid(if signed_ms < now_ms {
            let earliest = time_text(now_ms - SKEW_MS_MAX);
            format!("Signature expired: {time} is now earlier than {earliest} ({now} - 5 min.)")
        } else {
            let latest = time_text(now_ms + SKEW_MS_MAX);
            format!("Signature not yet current: {time} is still later than {latest} ({now} + 5 min.)")
        }))
    }
}

/// Appends a header's value without whitespace around it, and with one space for each run of whitespace
/// inside.
fn append_collapsed(out: &mut Vec<u8>, value: &[u8]) {
    for (number, word) in value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).enumerate() {
        if number > 0 {
            out.push(b' ');
        }
        out.extend_from_slice(word);
    }
}

/// Parses a time such as `20260131T120000Z` into Unix milliseconds.
fn parse_time_ms(text: &str) -> Option<u64> {
    let (day, time) = text.strip_suffix('Z')?.split_once('T')?;
    if (day.len(), time.len()) != (8, 6) || !day.bytes().chain(time.bytes()).all(|byte| byte.is_ascii_digit())
    {
        return None;
    }
    let pair = |text: &str, at: usize| text.get(at..at + 2)?.parse::<i8>().ok();
    let year = day.get(..4)?.parse().ok()?;
    let civil =
        DateTime::new(year, pair(day, 4)?, pair(day, 6)?, pair(time, 0)?, pair(time, 2)?, pair(time, 4)?, 0);
    Offset::UTC.to_timestamp(civil.ok()?).ok()?.as_millisecond().try_into().ok()
}

fn time_text(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    time.unwrap_or(Timestamp::MAX).strftime("%Y%m%dT%H%M%SZ").to_string()
}

/// A cache of the signing keys that are derived from a secret key for a day, a region and a service. Deriving
/// one costs twice as much as the rest of a check.
pub struct SigningKeys(Cache<[u8; 32], Arc<HmacSha256>>);

impl Default for SigningKeys {
    fn default() -> Self {
        Self(Cache::new(CACHED_KEYS_MAX))
    }
}

impl SigningKeys {
    /// Verifies a request's signature in constant time.
    pub fn verify(
        &self,
        authorization: &Authorization<'_>,
        secret: &str,
        string_to_sign: &str,
    ) -> Result<(), Rejected> {
        let name = blake3::Hasher::new()
            .update(secret.as_bytes())
            .update(b"/")
            .update(authorization.scope.as_bytes())
            .finalize();
        let cached = self.0.get(name.as_bytes());
        let is_new = cached.is_none();
        let key = cached.unwrap_or_else(|| Arc::new(derive(secret, authorization.scope)));

        HmacSha256::clone(&key).chain_update(string_to_sign).verify_slice(&authorization.signature).map_err(|_| {
            Rejected::Invalid(
                "The request signature we calculated does not match the signature you provided. Check your AWS Secret \
                 Access Key and signing method, and that no proxy changes the header Host."
                    .to_owned(),
            )
        })?;

        // The key is cached only after a valid signature, so that strangers cannot fill the cache.
        if is_new {
            self.0.insert(name.into(), key);
        }
        Ok(())
    }
}

fn derive(secret: &str, scope: &str) -> HmacSha256 {
    let keyed = |key: &[u8]| HmacSha256::new_from_slice(key).expect("a key of any length is taken");
    let first = keyed(Zeroizing::new(format!("AWS4{secret}")).as_bytes());
    scope.split('/').fold(first, |key, part| keyed(key.chain_update(part).finalize().as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `post-x-www-form-urlencoded` of AWS's own test suite.
    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
    const HEADER: &str = "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
        SignedHeaders=content-type;host;x-amz-date, \
        Signature=ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a";
    const SIGNED_MS: u64 = 1_440_938_160_000;

    #[derive(Clone)]
    struct Request {
        authorization: String,
        headers: Vec<(&'static str, &'static str)>,
        body: &'static str,
        now_ms: u64,
        secret: &'static str,
    }

    impl Headers for Request {
        fn values(&self, name: &str) -> impl Iterator<Item = &[u8]> {
            self.headers.iter().filter(move |(sent, _)| *sent == name).map(|(_, value)| value.as_bytes())
        }
    }

    fn check(keys: &SigningKeys, change: impl FnOnce(&mut Request)) -> Result<(), Rejected> {
        let mut request = Request {
            authorization: HEADER.to_owned(),
            headers: vec![
                ("host", " example.amazonaws.com "),
                ("content-type", "application/x-www-form-urlencoded"),
                (DATE, "20150830T123600Z"),
            ],
            body: "Param1=value1",
            now_ms: SIGNED_MS,
            secret: SECRET,
        };
        change(&mut request);
        let authorization = Authorization::parse(&request.authorization)?;
        let text =
            authorization.string_to_sign("service", &request, request.body.as_bytes(), request.now_ms)?;
        keys.verify(&authorization, request.secret, &text)
    }

    #[test]
    fn a_signature_holds_for_its_request_its_key_and_five_minutes_only() {
        let keys = &SigningKeys::default();
        for now_ms in [SIGNED_MS, SIGNED_MS - SKEW_MS_MAX, SIGNED_MS + SKEW_MS_MAX] {
            assert_eq!(check(keys, |request| request.now_ms = now_ms), Ok(()));
        }
        let refused = |words: &str, change: &dyn Fn(&mut Request)| {
            let refusal = format!("{:?}", check(keys, change));
            assert!(refusal.contains(words), "{refusal} lacks {words:?}");
        };
        refused("Signature expired", &|request| request.now_ms += SKEW_MS_MAX + 1);
        refused("not yet current", &|request| request.now_ms -= SKEW_MS_MAX + 1);
        refused("we calculated", &|request| request.secret = "another");
        refused("we calculated", &|request| request.body = "Param1=value2");
        refused("we calculated", &|request| request.headers[0].1 = "other.example");
        refused("we calculated", &|request| request.headers.push((DATE, "20150830T123601Z")));
        refused("'x-amz-target' must be", &|request| request.headers.push(("x-amz-target", "a")));
        refused("SHA-256 of the body", &|request| request.headers.push((BODY_HASH, "UNSIGNED-PAYLOAD")));
        refused("is missing", &|request| request.headers.retain(|(name, _)| *name != "content-type"));
        refused("must have a time", &|request| request.headers[2].1 = "20150830T246000Z");
        for (old, new, words) in [
            ("us-east-1", "us-east-2", "we calculated"),
            ("/service/", "/s3/", "correct service"),
            ("/20150830/", "/20150829/", "Date in Credential"),
            ("host;", "", "'host' must be"),
            ("host;", "host;host;", "sorted"),
            ("/aws4_request", "", "5 slash-delimited"),
            ("HMAC-SHA256", "ECDSA-P256-SHA256", "only supported"),
            ("=ff", "=f", "64 hexadecimal"),
            (", Signature", ", Signature=00, Signature", "requires 'Signature'"),
        ] {
            refused(words, &|request| request.authorization = HEADER.replace(old, new));
        }
    }
}
