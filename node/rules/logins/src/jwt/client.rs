//! The mount's OAuth client, and the forms that it posts to the provider with its credentials.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_kernel::external_call::{ExternalRequest, Task};
use serde::{Deserialize, Serialize};
use url::form_urlencoded::{Serializer, byte_serialize};
use zeroize::Zeroizing;

/// The client that this server is registered as at a provider.
#[derive(Clone, Serialize, Deserialize)]
pub struct Client {
    pub id: String,
    /// Empty for a public client.
    pub secret: String,
}

impl Client {
    /// Builds a POST of the form `pairs` with the client's credentials. A public client sends only its ID.
    /// Any other sends its secret by Basic authentication if `secret_in_header`, and else in the form.
    pub(super) fn post(
        &self,
        url: &str,
        authorities: &str,
        pairs: &[(&str, &str)],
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
