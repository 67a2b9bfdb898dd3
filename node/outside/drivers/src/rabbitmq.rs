//! A session with a RabbitMQ broker, by the HTTP API of its management plugin. Each statement is one request: method, path below
//! `/api/`, and body.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_cloud::http::{Answer, Client, Method, Request, Settings, parse_url};
use conclave_kernel::external_change::ExternalSystem;
use futures::future::BoxFuture;
use serde_json::Value;
use tokio::time::Instant;
use zeroize::Zeroizing;

use crate::executor::{ChangeError, send_before};
use crate::login::{LoginError, Verdict};
use crate::session::Session;

/// The tag that a user needs to create others.
const ADMINISTRATOR: &str = "administrator";

pub struct RabbitMq {
    client: Client,
    api: String,
    authorization: Zeroizing<String>,
    is_open: bool,
}

impl RabbitMq {
    pub async fn open(system: &ExternalSystem, password: Option<&str>) -> Result<Self, LoginError> {
        let authorities = if system.url.starts_with("https:") { system.tls.authorities.as_str() } else { "" };
        let login = Zeroizing::new(format!("{}:{}", system.username, password.unwrap_or(&system.password)));
        let session = Self {
            client: Client::trusting(authorities, Settings::default())
                .map_err(|error| format!("tls_ca: {error}"))?,
            api: format!("{}/api/", system.url.as_str()),
            authorization: Zeroizing::new(format!("Basic {}", STANDARD.encode(login.as_bytes()))),
            is_open: true,
        };

        let response = session.client.send(&session.request(Method::GET, "whoami", "")?).await?;
        if !response.is_success() {
            let verdict = if response.status == 401 { Verdict::Refused } else { Verdict::Unknown };
            return Err(LoginError { message: refusal(&response), verdict, is_full: false });
        }
        let user: Value = serde_json::from_slice(&response.body)
            .map_err(|_| "connection_uri does not lead to RabbitMQ's management API")?;
        if !is_administrator(&user) {
            return Err(format!("the user must have the tag {ADMINISTRATOR}").into());
        }
        Ok(session)
    }

    fn request(&self, method: Method, path: &str, body: &str) -> Result<Request, String> {
        Ok(Request::new("the server", method, parse_url(&format!("{}{path}", self.api))?)
            .header("authorization", &self.authorization)
            .header("content-type", "application/json")
            .secret_body(body.into()))
    }

    async fn execute_request(&self, statement: &str, deadline: Instant) -> Result<(), ChangeError> {
        let (method, rest) = statement.split_once(' ').ok_or("a request has no path")?;
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let method = Method::from_bytes(method.as_bytes()).map_err(|error| error.to_string())?;
        let response = send_before(&self.client, self.request(method.clone(), path, body)?, deadline).await?;

        let was_gone = method == Method::DELETE && response.status == 404;
        if response.is_success() || was_gone {
            return Ok(());
        }
        Err(ChangeError::from_answer(format!("{method} {path}: {}", refusal(&response)), &response))
    }
}

/// Whether the user has the administrator tag. Brokers before 3.9 return the tags as one string.
fn is_administrator(user: &Value) -> bool {
    match &user["tags"] {
        Value::Array(tags) => tags.iter().any(|tag| tag == ADMINISTRATOR),
        Value::String(tags) => tags.split(',').any(|tag| tag.trim() == ADMINISTRATOR),
        _ => false,
    }
}

/// Describes why a request was refused, in the broker's own words if it gives any.
fn refusal(response: &Answer) -> String {
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    // Some reasons are Erlang terms, which arrive as a list. Its first item is the reason's name.
    let reason = body["reason"].as_str().or_else(|| body["reason"][0].as_str());
    match reason.or_else(|| body["error"].as_str()) {
        // Since version 4, brokers say no more than this about a wrong password.
        Some("Not_Authorized") => format!("Login failed (status {})", response.status),
        Some(reason) => format!("{reason} (status {})", response.status),
        None => format!("status {}", response.status),
    }
}

impl Session for RabbitMq {
    fn is_open(&self) -> bool {
        self.is_open
    }

    fn run<'a>(
        &'a mut self,
        statements: &'a [Zeroizing<String>],
        deadline: Instant,
    ) -> BoxFuture<'a, Result<(), ChangeError>> {
        Box::pin(async move {
            for statement in statements {
                if let Err(error) = self.execute_request(statement, deadline).await {
                    self.is_open = false;
                    return Err(error);
                }
            }
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn refusals_are_told_in_the_words_of_the_broker() {
        for (body, expect) in [
            (
                r#"{"error":"bad_request","reason":"vhost_or_user_not_found"}"#,
                "vhost_or_user_not_found (status 400)",
            ),
            (
                r#"{"error":"bad_request","reason":["invalid_regexp",[40],[[109],1]]}"#,
                "invalid_regexp (status 400)",
            ),
            (r#"{"error":"bad_request"}"#, "bad_request (status 400)"),
            (r#"{"error":"not_authorized","reason":"Not_Authorized"}"#, "Login failed (status 400)"),
            ("<html>", "status 400"),
        ] {
            let response = Answer::new(400, body);
            assert_eq!(refusal(&response), expect);
        }
    }

    #[test]
    fn brokers_of_all_ages_say_who_may_create_users() {
        for (tags, expect) in [
            (json!(["monitoring", "administrator"]), true),
            (json!("monitoring, administrator"), true),
            (json!(["management"]), false),
            (json!("administrators"), false),
            (Value::Null, false),
        ] {
            assert_eq!(is_administrator(&json!({ "name": "a", "tags": tags })), expect, "{tags}");
        }
    }
}
