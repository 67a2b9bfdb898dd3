//! One request to an S3-compatible store. It is signed in headers, because a signed URL could be used like a
//! key; it is retried when the store is busy; and error messages say what to do.

use std::io;
use std::time::Duration;

use conclave_cloud::aws::{Chain, Credentials, Options};
use conclave_cloud::http::{self, Answer, Backoff, Client, DOCUMENT_BYTES_MAX, Method, Settings};
use conclave_cloud::{ErrorKind, Variables};
use conclave_proto::aws_signature::{self, encode};
use conclave_system::backup_schedule::S3;
use tokio::runtime::Handle;
use url::Url;

const SERVICE: &str = "s3";
/// The timeout of one request, which transfers at most one part of an object.
const LIMIT: Duration = Duration::from_secs(90);
/// The limit for slow requests: joining the parts of a large object takes minutes.
const SLOW_LIMIT: Duration = Duration::from_secs(30 * 60);
/// The number of retries of a request, and the pause before the first retry.
const RETRIES: u32 = 2;
const PAUSE: Duration = Duration::from_secs(1);

/// A bucket, and the credentials for requests to it.
pub struct Bucket {
    /// The bucket's URL, without a trailing slash.
    url: Url,
    region: String,
    chain: Chain,
    client: Client,
    runtime: Handle,
}

/// The parts of a request.
#[derive(Default)]
pub struct Request<'a> {
    /// The object's key. Empty for a request to the bucket itself.
    pub key: &'a str,
    pub query: &'a [(&'a str, &'a str)],
    /// Additional headers, with names in lower case.
    pub headers: &'a [(&'a str, &'a str)],
    pub body: &'a [u8],
    /// The size limit for the response. It is never less than `DOCUMENT_BYTES_MAX`, so 0 suits a short
    /// response.
    pub answer_bytes_max: usize,
    /// Whether the store may take minutes. It then sends the status 200 at once, and reports any error in the
    /// body.
    pub is_slow: bool,
}

impl Bucket {
    /// # Errors
    /// There are no credentials, or the settings cannot be used.
    pub fn new(settings: &S3, runtime: Handle) -> io::Result<Self> {
        let url = settings.base_url().map_err(io::Error::other)?;
        let authorities = if url.scheme() == "https" { settings.authorities.as_str() } else { "" };
        let client = Client::trusting(authorities, Settings::default()).map_err(io::Error::other)?;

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

        Ok(Self { url, region: settings.region.clone(), chain, client, runtime })
    }

    /// Sends the request, with a few retries, and returns the successful response.
    ///
    /// # Errors
    /// The request failed. `doing` names the action in the message. The kind is
    /// [`io::ErrorKind::NotConnected`] if the store does not answer, and [`io::ErrorKind::NotFound`] if it
    /// does not know the upload.
    pub fn execute(&self, method: &Method, doing: &str, request: &Request<'_>) -> io::Result<Answer> {
        let limit = if request.is_slow { SLOW_LIMIT } else { LIMIT };
        let unsigned = self.unsigned_request(method, request).limit(limit).retries(0);
        let mut backoff = Backoff::new(RETRIES, PAUSE, limit * (RETRIES + 1));

        let outcome = loop {
            // Sign each attempt anew, because a slow attempt may outlast its signature and temporary
            // credentials.
            let credentials = self.runtime.block_on(self.chain.credentials()).map_err(io::Error::other)?;
            let signed = credentials.signed(SERVICE, &self.region, unsigned.clone());
            let mut outcome = self.runtime.block_on(self.client.send(&signed));
            if let Ok(answer) = &mut outcome
                && request.is_slow
                && answer.is_success()
                && first_text(&answer.body, "Error").is_some()
            {
                // AWS asks clients to retry after such an error, so treat it as a server error.
                answer.status = 500;
            }

            match backoff.pause_after(&outcome) {
                Some(pause) => std::thread::sleep(pause),
                None => break outcome,
            }
        };

        match outcome {
            Ok(response) if response.is_success() => Ok(response),
            Ok(response) => Err(refusal_error(doing, &response)),
            Err(error) => {
                let message = format!("the request to the store to {doing} failed: {error}");
                Err(io::Error::new(io::ErrorKind::NotConnected, message))
            }
        }
    }

    fn unsigned_request(&self, method: &Method, request: &Request<'_>) -> http::Request {
        let mut path = self.url.path().trim_end_matches('/').to_owned();
        for segment in request.key.split('/').filter(|segment| !segment.is_empty()) {
            path.push('/');
            path.push_str(&encode(segment));
        }

        let query = aws_signature::query(request.query);
        let mut url = self.url.clone();
        url.set_path(&path);
        url.set_query(if query.is_empty() { None } else { Some(&query) });

        let unsigned = http::Request::new("the server", method.clone(), url)
            .body(request.body.to_vec())
            .answer_bytes_max(request.answer_bytes_max.max(DOCUMENT_BYTES_MAX));
        request.headers.iter().fold(unsigned, |unsigned, (name, value)| unsigned.header(name, value))
    }
}

/// Turns the store's refusal into an error with a remedy. Only the response's error code is shown, because
/// the rest may contain the signature or the signed text.
fn refusal_error(doing: &str, response: &Answer) -> io::Error {
    let code = http::code(first_text(&response.body, "Code")).unwrap_or_default();
    let hint = match (code.as_str(), response.status) {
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

/// Returns the texts of all elements called `name`, in order. The result is empty if `xml` cannot be parsed.
pub fn texts(xml: &[u8], name: &str) -> Vec<String> {
    // Trim the text, because a store sends spaces while it works on a slow request.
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
            let response = Answer::new(status, body);
            refusal_error("write a backup", &response).to_string()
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
