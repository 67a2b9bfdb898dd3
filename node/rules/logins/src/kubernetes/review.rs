//! Asks a Kubernetes cluster whether one of its tokens is still valid, and for which account
//! (TokenReview of `authentication.k8s.io/v1`).

use conclave_kernel::external_call::{ExternalRequest, ExternalResult, Task};
use conclave_kernel::strict_json::object;
use serde_json::{Value, json};
use zeroize::Zeroizing;

use super::access::Access;
use super::account::Account;
use super::config::Config;

const PATH: &str = "/apis/authentication.k8s.io/v1/tokenreviews";

/// Builds the TokenReview request. Without a reviewer's token, the token under review authorizes the request.
pub fn build_request(config: &Config, access: &Access, token: &str, audiences: &[String]) -> ExternalRequest {
    let review = json!({
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenReview",
        "spec": { "token": token, "audiences": audiences },
    });

    let header = |name: &str| (name.to_owned(), Zeroizing::new("application/json".to_owned()));
    let external = ExternalRequest {
        url: format!("{}{PATH}", config.api_server()),
        authorities: access.authorities.clone(),
        headers: vec![header("content-type"), header("accept")],
        task: Task::Query(Zeroizing::new(review.to_string().into_bytes())),
    };
    external.with_bearer_token(if access.reviewer.is_empty() { token } else { &access.reviewer })
}

/// Whether the cluster confirms that the token is valid for one of these audiences, and belongs to
/// this account.
pub fn confirms(outcome: &ExternalResult, account: &Account, audiences: &[String]) -> bool {
    let Some(response) = outcome.as_ref().ok().filter(|response| response.is_success()) else { return false };
    let Some(review) = object(&response.body).map(Value::Object) else { return false };

    let status = &review["status"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let is_authenticated = status["authenticated"] == true && text(&status["error"]).is_empty();

    let is_confirmed = |audience: &String| {
        status["audiences"].as_array().is_some_and(|list| list.iter().any(|entry| entry == audience.as_str()))
    };
    let has_audience = audiences.is_empty() || audiences.iter().any(is_confirmed);

    let is_same_account = account.user().is_some_and(|user| status["user"]["username"] == user)
        && text(&status["user"]["uid"]) == account.uid;
    is_authenticated && has_audience && is_same_account
}
