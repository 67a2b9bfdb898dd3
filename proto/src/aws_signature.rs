//! AWS Signature Version 4 in headers, for requests of this server to AWS and to S3-compatible stores.

use std::fmt;

use hmac::{Hmac, KeyInit as _, Mac as _};
use jiff::Timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sha2::{Digest as _, Sha256};
use zeroize::Zeroizing;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SCOPE_END: &str = "aws4_request";
const FORM: &str = "application/x-www-form-urlencoded";
/// The characters to encode: all but the unreserved characters of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// An access key.
pub struct Key<'a> {
    pub id: &'a str,
    pub secret: &'a str,
}

impl fmt::Debug for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

/// The service that is called, and its region.
#[derive(Debug, Clone, Copy)]
pub struct Scope<'a> {
    pub service: &'a str,
    pub region: &'a str,
    /// The host, with a port if that is not the default port.
    pub host: &'a str,
}

/// A request to sign.
#[derive(Debug, Clone, Copy)]
pub struct Unsigned<'a> {
    pub method: &'a str,
    /// The path as it is sent, encoded by [`encode`].
    pub path: &'a str,
    /// The query as [`query`] writes it.
    pub query: &'a str,
    /// The headers to send and sign in addition to `host` and `x-amz-date`. Their names must be in lower
    /// case.
    pub headers: &'a [(&'a str, &'a str)],
    /// SHA-256 of the body, in hex.
    pub body_sha256: &'a str,
}

/// A header to send. Its value may authenticate requests for some minutes, like a key.
pub type Header = (String, Zeroizing<String>);

/// Encodes a part of a path or of a query, as the signature demands it.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Encodes a query, with its parameters in the order in which they are signed.
pub fn query(parameters: &[(&str, &str)]) -> String {
    let mut encoded: Vec<_> = parameters.iter().map(|(name, value)| (encode(name), encode(value))).collect();
    encoded.sort_unstable();
    encoded.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join("&")
}

/// Returns the signed headers for posting `form` to the root of the service at `now_ms`, in Unix
/// milliseconds. Returns `None` if the time is out of range.
pub fn headers(key: &Key<'_>, scope: Scope<'_>, form: &str, now_ms: u64) -> Option<Vec<Header>> {
    let headers = &[("content-type", FORM)];
    let body_sha256 = &hash(form.as_bytes());
    sign(key, scope, Unsigned { method: "POST", path: "/", query: "", headers, body_sha256 }, now_ms)
}

/// Signs a request at `now_ms`, in Unix milliseconds, and returns all its headers, including `authorization`.
/// Returns `None` if the time is out of range.
pub fn sign(key: &Key<'_>, scope: Scope<'_>, request: Unsigned<'_>, now_ms: u64) -> Option<Vec<Header>> {
    let Scope { service, region, host } = scope;
    let now = Timestamp::from_millisecond(i64::try_from(now_ms).ok()?).ok()?;
    let day = now.strftime("%Y%m%d").to_string();
    let time = now.strftime("%Y%m%dT%H%M%SZ").to_string();

    let mut headers = request.headers.to_vec();
    headers.extend([("host", host), ("x-amz-date", &time)]);
    headers.sort_unstable();
    let header_names = headers.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(";");

    // Build the canonical request, and from its hash the string to sign.
    let mut canonical = Zeroizing::new(format!("{}\n{}\n{}\n", request.method, request.path, request.query));
    for (name, value) in &headers {
        canonical.push_str(&format!("{name}:{}\n", value.trim()));
    }
    canonical.push_str(&format!("\n{header_names}\n{}", request.body_sha256));
    let scope = format!("{day}/{region}/{service}/{SCOPE_END}");
    let string_to_sign = format!("{ALGORITHM}\n{time}\n{scope}\n{}", hash(canonical.as_bytes()));

    // Derive the signing key for this day, region and service, and sign.
    let mut signing_key = Zeroizing::new(format!("AWS4{}", key.secret).into_bytes());
    for part in [day.as_str(), region, service, SCOPE_END] {
        signing_key = mac(&signing_key, part);
    }
    let signature = hex::encode(mac(&signing_key, &string_to_sign));

    let authorization = format!(
        "{ALGORITHM} Credential={}/{scope}, SignedHeaders={header_names}, Signature={signature}",
        key.id
    );
    headers.push(("authorization", &authorization));
    let owned = headers.into_iter().map(|(name, value)| (name.to_owned(), Zeroizing::new(value.to_owned())));
    Some(owned.collect())
}

/// SHA-256 of a body, as it is signed.
pub fn hash(body: &[u8]) -> String {
    hex::encode(Sha256::digest(body))
}

fn mac(key: &[u8], text: &str) -> Zeroizing<Vec<u8>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("a key of any length is taken");
    mac.update(text.as_bytes());
    Zeroizing::new(mac.finalize().into_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";

    fn signature(service: &str, host: &str, form: &str, at: &str) -> String {
        let now: Timestamp = at.parse().unwrap();
        let key = Key { id: "AKIDEXAMPLE", secret: SECRET };
        let scope = Scope { service, region: "us-east-1", host };
        let headers = headers(&key, scope, form, now.as_millisecond().try_into().unwrap()).unwrap();
        let (_, authorization) = headers.iter().find(|(name, _)| name == "authorization").unwrap();
        assert!(!authorization.contains(SECRET));
        authorization.rsplit('=').next().unwrap().to_owned()
    }

    /// `post-x-www-form-urlencoded` of AWS's own test suite, and what botocore signs.
    #[test]
    fn requests_are_signed_as_aws_checks_them() {
        assert_eq!(
            signature("service", "example.amazonaws.com", "Param1=value1", "2015-08-30T12:36:00Z"),
            "ff11897932ad3f4e8b18135d722051e5ac45fc38421b1da7b9d196a0fe09473a"
        );
        let form = "Action=GetRole&Version=2010-05-08&RoleName=web";
        assert_eq!(
            signature("iam", "iam.amazonaws.com", form, "2026-11-23T12:00:00Z"),
            "605047003e28fd01cd29eca83af0d095f3c86451996539b4b7fb84d99d846e77"
        );
    }

    /// The examples of AWS's page on signing requests to S3 by headers.
    #[test]
    fn requests_to_s3_are_signed_as_aws_checks_them() {
        let key = Key { id: "AKIAIOSFODNN7EXAMPLE", secret: "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY" };
        let scope = Scope { service: "s3", region: "us-east-1", host: "examplebucket.s3.amazonaws.com" };
        let now: Timestamp = "2013-05-24T00:00:00Z".parse().unwrap();
        let (nothing, text) = (&hash(b""), &hash(b"Welcome to Amazon S3."));
        let sha256 = "x-amz-content-sha256";
        for (method, path, query, headers, body_sha256, signature) in [
            (
                "GET",
                "/test.txt".to_owned(),
                String::new(),
                vec![("range", "bytes=0-9"), (sha256, nothing)],
                nothing,
                "f0e8bdb87c964420e857bd35b5d6ed310bd44f0170aba48dd91039c6036bdb41",
            ),
            (
                "PUT",
                format!("/{}", encode("test$file.text")),
                String::new(),
                vec![
                    (sha256, text),
                    ("date", "Fri, 24 May 2013 00:00:00 GMT"),
                    ("x-amz-storage-class", "REDUCED_REDUNDANCY"),
                ],
                text,
                "98ad721746da40c64f1a55b78f14c238d841ea1380cd77a1b5971af0ece108bd",
            ),
            (
                "GET",
                "/".to_owned(),
                query(&[("prefix", "J"), ("max-keys", "2")]),
                vec![(sha256, nothing)],
                nothing,
                "34b48302e7b5fa45bde8084f4b7868a86f0a534bc59db6670ed5711ef69dc6f7",
            ),
        ] {
            let request = Unsigned { method, path: &path, query: &query, headers: &headers, body_sha256 };
            let now_ms = now.as_millisecond().try_into().unwrap();
            let signed = sign(&key, scope, request, now_ms).unwrap();
            let (_, authorization) = signed.last().unwrap();
            assert!(authorization.ends_with(&format!("Signature={signature}")), "{method} {path}?{query}");
        }
    }
}
