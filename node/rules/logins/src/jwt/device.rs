//! The device authorization grant (RFC 8628), for clients that a browser cannot be redirected to, such as a
//! remote shell.
//!
//! ```text
//! oidc/auth_url  -> a page of the provider, a code to enter there, and an encrypted state with the device code
//! oidc/poll      -> asks the provider with that device code, and logs the user in once they have agreed
//! ```

use conclave_api::auth::OidcAuthUrl;
use conclave_kernel::external_call::{Halt, is_url};
use conclave_kernel::{Error, ErrorCode, Request};
use serde_json::Value;

use super::client::{Client, Form};
use super::provider::Provider;
use super::role::Role;

/// Time between polls, unless the role or the provider sets another.
const INTERVAL_S: u64 = 5;
/// Maximum time that the user has to approve the login.
const LIFETIME_S_MAX: u64 = 30 * 60;
const DEVICE_CODE_BYTES_MAX: usize = 4_096;

/// Whether an error only tells the client to poll again.
pub fn is_pending(error: &Error) -> bool {
    matches!(error.code(), ErrorCode::LoginPending | ErrorCode::LoginSlowDown)
}

/// A device login that waits at the provider for the user's approval.
pub struct Authorization {
    pub device_code: String,
    pub lifetime_s: u64,
    /// The response for the client. Its `state` is not set yet.
    pub response: OidcAuthUrl,
}

/// Asks the provider for a device code, and for the page at which the user approves the login.
pub fn authorize(
    client: &Client,
    authorities: &str,
    provider: &Provider,
    role: &Role,
    request: &Request<'_>,
) -> Result<Authorization, Halt> {
    let failed = |cause: &str| format!("error authorizing device: {cause}");
    let url = provider.device_url.as_deref();
    let url =
        url.ok_or_else(|| Error::invalid(failed("the provider has no device_authorization_endpoint")))?;

    // Send the client secret in the form where possible, because several providers accept it nowhere else in
    // this flow.
    let form = Form { url, authorities, pairs: &[("scope", &role.scope())], secret_code: "" };
    let response = client.post(request.responses(), &form, provider.secret_in_header)??;

    let text = |name: &str| response[name].as_str().filter(|text| !text.is_empty());
    // Google's field names have "url" in place of "uri".
    let complete = text("verification_uri_complete").or(text("verification_url_complete"));
    let page = complete.or(text("verification_uri")).or(text("verification_url")).filter(|url| is_url(url));
    let device_code = text("device_code").filter(|code| code.len() <= DEVICE_CODE_BYTES_MAX);
    let (page, device_code) =
        page.zip(device_code).ok_or_else(|| Error::upstream(failed("the answer is malformed")))?;

    let seconds = |name: &str| response[name].as_u64().filter(|seconds| *seconds > 0);
    let interval_s = if role.poll_interval_s > 0 {
        role.poll_interval_s
    } else {
        seconds("interval").unwrap_or(INTERVAL_S)
    };
    let client_response = OidcAuthUrl {
        auth_url: page.to_owned(),
        state: None,
        poll_interval: Some(interval_s.to_string()),
        // Return the code even if the link contains it, so that users can compare it with the page as a
        // defence against phishing (RFC 8628, 3.3.1).
        user_code: Some(text("user_code").map(str::to_owned)),
    };
    let lifetime_s = seconds("expires_in").map_or(LIFETIME_S_MAX, |seconds| seconds.min(LIFETIME_S_MAX));
    Ok(Authorization { device_code: device_code.to_owned(), lifetime_s, response: client_response })
}

/// Polls the provider for the user's tokens. Until the user has approved the login, this fails with an error
/// that `is_pending` recognizes.
pub fn poll_tokens(
    client: &Client,
    authorities: &str,
    provider: &Provider,
    url: &str,
    device_code: &str,
    request: &Request<'_>,
) -> Result<Value, Halt> {
    let pairs =
        [("grant_type", "urn:ietf:params:oauth:grant-type:device_code"), ("device_code", device_code)];
    let form = Form { url, authorities, pairs: &pairs, secret_code: device_code };
    Ok(client.post(request.responses(), &form, provider.secret_in_header)??)
}
