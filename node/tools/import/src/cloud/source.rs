//! What the clouds' stores share: the form in which a secret is imported, and the retrying of throttled
//! requests.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use conclave_cloud::http::{self, Answer, Backoff, Request, Tls};
use conclave_proto::aws_signature;
use conclave_schema::Response;
use conclave_toolkit::failure::Failure;
use serde::Serialize;
use serde_json::{Value, json};
use url::Url;

use crate::error::ImportError;
use crate::json::lenient;

/// Maximum size of a response. It fits a page of a list, with all tags that its secrets can have.
const ANSWER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Maximum number of retries after network or server faults. Retries after throttling are limited only by
/// time.
const RETRIES: u32 = 8;
/// The time limit for retries. Google counts its quota by the minute, so this spans several minutes.
const RETRIES_LIMIT: Duration = Duration::from_secs(300);
/// Waiting is reported at most once in each period of this many seconds.
const WAIT_REPORT_S: i64 = 15;
/// Prefixes of the error codes with which AWS refuses the credentials. The status cannot be used instead,
/// because the refusal of a single secret has the same status.
const CREDENTIAL_CODES: [&str; 6] = [
    "ExpiredToken",
    "UnrecognizedClient",
    "InvalidClientTokenId",
    "InvalidSignature",
    "SignatureDoesNotMatch",
    "RequestExpired",
];
const FIRST_PAUSE: Duration = Duration::from_millis(400);
/// A server whose list has more pages is assumed never to end it.
const PAGES_MAX: usize = 100_000;

pub trait Store {
    /// A secret's entry in the cloud's list.
    type Entry;

    /// Returns the store's name for the report.
    fn shown(&self) -> String;

    /// Returns the names of all secrets, each with its entry in the cloud's list.
    async fn list(&self) -> Result<BTreeMap<String, Self::Entry>, ImportError>;

    /// Reads everything about a secret except the values of its versions.
    async fn describe(&self, name: &str, entry: &Self::Entry) -> Result<Secret, ImportError>;

    /// Reads the value of a version into `version`.
    async fn read_value(
        &self,
        name: &str,
        entry: &Self::Entry,
        version: &mut Version,
    ) -> Result<(), ImportError>;
}

/// The flags that say where a store is.
pub struct Options {
    pub from: Option<String>,
    pub token: Option<String>,
    pub ca_cert: Option<PathBuf>,
    pub region: Option<String>,
}

impl Options {
    pub fn tls(&self) -> Option<Tls> {
        Some(Tls { authorities: Some(("-from-ca-cert", self.ca_cert.clone()?)), ..Tls::default() })
    }
}

/// The field `secret` of a request to `import/`. It does not implement `Debug`, because its values are
/// secret.
#[derive(Default, Serialize)]
pub struct Secret {
    pub created_ms: u64,
    pub description: String,
    pub arn_suffix: String,
    pub tags: BTreeMap<String, String>,
    /// Settings that only one cloud has, in the form in which this cluster's API for that cloud stores them.
    pub settings: BTreeMap<&'static str, Value>,
    /// The versions, oldest first.
    pub versions: Vec<Version>,
    /// The report's lines for what is not imported, and what to do about it.
    #[serde(skip)]
    pub left: Vec<String>,
}

/// A version of a secret. Without `text` and `base64`, it is imported as destroyed.
#[derive(Default, Serialize)]
pub struct Version {
    /// Google's versions have a number, and the other clouds' versions have an ID.
    pub number: u64,
    pub id: String,
    pub created_ms: u64,
    pub labels: Vec<String>,
    pub text: Option<String>,
    pub base64: Option<String>,
    /// Whether the value is AWS's `SecretBinary`.
    pub is_binary: bool,
    /// Whether the cloud lists the version as disabled or destroyed.
    #[serde(skip)]
    pub is_unavailable: bool,
    /// Orders versions that have the same creation time.
    #[serde(skip)]
    pub rank: Option<usize>,
    pub settings: BTreeMap<&'static str, Value>,
}

impl Version {
    pub fn has_value(&self) -> bool {
        self.text.is_some() || self.base64.is_some()
    }
}

impl Secret {
    /// Returns a digest of what [`Store::describe`] has returned. The times of versions are left out, because
    /// they follow from the ID or number.
    pub fn listing(&self) -> String {
        let shown = |version: &Version| {
            let Version { number, id, labels, settings, is_unavailable, rank, .. } = version;
            json!([number, id, labels, settings, is_unavailable, rank]).to_string()
        };
        let mut all = json!(self);
        all["versions"] = json!(self.versions.iter().map(shown).collect::<BTreeSet<_>>());
        aws_signature::hash(all.to_string().as_bytes())
    }

    /// Drops the values of old versions, so that all values together fit into `bytes_max`. Versions with a
    /// label always keep their values.
    pub fn limit_values(&mut self, bytes_max: usize) {
        let mut bytes = 0;
        let mut cut = 0;
        for version in self.versions.iter_mut().rev() {
            let Some(value) = version.text.as_ref().or(version.base64.as_ref()) else { continue };
            bytes += value.len();
            if bytes > bytes_max && version.labels.is_empty() {
                version.text = None;
                version.base64 = None;
                cut += 1;
            }
        }
        if cut > 0 {
            self.left.push(format!("its {cut} oldest versions: together the versions are too large"));
        }
    }

    pub fn note_disabled(&mut self, count: usize) {
        if count > 0 {
            self.left.push(format!(
                "{count} disabled versions: they cannot be read unless they are enabled first"
            ));
        }
    }
}

/// Parses the address of a store. Credentials are sent to it, so it must use HTTPS or be on this machine.
pub fn secure_url(text: &str) -> Result<Url, Failure> {
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "https" || http::is_loopback(url));
    url.ok_or_else(|| Failure::usage("the address must begin with https://, unless it is on this machine"))
}

fn fatal(message: String) -> ImportError {
    ImportError::Fatal(Failure::refused(message))
}

/// Sends the request that `request` builds, with retries, and returns the response's JSON. `code_at` is the
/// JSON pointer to a refusal's error code. If the credentials are refused, `forget` drops them, and the request
/// is tried once more with new ones.
pub async fn ask(
    server: &str,
    code_at: &str,
    forget: impl Future<Output = ()>,
    request: impl AsyncFn() -> Result<Request, conclave_cloud::Error>,
) -> Result<Value, ImportError> {
    let mut forget = Some(forget);
    loop {
        let answer = send(server, &request).await?;
        if answer.is_success() {
            return answer.json().ok_or_else(|| fatal(format!("the answer of {server} is not JSON")));
        }

        // Only the error code is reported, because a message may repeat a value.
        let code =
            http::code(answer.text(code_at).and_then(|code| code.rsplit('#').next().map(str::to_owned)));
        let code = code.unwrap_or_else(|| "no reason".to_owned());
        let message = format!("{server} answered {code} (status {})", answer.status);
        if answer.status != 401 && !CREDENTIAL_CODES.iter().any(|known| code.starts_with(known)) {
            return Err(match answer.status {
                400..500 if answer.is_transient() => fatal(format!("{message}: its quota stays used up")),
                400..500 => ImportError::item(message),
                _ => fatal(message),
            });
        }

        // The credentials were refused. They are fetched anew once, and a second refusal ends the import.
        let expired =
            || fatal(format!("{message}: check the credentials, and renew them if they have expired"));
        forget.take().ok_or_else(expired)?.await;
    }
}

/// Sends the request that `request` builds, and retries it after throttling and faults.
async fn send(
    server: &str,
    request: &impl AsyncFn() -> Result<Request, conclave_cloud::Error>,
) -> Result<Answer, ImportError> {
    static REPORTED: AtomicI64 = AtomicI64::new(0);
    let mut quota = Backoff::new(u32::MAX, FIRST_PAUSE, RETRIES_LIMIT);
    let mut faults = Backoff::new(RETRIES, FIRST_PAUSE, RETRIES_LIMIT);
    loop {
        let request = request().await.map_err(|error| ImportError::Fatal(error.into()))?;
        let outcome = request.answer_bytes_max(ANSWER_BYTES_MAX).retries(0).send().await;

        let (backoff, why) = match &outcome {
            Ok(answer) if answer.status < 500 => (&mut quota, "its quota is used up"),
            _ => (&mut faults, "a request has failed"),
        };
        let Some(pause) = backoff.pause_after(&outcome) else {
            return outcome.map_err(|error| fatal(error.to_string()));
        };

        let period = jiff::Timestamp::now().as_second() / WAIT_REPORT_S;
        if REPORTED.swap(period, Ordering::Relaxed) != period {
            eprintln!("Waiting for {server}: {why}");
        }
        tokio::time::sleep(pause).await;
    }
}

/// Collects all items of a paginated list. `page` fetches one page, given the member `next` of the page
/// before it.
pub async fn pages<T: Response>(
    (items, next): (&str, &str),
    page: impl AsyncFn(Option<&str>) -> Result<Value, ImportError>,
) -> Result<Vec<T>, ImportError> {
    let mut all = Vec::new();
    let mut cursor = None;
    for _ in 0..PAGES_MAX {
        let answer = page(cursor.as_deref()).await?;
        all.extend(answer[items].as_array().into_iter().flatten().map(lenient::<T>));
        match answer[next].as_str().filter(|next| !next.is_empty()) {
            None => return Ok(all),
            Some(next) if cursor.as_deref() == Some(next) => break,
            Some(next) => cursor = Some(next.to_owned()),
        }
    }
    Err(ImportError::item("the list has no last page"))
}

/// Returns an object of strings as a map, or an empty map for any other value.
pub fn text_map(value: &Value) -> BTreeMap<String, String> {
    serde_json::from_value(value.clone()).unwrap_or_default()
}

/// Returns the part of a resource's name after the last slash.
pub fn last_segment(name: &str) -> &str {
    name.rsplit('/').next().unwrap_or_default()
}

/// Converts Unix seconds or an RFC 3339 text to Unix milliseconds.
pub fn unix_ms(time: &Value) -> u64 {
    let from_text = || u64::try_from(time.as_str()?.parse::<jiff::Timestamp>().ok()?.as_millisecond()).ok();
    // Add half a millisecond, since 0.123 may be slightly less as a float.
    let from_seconds =
        || u64::try_from(Duration::try_from_secs_f64(time.as_f64()? + 0.0005).ok()?.as_millis()).ok();
    from_text().or_else(from_seconds).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_that_are_too_large_together_lose_the_oldest_without_a_label() {
        let version = |labels: &[&str]| Version {
            text: Some("x".repeat(10)),
            labels: labels.iter().map(|label| (*label).to_owned()).collect(),
            ..Version::default()
        };
        let versions = vec![version(&["AWSCURRENT"]), version(&[]), version(&[]), version(&[])];
        let mut secret = Secret { versions, ..Secret::default() };
        secret.limit_values(20);
        let kept: Vec<bool> = secret.versions.iter().map(|version| version.text.is_some()).collect();
        assert_eq!((kept, secret.left.len()), (vec![true, false, true, true], 1));
    }
}
