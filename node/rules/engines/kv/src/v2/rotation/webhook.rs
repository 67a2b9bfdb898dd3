//! Builds the requests to a webhook, and interprets its responses. The body is that of AWS's rotation
//! functions, and the headers are those of Standard Webhooks, so that receivers can use a library for either.

use conclave_kernel::external_call::{ExternalRequest, ExternalResult};
use conclave_kernel::json_text::JsonText;
use conclave_kernel::webhook::Receiver;
use conclave_kernel::{Context, Error};
use conclave_schema::Choice;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::settings::Address;
use crate::v2::patch::merge;
use crate::wiped::WipedValue;

/// Maximum length of a receiver's error message that is kept, in characters.
const REASON_CHARACTERS_MAX: usize = 300;
/// Minimum length of a value that is redacted from a receiver's error message, in bytes. Shorter strings are
/// no secrets, and redacting them would only make the message unreadable.
const SECRET_BYTES_MIN: usize = 4;
/// The 4xx statuses that mean "try again later" instead of a refusal.
const RETRY_STATUSES: [u16; 3] = [408, 425, 429];

/// A step of a rotation. On the wire it has the name that AWS's functions know, except that these functions
/// have no `revokeSecret`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Choice)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    #[api(rename = "createSecret")]
    Create,
    #[api(rename = "setSecret")]
    Set,
    #[api(rename = "testSecret")]
    Test,
    #[api(rename = "finishSecret")]
    Finish,
    #[api(rename = "revokeSecret")]
    Revoke,
}

/// The content of one request to a rotator, without its timestamp and signature.
pub struct Message<'a> {
    pub step: Step,
    pub token: &'a str,
    pub secret_id: &'a str,
    /// The JSON texts of the secret's values, each with its name in the request.
    pub values: Vec<(&'static str, Zeroizing<Vec<u8>>)>,
}

/// What a rotator's response means.
pub enum Verdict {
    Done(Zeroizing<Vec<u8>>),
    /// The step cannot be done.
    Refused(String),
    /// The outcome is unknown, or the failure is temporary.
    Failed(String),
}

impl Message<'_> {
    /// Returns the ID of this step of this rotation. A retry has the same ID.
    pub fn id(&self) -> String {
        format!("{}-{}", self.token, self.step.name())
    }

    /// Builds and signs the HTTP request.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the signing key is malformed.
    pub fn request(&self, ctx: &Context<'_>, address: &Address) -> Result<ExternalRequest, Error> {
        let values_bytes: usize = self.values.iter().map(|(_, text)| text.len()).sum();
        let mut body = JsonText::with_capacity(values_bytes + 512);
        for (before, text) in [
            ("{\"Step\":", self.step.name()),
            (",\"SecretId\":", self.secret_id),
            (",\"ClientRequestToken\":", self.token),
        ] {
            body.push(before.as_bytes());
            body.push_json(&text);
        }
        for (name, text) in &self.values {
            body.push(format!(",\"{name}\":").as_bytes());
            body.push(text);
        }
        body.push(b"}");
        let body = body.into_bytes();

        let receiver = Receiver {
            url: &address.url,
            authorities: &address.authorities,
            secret_key: &address.secret_key,
        };
        receiver.request(&self.id(), ctx.agreed_ms / 1_000, body)
    }

    /// Interprets the response to this message.
    pub fn verdict(&self, outcome: &ExternalResult) -> Verdict {
        let response = match outcome {
            Ok(response) if response.is_success() => return Verdict::Done(response.body.clone()),
            Ok(response) => response,
            Err(error) => return Verdict::Failed(error.to_string()),
        };

        let step = self.step.name();
        let status = response.status;
        if (300..400).contains(&status) {
            return Verdict::Failed(format!(
                "the webhook answered {step} with a redirect, which is not followed: configure the url that it leads to"
            ));
        }

        let values = Vec::from_iter(self.values.iter().filter_map(|(_, text)| WipedValue::parse(text).ok()));
        let reason = redacted_reason(&response.body, &values);
        let report = format!("the webhook answered {step} with status {status}: {reason}");
        if (400..500).contains(&status) && !RETRY_STATUSES.contains(&status) {
            Verdict::Refused(report)
        } else {
            Verdict::Failed(report)
        }
    }
}

/// Returns the reason in an error response, on one line and without the `secrets` that it may quote.
pub fn redacted_reason(body: &[u8], secrets: &[WipedValue]) -> String {
    let mut report = reason(body);
    secrets.iter().for_each(|secret| redact(&secret.0, &mut report));
    shorten(&report)
}

/// Replaces each string of `value` that occurs in `message`.
fn redact(value: &Value, message: &mut String) {
    match value {
        Value::String(secret) if secret.len() >= SECRET_BYTES_MIN => {
            *message = message.replace(secret.as_str(), "[secret]");
        }
        Value::Array(items) => items.iter().for_each(|item| redact(item, message)),
        Value::Object(fields) => fields.values().for_each(|field| redact(field, message)),
        _ => {}
    }
}

/// Extracts a receiver's reason for refusing: the message of a JSON error object, or else the body as text.
fn reason(body: &[u8]) -> String {
    let object: Value = serde_json::from_slice(body).unwrap_or_default();
    let places = ["/error", "/errorMessage", "/message", "/error/message", "/errors/0/message"];
    let named = places.into_iter().find_map(|place| object.pointer(place)?.as_str());
    let text = named.map_or_else(|| String::from_utf8_lossy(body).into_owned(), str::to_owned);
    match text.trim() {
        "" => "it gives no reason".to_owned(),
        text => text.to_owned(),
    }
}

/// Puts a reason on one line, and truncates it.
fn shorten(text: &str) -> String {
    let plain = text.chars().map(|sign| if sign.is_control() { ' ' } else { sign });
    plain.take(REASON_CHARACTERS_MAX).collect()
}

/// Merges the fields from a webhook's response to `createSecret` into the secret's, and returns the JSON
/// text. Fields that the response leaves out stay, and `null` removes one. Returns `None` if the webhook made
/// no value.
///
/// # Errors
/// An error message if the response is not understood.
pub fn new_fields(current: &[u8], answer: &[u8]) -> Result<Option<Zeroizing<Vec<u8>>>, String> {
    if answer.trim_ascii().is_empty() {
        return Ok(None);
    }

    let refuse = || {
        "the webhook answered createSecret with something other than {\"data\": {...}}: send that, or an \
         empty response to have the cluster generate the value"
            .to_owned()
    };
    let answer = WipedValue::parse(answer).map_err(|_| refuse())?;
    let data = match &answer.0 {
        Value::Null => return Ok(None),
        Value::Object(object) if object.is_empty() => return Ok(None),
        Value::Object(object) => object.get("data").filter(|data| data.is_object()).ok_or_else(refuse)?,
        _ => return Err(refuse()),
    };
    apply_patch(current, data).map(Some)
}

/// Returns the secret's JSON text with one field set to `value`.
///
/// # Errors
/// An error message if the secret is damaged.
pub fn with_field(current: &[u8], field: &str, value: &str) -> Result<Zeroizing<Vec<u8>>, String> {
    apply_patch(current, &WipedValue(json!({ field: value })).0)
}

/// Returns the secret's JSON text with the merge patch `data` applied.
///
/// # Errors
/// An error message if the secret is damaged.
pub fn apply_patch(current: &[u8], data: &Value) -> Result<Zeroizing<Vec<u8>>, String> {
    let mut merged = WipedValue::parse(current).map_err(|error| error.to_string())?;
    merge(&mut merged.0, data);
    Ok(JsonText::of(&merged.0).into_bytes())
}
