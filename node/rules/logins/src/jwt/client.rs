//! The mount's OAuth client, and the forms that it posts to the provider with its credentials.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::external_call::{ExternalRequest, ExternalResponses, ExternalResult, Halt, Task};
use conclave_kernel::{Error, ErrorCode, strict_json};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use url::form_urlencoded::{Serializer, byte_serialize};
use zeroize::Zeroizing;

const DESCRIPTION_CHARS_MAX: usize = 200;

/// The client that this server is registered as at a provider.
#[derive(Clone, Serialize, Deserialize)]
pub struct Client {
    pub id: String,
    /// Empty for a public client.
    pub secret: String,
}

/// A form to post to the provider.
pub(super) struct Form<'a> {
    pub url: &'a str,
    pub authorities: &'a str,
    pub pairs: &'a [(&'a str, &'a str)],
    /// The code among `pairs` that no error may quote, if there is one.
    pub secret_code: &'a str,
}

impl Client {
    /// Posts a form with the client's credentials, and returns the provider's answer or its refusal.
    ///
    /// A provider may list both ways to send the secret, and allow each client only one. So if it refuses the client, the
    /// other way is tried. A refused client has spent no code.
    pub(super) fn post(
        &self,
        responses: &ExternalResponses,
        form: &Form<'_>,
        header_first: bool,
    ) -> Result<Result<Value, Error>, Halt> {
        let secrets = [self.secret.as_str(), form.secret_code];
        let first = responses.outcome(self.request(form, header_first))?;
        if self.secret.is_empty() || !refuses_client(first) {
            return Ok(parse_response(first, &secrets));
        }

        let second = responses.outcome(self.request(form, !header_first))?;
        Ok(match (parse_response(first, &secrets), parse_response(second, &secrets)) {
            // Either reason may be the true one, while the other only complains about the way.
            (Err(one), Err(other)) if refuses_client(second) && one.to_string() != other.to_string() => {
                Err(Error::invalid(format!("{one}. With the secret sent the other way: {other}")))
            }
            (_, answer) => answer,
        })
    }

    /// Builds the POST of a form. A public client sends only its ID. Any other sends its secret by Basic
    /// authentication if `secret_in_header`, and else in the form.
    fn request(
        &self,
        &Form { url, authorities, pairs, .. }: &Form<'_>,
        secret_in_header: bool,
    ) -> ExternalRequest {
        let mut form = Serializer::new(String::new());
        form.extend_pairs(pairs);
        let mut request = ExternalRequest::new(url, authorities, Task::Get)
            .with_header("content-type", "application/x-www-form-urlencoded")
            .with_header("accept", "application/json");

        if self.secret.is_empty() {
            form.append_pair("client_id", &self.id);
        } else if secret_in_header {
            let escaped = |text: &str| byte_serialize(text.as_bytes()).collect::<String>();
            let pair = Zeroizing::new(format!("{}:{}", escaped(&self.id), escaped(&self.secret)));
            request =
                request.with_header("authorization", &format!("Basic {}", STANDARD.encode(pair.as_bytes())));
        } else {
            form.append_pair("client_id", &self.id).append_pair("client_secret", &self.secret);
        }

        ExternalRequest { task: Task::Post(form.finish().into_bytes().into()), ..request }
    }
}

/// Whether the provider has not accepted the client's credentials (RFC 6749, 5.2).
fn refuses_client(outcome: &ExternalResult) -> bool {
    let Ok(response) = outcome else { return false };
    let answer = strict_json::object(&response.body).map_or(Value::Null, Value::Object);
    response.status == 401
        || matches!(answer["error"].as_str(), Some("invalid_client" | "unauthorized_client"))
}

/// Returns the first line of the provider's error description with a colon before it, or else an empty string.
/// Clients without a token see this text, so it is left out if it quotes one of `secrets`, even in escaped form.
fn description(answer: &Value, secrets: &[&str]) -> String {
    let line = answer["error_description"].as_str().and_then(|text| text.lines().next()).unwrap_or_default();
    // Escaping leaves letters and digits unchanged, so look for the longest run of them in each secret.
    let is_separator = |character: char| !character.is_ascii_alphanumeric();
    let mut longest_parts =
        secrets.iter().filter_map(|secret| secret.split(is_separator).max_by_key(|part| part.len()));
    let quotes_secret =
        longest_parts.any(|part| !part.is_empty() && line.contains(part)) || line.contains("Basic ");

    if line.is_empty() || quotes_secret {
        return String::new();
    }
    let printable: String =
        line.chars().filter(|character| !character.is_control()).take(DESCRIPTION_CHARS_MAX).collect();
    format!(": {printable}")
}

/// Parses the provider's response, and turns an OAuth error code into an error that reveals none of
/// `secrets`.
fn parse_response(outcome: &ExternalResult, secrets: &[&str]) -> Result<Value, Error> {
    let failed = |cause: &str| format!("the provider cannot be used: {cause}");
    let response = outcome.as_ref().map_err(|cause| Error::Upstream(cause.message.reword(failed)))?;
    let answer = strict_json::object(&response.body).map_or(Value::Null, Value::Object);

    let is_code =
        |code: &&str| code.len() <= 64 && code.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
    match answer["error"].as_str().filter(is_code) {
        // Vault's clients poll again after exactly these messages.
        Some(code @ "authorization_pending") => Err(Error::coded(ErrorCode::LoginPending, code)),
        Some(code @ "slow_down") => Err(Error::coded(ErrorCode::LoginSlowDown, code)),
        Some(code) if response.status < 500 => {
            Err(Error::invalid(format!("authorization failed: {code}{}", description(&answer, secrets))))
        }
        _ if response.is_success() => Ok(answer),
        _ => Err(Error::upstream(failed(&format!("it answered with status {}", response.status)))),
    }
}
