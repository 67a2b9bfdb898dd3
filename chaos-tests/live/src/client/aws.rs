//! Reads and writes through AWS Secrets Manager's API, of the secrets that other clients use through Vault's.

use anyhow::Context as _;
use aws_lc_rs::{digest, hmac};
use conclave_oracle::history::{Action, Answer, Freshness, Outcome};
use conclave_oracle::location::Location;
use data_encoding::HEXLOWER;
use reqwest::{Client, Method, RequestBuilder};
use serde_json::{Value, json};

use crate::cluster::Api;

const SIGNED_HEADERS: &str = "host;x-amz-date;x-amz-target";

pub struct AwsKey {
    pub id: String,
    secret: String,
}

impl AwsKey {
    /// Creates an access key that stands for the root token.
    pub async fn create(api: &Api) -> anyhow::Result<Self> {
        let made = api.call(Method::POST, "sys/access-keys", Some(&json!({"use_own_token": true}))).await?;
        Self::from_answer(&made).context("no key in the answer")
    }

    pub fn from_answer(made: &Value) -> Option<Self> {
        let field = |name: &str| made["data"][name].as_str().map(str::to_owned);
        Some(Self { id: field("access_key_id")?, secret: field("secret_access_key")? })
    }

    /// Builds the signed request for `action`, or returns `None` if AWS's API has no equivalent.
    pub fn request(&self, http: &Client, node_url: &str, action: &Action) -> Option<RequestBuilder> {
        let Location::Versioned { path } = Location::of(action.key()?) else { return None };
        let (operation, body) = match action {
            Action::Read { freshness: Freshness::Linearizable, .. } => {
                ("GetSecretValue", json!({ "SecretId": path }))
            }
            // A request token is forgotten with its version, sooner than an idempotency key.
            Action::Write { value, cas: None, idempotency_key: None, .. } => {
                let (text, token) = (json!({ "value": value }).to_string(), format!("{value:032}"));
                (
                    "PutSecretValue",
                    json!({ "SecretId": path, "SecretString": text, "ClientRequestToken": token }),
                )
            }
            _ => return None,
        };
        self.signed(http, node_url, operation, &body)
    }

    pub fn signed(
        &self,
        http: &Client,
        node_url: &str,
        operation: &str,
        body: &Value,
    ) -> Option<RequestBuilder> {
        let (target, body) = (format!("secretsmanager.{operation}"), body.to_string());
        let time = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%SZ").to_string();
        let authorization = self.authorization(node_url.split_once("://")?.1, &time, &target, &body);
        let request = http.post(node_url).header("X-Amz-Target", target).header("X-Amz-Date", time);
        Some(request.header("Authorization", authorization).body(body))
    }

    /// Returns the `Authorization` header of AWS's Signature Version 4.
    fn authorization(&self, host: &str, time: &str, target: &str, body: &str) -> String {
        let hash = |text: &str| HEXLOWER.encode(digest::digest(&digest::SHA256, text.as_bytes()).as_ref());
        let mac = |key: Vec<u8>, text: &str| {
            hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), text.as_bytes()).as_ref().to_vec()
        };

        let scope = format!("{}/us-east-1/secretsmanager/aws4_request", &time[..8]);
        let headers = format!("host:{host}\nx-amz-date:{time}\nx-amz-target:{target}\n");
        let canonical = format!("POST\n/\n\n{headers}\n{SIGNED_HEADERS}\n{}", hash(body));

        let key = scope.split('/').fold(format!("AWS4{}", self.secret).into_bytes(), mac);
        let signature =
            HEXLOWER.encode(&mac(key, &format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&canonical))));
        format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, SignedHeaders={SIGNED_HEADERS}, Signature={signature}",
            self.id
        )
    }
}

/// Returns the outcome that an answer in AWS's format proves, or `None` if the answer is judged by its status
/// alone. Such an answer has no version number.
pub fn outcome(action: &Action, body: &Value) -> Option<Outcome> {
    let is_read = matches!(action, Action::Read { .. });
    if body["ARN"].is_string() {
        let fields = body["SecretString"].as_str().and_then(|text| serde_json::from_str::<Value>(text).ok());
        let value = fields.and_then(|fields| fields["value"].as_u64());
        return Some(Outcome::Ok(Answer { value, ..Answer::default() }));
    }
    (is_read && body["__type"] == "ResourceNotFoundException").then(|| Outcome::Ok(Answer::default()))
}
