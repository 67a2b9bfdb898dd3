//! What the clouds' stores share: the form in which a secret is imported, and requests that are repeated while they are throttled.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use conclave_cloud::http::{self, Answer, Backoff, Request, Tls};
use conclave_proto::aws_signature;
use conclave_toolkit::failure::Failure;
use serde::Serialize;
use serde_json::{Value, json};
use url::Url;

use crate::error::ImportError;

/// A page of a list, with all tags that its secrets can have.
const ANSWER_BYTES_MAX: usize = 8 * 1024 * 1024;
/// After faults of the network or the server. Throttling has only the limit of time.
const RETRIES: u32 = 8;
/// Several of the minutes by which Google counts its quota.
const RETRIES_LIMIT: Duration = Duration::from_secs(300);
/// Waiting is reported once in so many seconds.
const WAIT_REPORT_S: i64 = 15;
/// How the codes begin by which AWS refuses the credentials, with a status that also serves for single secrets.
const CREDENTIAL_CODES: [&str; 6] = [
    "ExpiredToken",
    "UnrecognizedClient",
    "InvalidClientTokenId",
    "InvalidSignature",
    "SignatureDoesNotMatch",
    "RequestExpired",
];
const FIRST_PAUSE: Duration = Duration::from_millis(400);
/// A list with more has a server that never ends it.
const PAGES_MAX: usize = 100_000;

pub trait Store {
    /// For the report.
    fn shown(&self) -> String;

    /// The names of all secrets, each with its entry in the cloud's list.
    async fn list(&self) -> Result<BTreeMap<String, Value>, ImportError>;

    /// All of a secret but its values, which never change.
    async fn describe(&self, name: &str, entry: &Value) -> Result<Secret, ImportError>;

    async fn read_value(&self, name: &str, entry: &Value, version: &mut Version) -> Result<(), ImportError>;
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

/// The field `secret` of `import/`. It has no `Debug`: its values are secret.
#[derive(Default, Serialize)]
pub struct Secret {
    pub created_ms: u64,
    pub description: String,
    pub arn_suffix: String,
    pub tags: BTreeMap<String, String>,
    /// What only one cloud has, in the form in which its API keeps that here.
    pub settings: BTreeMap<&'static str, Value>,
    /// Oldest first.
    pub versions: Vec<Version>,
    /// What stays behind, and what to do about it.
    #[serde(skip)]
    pub left: Vec<String>,
}

/// Without `text` and `base64`, it is destroyed here.
#[derive(Default, Serialize)]
pub struct Version {
    /// Google's versions have a number, and the others' an ID.
    pub number: u64,
    pub id: String,
    pub created_ms: u64,
    pub labels: Vec<String>,
    pub text: Option<String>,
    pub base64: Option<String>,
    /// AWS's `SecretBinary`.
    pub is_binary: bool,
    /// The cloud lists it as disabled or destroyed.
    #[serde(skip)]
    pub is_unavailable: bool,
    /// Orders those of the same time.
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
    /// The digest of what [`Store::describe`] has returned. The time of a version follows from its ID or number.
    pub fn listing(&self) -> String {
        let shown = |one: &Version| {
            json!([one.number, one.id, one.labels, one.settings, one.is_unavailable, one.rank]).to_string()
        };
        let mut all = json!(self);
        all["versions"] = json!(self.versions.iter().map(shown).collect::<BTreeSet<_>>());
        aws_signature::hash(all.to_string().as_bytes())
    }

    /// Leaves out the values of the oldest versions without a label, as far as all are too large together.
    pub fn limit_values(&mut self, bytes_max: usize) {
        let (mut bytes, mut cut) = (0, 0);
        for version in self.versions.iter_mut().rev() {
            let Some(value) = version.text.as_ref().or(version.base64.as_ref()) else { continue };
            bytes += value.len();
            if bytes > bytes_max && version.labels.is_empty() {
                (version.text, version.base64, cut) = (None, None, cut + 1);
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

/// The address of a store, to which credentials are sent.
pub fn secure_url(text: &str) -> Result<Url, Failure> {
    let url = Url::parse(text).ok().filter(|url| url.scheme() == "https" || http::is_loopback(url));
    url.ok_or_else(|| Failure::usage("the address must begin with https://, unless it is on this machine"))
}

fn fatal(message: String) -> ImportError {
    ImportError::Fatal(Failure::refused(message))
}

/// Sends what `request` makes until it is answered. `code_at` is the JSON pointer to a refusal's code. `forget` drops
/// credentials that were refused, so that their source is asked once for new ones.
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
        // Only the code: a message may repeat a value.
        let code =
            http::code(answer.text(code_at).and_then(|code| code.rsplit('#').next().map(str::to_owned)));
        let code = code.unwrap_or_else(|| "no reason".to_owned());
        let message = format!("{server} answered {code} (status {})", answer.status);
        if answer.status != 401 && !CREDENTIAL_CODES.iter().any(|known| code.starts_with(known)) {
            return Err(match answer.status {
                400..500 if answer.is_transient() => fatal(format!("{message}: its quota stays used up")),
                400..500 => ImportError::Item(message),
                _ => fatal(message),
            });
        }
        let expired =
            || fatal(format!("{message}: check the credentials, and renew them if they have expired"));
        forget.take().ok_or_else(expired)?.await;
    }
}

async fn send(
    server: &str,
    request: &impl AsyncFn() -> Result<Request, conclave_cloud::Error>,
) -> Result<Answer, ImportError> {
    static REPORTED: AtomicI64 = AtomicI64::new(0);
    let [mut quota, mut faults] =
        [u32::MAX, RETRIES].map(|retries| Backoff::new(retries, FIRST_PAUSE, RETRIES_LIMIT));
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

/// All items of a list. `page` gets the member `next` of the page before it.
pub async fn pages(
    (items, next): (&str, &str),
    page: impl AsyncFn(Option<&str>) -> Result<Value, ImportError>,
) -> Result<Vec<Value>, ImportError> {
    let (mut all, mut cursor) = (Vec::new(), None);
    for _ in 0..PAGES_MAX {
        let answer = page(cursor.as_deref()).await?;
        all.extend(answer[items].as_array().into_iter().flatten().cloned());
        match answer[next].as_str().filter(|next| !next.is_empty()) {
            None => return Ok(all),
            Some(next) if cursor.as_deref() == Some(next) => break,
            Some(next) => cursor = Some(next.to_owned()),
        }
    }
    Err(ImportError::Item("the list has no last page".to_owned()))
}

/// An object of texts.
pub fn text_map(value: &Value) -> BTreeMap<String, String> {
    serde_json::from_value(value.clone()).unwrap_or_default()
}

/// What follows the last slash of a resource's name.
pub fn last_segment(name: &Value) -> &str {
    name.as_str().and_then(|name| name.rsplit('/').next()).unwrap_or_default()
}

/// Unix milliseconds, of seconds or of a text as in RFC 3339.
pub fn unix_ms(time: &Value) -> u64 {
    let of_text = || u64::try_from(time.as_str()?.parse::<jiff::Timestamp>().ok()?.as_millisecond()).ok();
    // Half a millisecond more, since 0.123 may be a little less as a float.
    let of_seconds =
        || u64::try_from(Duration::try_from_secs_f64(time.as_f64()? + 0.0005).ok()?.as_millis()).ok();
    of_text().or_else(of_seconds).unwrap_or_default()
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
