//! One request to an S3-compatible store. It is signed in headers, because a signed URL could be used like a
//! key; it is retried when the store is busy; and error messages say what to do.

use std::io;
use std::time::Duration;

use conclave_cloud::aws::{Chain, Credentials, Options};
use conclave_cloud::http::authority;
use conclave_cloud::{ErrorKind, Variables};
use conclave_core::backup_schedule::S3;
use conclave_drivers::outbound::{ANSWER_BYTES_MAX, HttpResponse, Outbound, OutboundError, Settings, Trust};
use conclave_proto::aws_signature::{self, Header, Scope, Unsigned, encode};
use reqwest::Method;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use tokio::runtime::Handle;
use url::Url;

const SERVICE: &str = "s3";
/// How long one request may take, which sends or fetches a part at most.
const LIMIT: Duration = Duration::from_secs(90);
/// The limit for slow requests: joining the parts of a large object takes minutes.
const SLOW_LIMIT: Duration = Duration::from_secs(30 * 60);
/// How often a request is sent, and the pause before it is sent again, which doubles.
const ATTEMPTS_MAX: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);
/// Longest code of an error that is repeated, in bytes.
const CODE_BYTES_MAX: usize = 64;

/// A bucket, and the credentials to ask it with.
pub struct Bucket {
    /// Without a slash at its end.
    url: Url,
    region: String,
    chain: Chain,
    outbound: Outbound,
    slow_outbound: Outbound,
    runtime: Handle,
}

/// The parts of a request.
#[derive(Default)]
pub struct Request<'a> {
    /// Empty: the bucket itself.
    pub key: &'a str,
    pub query: &'a [(&'a str, &'a str)],
    /// Names in lower case.
    pub headers: &'a [(&'a str, &'a str)],
    pub body: &'a [u8],
    /// Most bytes of the answer; 0: those of a short one.
    pub answer_bytes_max: usize,
    /// The store may take minutes. It sends the status 200 at once, and reports an error in the body.
    pub is_slow: bool,
}

impl Bucket {
    /// # Errors
    /// There are no credentials, or the settings cannot be used.
    pub fn new(settings: &S3, runtime: Handle) -> io::Result<Self> {
        let url = settings.base_url().map_err(io::Error::other)?;
        let trust = match settings.authorities.as_str() {
            _ if url.scheme() == "http" => Trust::Nobody,
            "" => Trust::System,
            pem => Trust::Authorities(pem.as_bytes()),
        };
        let outbound = Outbound::new(&Settings { trust, limit: LIMIT, redirects_max: 0 })?;
        let slow_outbound = Outbound::new(&Settings { trust, limit: SLOW_LIMIT, redirects_max: 0 })?;
        let keys = settings.keys.as_ref().map(|keys| {
            Credentials::new(keys.id.clone(), keys.secret.clone(), Some(keys.session_token.clone()))
        });
        let chain = Chain::new(Options { keys, ..Options::default() }, Variables::of_process());
        runtime.block_on(chain.credentials()).map_err(|error| match error.kind {
            ErrorKind::Missing => io::Error::other(format!(
                "there are no credentials for the bucket: set aws_access_key_id and aws_secret_access_key, since this \
                 node has {error}"
            )),
            _ => io::Error::other(format!("there are no credentials for the bucket: {error}")),
        })?;
        Ok(Self { url, region: settings.region.clone(), chain, outbound, slow_outbound, runtime })
    }

    /// Sends the request until the store answers with a success.
    ///
    /// # Errors
    /// The store refused; `doing` goes into the message. [`io::ErrorKind::NotConnected`]: it does not answer.
    /// [`io::ErrorKind::NotFound`]: it does not know the upload.
    pub fn execute(&self, method: &Method, doing: &str, request: &Request<'_>) -> io::Result<HttpResponse> {
        let mut pause = PAUSE;
        for _ in 1..ATTEMPTS_MAX {
            match self.send(method, request) {
                Ok(response) if response.is_success() => return Ok(response),
                Ok(response) if !is_busy(response.status) => return Err(refused(doing, &response)),
                Ok(_) | Err(OutboundError::Unanswered(_)) => {}
                Err(error) => return Err(error.into()),
            }
            std::thread::sleep(pause);
            pause *= 2;
        }
        match self.send(method, request) {
            Ok(response) if response.is_success() => Ok(response),
            Ok(response) => Err(refused(doing, &response)),
            Err(error) => {
                let message = format!("the request to the store to {doing} failed: {error}");
                Err(io::Error::new(io::ErrorKind::NotConnected, message))
            }
        }
    }

    fn send(&self, method: &Method, request: &Request<'_>) -> Result<HttpResponse, OutboundError> {
        let unusable = |what: &str| OutboundError::Setup(format!("{what} cannot be sent"));
        let mut path = self.url.path().trim_end_matches('/').to_owned();
        for segment in request.key.split('/').filter(|segment| !segment.is_empty()) {
            path.push('/');
            path.push_str(&encode(segment));
        }
        if path.is_empty() {
            path.push('/');
        }
        let query = aws_signature::query(request.query);
        let body_sha256 = aws_signature::hash(request.body);
        let mut headers = request.headers.to_vec();
        headers.push(("x-amz-content-sha256", &body_sha256));
        let host = authority(&self.url);
        let scope = Scope { service: SERVICE, region: &self.region, host };
        let unsigned = Unsigned {
            method: method.as_str(),
            path: &path,
            query: &query,
            headers: &headers,
            body_sha256: &body_sha256,
        };
        // For each request: a large backup may outlast temporary credentials.
        let credentials = self.runtime.block_on(self.chain.credentials());
        let credentials = credentials.map_err(|error| OutboundError::Setup(error.to_string()))?;
        let headers = header_map(&credentials.sign(scope, unsigned)).ok_or_else(|| unusable("a header"))?;
        let url =
            format!("{}://{host}{path}{}{query}", self.url.scheme(), if query.is_empty() { "" } else { "?" });
        let answer_bytes_max = request.answer_bytes_max.max(ANSWER_BYTES_MAX);
        let outbound = if request.is_slow { &self.slow_outbound } else { &self.outbound };
        let sending = outbound.send(method.clone(), &url, headers, request.body.to_vec(), answer_bytes_max);
        let mut response = self.runtime.block_on(sending)?;
        if request.is_slow && response.is_success() && first_text(&response.body, "Error").is_some() {
            // AWS asks clients to try these again.
            response.status = 500;
        }
        Ok(response)
    }
}

fn header_map(signed: &[Header]) -> Option<HeaderMap> {
    let mut headers = HeaderMap::new();
    for (name, value) in signed {
        let mut value = HeaderValue::from_str(value).ok()?;
        value.set_sensitive(true);
        headers.insert(HeaderName::try_from(name.as_str()).ok()?, value);
    }
    Some(headers)
}

fn is_busy(status: u16) -> bool {
    matches!(status, 408 | 429 | 500 | 502..=504)
}

/// Only the error code of the response is shown: the rest may contain the signature or the signed text.
fn refused(doing: &str, response: &HttpResponse) -> io::Error {
    let code = first_text(&response.body, "Code").unwrap_or_default();
    let is_code = code.len() <= CODE_BYTES_MAX && code.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let code = if is_code { code.as_str() } else { "" };
    let hint = match (code, response.status) {
        ("NoSuchBucket", _) => "the bucket does not exist: create it, or correct aws_s3_bucket",
        ("InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken" | "ExpiredToken", _) => {
            "the access key is wrong or has expired: set another one"
        }
        ("RequestTimeTooSkewed", _) => "this node's clock is wrong: set it",
        ("AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException", _)
        | (_, 301 | 307) => "the bucket is in another region: correct aws_s3_region",
        ("AccessDenied", _) | (_, 401 | 403) => {
            "let the access key list the bucket (s3:ListBucket, s3:ListBucketMultipartUploads), get, put and \
             delete objects there, and use its KMS key, if it has one (kms:GenerateDataKey, kms:Decrypt)"
        }
        _ => "see the store's own log",
    };
    let kind = if code == "NoSuchUpload" { io::ErrorKind::NotFound } else { io::ErrorKind::Other };
    let code = if code.is_empty() { String::new() } else { format!(" {code}") };
    io::Error::new(kind, format!("the store refused to {doing}: {}{code}: {hint}", response.status))
}

/// The text of the first element of this name.
pub fn first_text(xml: &[u8], name: &str) -> Option<String> {
    texts(xml, name).into_iter().next()
}

/// The texts of all elements of this name, in order; none if it is no XML.
pub fn texts(xml: &[u8], name: &str) -> Vec<String> {
    // A store that works for long sends spaces meanwhile.
    let Some(document) =
        std::str::from_utf8(xml.trim_ascii()).ok().and_then(|text| roxmltree::Document::parse(text).ok())
    else {
        return Vec::new();
    };
    let elements = document.descendants().filter(|node| node.tag_name().name() == name);
    elements.map(|node| node.text().unwrap_or_default().to_owned()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_what_to_do_and_repeats_nothing_secret() {
        let told = |status, body: &str| {
            let response = HttpResponse { status, headers: HeaderMap::new(), body: body.as_bytes().to_vec() };
            refused("write a backup", &response).to_string()
        };
        let body = "<?xml version=\"1.0\"?><Error><Code>SignatureDoesNotMatch</Code><StringToSign>canary</StringToSign></Error>";
        let refusal = told(403, body);
        assert!(
            refusal.contains("403 SignatureDoesNotMatch: the access key") && !refusal.contains("canary"),
            "{refusal}"
        );
        assert!(told(404, "<Error><Code>NoSuchBucket</Code></Error>").contains("aws_s3_bucket"));
        assert!(told(403, "").contains("s3:ListBucket"));
        assert!(!told(400, "<Error><Code>can ary</Code></Error>").contains("ary"));
        assert!(told(418, "not XML").contains("418"));
    }

    #[test]
    fn elements_are_found_in_any_namespace() {
        let xml = b"<R xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\"><C><Key>a&amp;b</Key></C><C><Key>c</Key></C></R>";
        assert_eq!(texts(xml, "Key"), ["a&b", "c"]);
        assert_eq!(first_text(b"no XML", "Key"), None);
    }
}
